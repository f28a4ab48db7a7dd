//! What a leader does to stay one, and to leave in good order: it speaks up at short intervals, gives up when its disk fails or no
//! majority answers, and before it stops it hands over.

use std::time::Duration;

use futures::future::join_all;
use openraft::ServerState;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::adoption::{adopt, for_nobody};
use super::election::Election;
use super::log_store::LogStore;
use super::proposer::Proposer;
use super::types::{Batch, NodeId};
use super::view::View;

/// How often a leader speaks up. To a follower that has not answered yet it does so when the answer has come, or is given
/// up: a leader that hears nobody is soon a silent one, too, and is replaced.
const HEARTBEAT: Duration = Duration::from_millis(100);
/// When no majority has taken anything from a leader for so long it asks whether there is one, and waits so long for the answers.
/// Together with an election that is less than the three seconds after which a frontend gives up.
const DOUBTS_AFTER: Duration = Duration::from_millis(400);
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
/// It waits twice as long after each time that it has stepped down in vain, up to this.
const ANSWERED_WITHIN_MAX: Duration = Duration::from_secs(64);

/// Who is to lead next should answer within this time.
const SUCCESSOR_ANSWERS_WITHIN: Duration = Duration::from_millis(100);

/// Speaks up while this node leads, until openraft stops.
pub(crate) async fn run(view: View) {
    let mut ticks = interval(HEARTBEAT);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if view.leads() && view.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Steps down when no majority answers, until openraft stops. Those that still hear such a leader would agree to no election, and
/// the others may be no majority without them (Ongaro, "Consensus: Bridging Theory and Practice", 6.2; etcd's CheckQuorum).
///
/// That nothing is acknowledged is only a reason to ask: followers may be waiting for their disks. On a narrow link the question itself
/// waits, behind what a follower lacks; then the group gets nowhere until this node leads again, and is more patient.
pub(crate) async fn check_quorum(view: View, election: Election) {
    let (mut limit, mut applied) = (ANSWERED_WITHIN, None);
    while view.metrics().running_state.is_ok() {
        sleep(DOUBTS_AFTER / 2).await;
        let vote = {
            let metrics = view.metrics();
            if applied < metrics.last_applied {
                (limit, applied) = (ANSWERED_WITHIN, metrics.last_applied);
            }
            let since_ack = metrics.millis_since_quorum_ack.map(Duration::from_millis);
            let unanswered = since_ack.unwrap_or_else(|| view.since_leader_change());
            (metrics.state == ServerState::Leader && unanswered > DOUBTS_AFTER).then_some(metrics.vote)
        };
        if let Some(vote) = vote
            && !election.is_followed(vote, limit).await
            && adopt(&view.raft, for_nobody(vote.leader_id.term + 1)).await
        {
            tracing::warn!(node = %view.me, "lost contact with the majority: stepping down");
            limit = (2 * limit).min(ANSWERED_WITHIN_MAX);
        }
    }
}

/// Has the log know whether this node needs others to commit anything, until openraft stops.
pub(crate) async fn with_others(view: View, log: LogStore) {
    let mut standing = view.standing_changes();
    loop {
        {
            let standing = standing.borrow_and_update();
            let mut quorums = standing.membership_config.membership().get_joint_config().iter().peekable();
            let with_others = quorums.peek().is_some() && quorums.all(|voters| voters.len() > 1);
            log.leads_others_as(with_others.then_some(view.me));
        }
        if standing.changed().await.is_err() {
            return;
        }
    }
}

/// Ends openraft when the log can't be written any more. It learns of that by a write, and may have none to do: what was under
/// way it believes to be written.
pub(crate) async fn end_with_disk(view: View, log: LogStore) {
    log.progress().failure().await;
    tracing::error!(node = %view.me, "the log can't be written");
    let nothing = Batch { time_ms: view.now_ms(), commands: Vec::new().into() };
    // Who is no leader has waited for the disk itself.
    drop(view.raft.client_write_ff(nothing).await);
}

/// Lets the most up-to-date follower lead, if this node does. Commands wait meanwhile, and are then told who leads.
pub(crate) async fn hand_over(view: &View, election: &Election, proposer: &Proposer) {
    if !view.leads() {
        return;
    }
    // Before commands wait. One that is paused or cut off still has its link, and in a quiet group all of the log.
    let followers: Vec<NodeId> =
        view.metrics().membership_config.voter_ids().filter(|voter| view.links.is_up(*voter)).collect();
    let ask = async |node| (view.links.answers(node, SUCCESSOR_ANSWERS_WITHIN).await, node);
    let asked = join_all(followers.into_iter().map(ask)).await;
    // Released at the end of this function.
    let _nothing_under_way = proposer.pause().await;
    if let Some(successor) = successor(view, asked) {
        election.hand_over_to(successor).await;
    }
}

/// The one of these that has the most of the log; if there are several, one that has answered.
fn successor(view: &View, asked: Vec<(bool, NodeId)>) -> Option<NodeId> {
    let metrics = view.metrics();
    let progress = metrics.replication.as_ref()?;
    let reachable = asked.into_iter().filter(|(_, node)| view.links.is_up(*node));
    reachable
        .max_by_key(|(answered, node)| (progress.get(node).copied().flatten(), *answered))
        .map(|(_, node)| node)
}
