//! Publishes what a node knows of its group: at once when the leader changes, otherwise now and then.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::{Instant, ServerState};
use tokio::sync::watch;
use tokio::time::sleep;

use super::config::{ELECTION_TIMEOUT, LEADER_LEASE};
use super::group_name;
use super::log::store::LogStore;
use super::quorum::is_majority;
use super::types::{Member, Membership, Metrics, NodeId};
use super::view::View;
use crate::handle::{GroupStatus, Protocol, RaftMember};
use crate::runtime;

/// How long positions may be out of date.
const INTERVAL: Duration = Duration::from_millis(100);

/// How many log entries behind the group a node may be that serves: a second's work if they are little, several if they are full.
const LAG_MAX: u64 = 1_000;

/// The status at the moment, of a node with this data directory.
pub(crate) fn current(
    view: &View,
    log: &LogStore,
    applied: &watch::Receiver<u64>,
    directory: &str,
) -> GroupStatus {
    let (first, last, committed) = log.positions();
    let applied = *applied.borrow();
    let metrics = view.metrics();
    let (mut protocol, mut not_ready_because) =
        (protocol(view, &metrics), why_not_ready(view, &metrics, directory));
    if let Some(why) = why_not_leading(view, log, &metrics)
        && let Protocol::Raft { leader, role, .. } = &mut protocol
    {
        (*leader, *role) = (None, "follower");
        not_ready_because.get_or_insert_with(|| why.into());
    }
    GroupStatus {
        not_ready_because,
        applied,
        last,
        first,
        committed: committed.max(applied),
        protocol: Some(protocol),
    }
}

fn why_not_ready(view: &View, metrics: &Metrics, directory: &str) -> Option<String> {
    if let Err(error) = &metrics.running_state {
        return Some(error.to_string());
    }
    if view.is_removed() {
        return Some("this node was removed from the group, or another node has its member id".into());
    }
    if metrics.current_leader.is_none_or(|leader| leader != view.me && !view.links.is_up(leader))
        && let Some(why) = view.links.refusal()
    {
        return Some(format!("a peer refuses this node, whose data directory is {directory}: {why}"));
    }
    if has_lost_quorum(view, metrics) {
        return Some("too many voters have lost their disks for a majority: restore those disks, or run `agora recover`".into());
    }
    match metrics.current_leader {
        None if metrics.membership_config.voter_ids().next().is_none() => {
            Some("the group is not bootstrapped yet, or has not added this node yet".into())
        }
        None => Some("no leader is known".into()),
        Some(leader) if leader != view.me && !view.links.is_up(leader) => {
            Some("the leader can't be reached".into())
        }
        Some(leader) if leader == view.me => why_not_in_its_seat(view, metrics),
        Some(_) => why_not_in_its_seat(view, metrics).or_else(|| why_behind(view, metrics)),
    }
}

/// Whether the voters are no quorum without those that now run on another disk. A node that hears a leader is merely behind.
fn has_lost_quorum(view: &View, metrics: &Metrics) -> bool {
    if view.silence() < ELECTION_TIMEOUT {
        return false;
    }
    let (present, membership) = (view.links.present(), metrics.membership_config.membership());
    let is_wiped = |voter: &NodeId| present.keys().any(|node| node.seat() == voter.seat() && node != voter);
    !is_majority(membership, &membership.voter_ids().filter(|voter| !is_wiped(voter)).collect())
}

/// Why a node takes no writes although openraft's metrics call it the leader. Clients must not be routed to it.
fn why_not_leading(view: &View, log: &LogStore, metrics: &Metrics) -> Option<&'static str> {
    if metrics.state != ServerState::Leader {
        return None;
    }
    if log.vote().is_some_and(|vote| vote.leader_id > metrics.vote.leader_id) {
        return Some("this node is stepping down, and its new vote is not on disk yet");
    }
    let needs_others = metrics.membership_config.voter_ids().any(|voter| voter != view.me);
    let unacknowledged =
        metrics.last_quorum_acked.map_or_else(|| view.since_leader_change(), |at| at.elapsed());
    (needs_others && unacknowledged >= LEADER_LEASE).then_some("no majority follows this leader")
}

/// Until a new node has its seat for certain, another disk that gets lost may be one too many.
fn why_not_in_its_seat(view: &View, metrics: &Metrics) -> Option<String> {
    let (me, membership) = (view.me, &metrics.membership_config);
    if membership.membership().get_node(&me).is_none() && view.silence() >= ELECTION_TIMEOUT {
        return Some("the group does not know this node: it was removed, or has to be added first".into());
    }
    if membership.voter_ids().all(|voter| voter != me) {
        return Some("this node is new in the group and catching up".into());
    }
    let has_predecessor = membership.voter_ids().any(|voter| voter != me && voter.seat() == me.seat());
    (has_predecessor || metrics.last_applied < *membership.log_id())
        .then(|| "the membership change that adds this node is in progress".into())
}

/// Whoever reads at a follower waits until that has all that is committed.
fn why_behind(view: &View, metrics: &Metrics) -> Option<String> {
    match view.committed() {
        0 => Some("the leader has not reported its commit index yet".into()),
        committed if metrics.last_applied.map_or(0, |id| id.index) + LAG_MAX < committed => {
            Some("this node is behind the group and catching up".into())
        }
        _ => None,
    }
}

fn protocol(view: &View, metrics: &Metrics) -> Protocol {
    let stored = &metrics.membership_config;
    let applied = *stored.log_id() <= metrics.last_applied;
    let members_since = stored.log_id().filter(|_| applied).map_or(0, |id| id.index + 1);
    // While a node takes its predecessor's place both are there, in one seat.
    let seats = |nodes: &mut dyn Iterator<Item = NodeId>| {
        nodes.map(NodeId::seat).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>()
    };
    let membership = metrics.membership_config.membership();
    Protocol::Raft {
        term: metrics.current_term,
        leader: metrics.current_leader.map(NodeId::seat),
        role: match metrics.state {
            ServerState::Leader => "leader",
            ServerState::Follower => "follower",
            ServerState::Candidate => "candidate",
            ServerState::Learner => "learner",
            ServerState::Shutdown => "shutdown",
        },
        voters: seats(&mut membership.voter_ids()),
        learners: seats(&mut membership.non_write_voter_ids()),
        members: members(membership),
        members_since,
        group: group_name::known(view.links.group()),
    }
}

fn members(membership: &Membership) -> Vec<RaftMember> {
    let voters: BTreeSet<usize> = membership.voter_ids().map(NodeId::seat).collect();
    let of_seat = |(node, about): (&NodeId, &Member)| {
        let seat = node.seat();
        let Member { name, address } = about.clone();
        (seat, RaftMember { seat, name, address, votes: voters.contains(&seat) })
    };
    membership.nodes().map(of_seat).collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Publishes until openraft stops, and then that it has.
pub(crate) async fn run(
    view: View,
    log: LogStore,
    applied: watch::Receiver<u64>,
    directory: String,
    status: watch::Sender<GroupStatus>,
) {
    let mut changes = view.leader_changes();
    loop {
        let now = current(&view, &log, &applied, &directory);
        status.send_if_modified(|status| {
            let changed = *status != now;
            *status = now;
            changed
        });
        runtime::select! {
            changed = changes.changed() => match changed {
                Ok(()) => {
                    let leader = *changes.borrow_and_update();
                    let change = match leader.node {
                        Some(node) if node == view.me => "this node is now the leader",
                        Some(_) => "following a new leader",
                        None => "no leader is known",
                    };
                    tracing::info!(term = leader.term, leader = leader.node.map(tracing::field::display), "{change}");
                },
                Err(_) => break,
            },
            () = sleep(INTERVAL) => {},
        }
    }
    if let Err(openraft::errors::Fatal::StorageError(error)) = &view.metrics().running_state {
        tracing::error!(%error, "fatal error: this node is stopping");
    }
    let mut last = current(&view, &log, &applied, &directory);
    // openraft does not say so itself if it has panicked.
    last.not_ready_because.get_or_insert_with(|| "this member has stopped".into());
    if let Some(Protocol::Raft { role, .. }) = &mut last.protocol {
        *role = "shutdown";
    }
    status.send_replace(last);
}
