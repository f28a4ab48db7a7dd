//! Publishes the member's status periodically, and at once when the leader changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use agora_group_replica::membership::{RaftMember, UNKNOWN};
use agora_group_replica::status::{GroupStatus, Protocol, Publisher, Quorum};
use openraft::{Instant, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::group_id;
use crate::log::store::LogStore;
use crate::terms::Terms;
use crate::types::{Membership, Metrics, NodeId, nodes};
use crate::view::{View, is_majority};

const INTERVAL: Duration = Duration::from_millis(100);

/// A node that lags by more entries is not ready. That is a second of work for small entries, and several for
/// full ones.
const LAG_MAX: u64 = 1_000;

pub(crate) struct StatusReport {
    pub(crate) view: View,
    pub(crate) log: LogStore,
    pub(crate) applied: watch::Receiver<u64>,
    pub(crate) group: Arc<AtomicU64>,
    pub(crate) terms: Arc<Mutex<Terms>>,
    pub(crate) publisher: Publisher,
}

impl StatusReport {
    /// Publishes until openraft stops, and then a final status.
    pub(crate) async fn run(self) {
        let mut changes = self.view.leader_changes();
        loop {
            self.publish();
            match timeout(INTERVAL, changes.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => break,
                Err(_) => continue,
            }
            let leader = *changes.borrow_and_update();
            let change = match leader.node {
                Some(node) if node == self.view.me => "this node is now the leader",
                Some(_) => "following a new leader",
                None => "no leader is known",
            };
            tracing::info!(term = leader.term, leader = leader.node.map(tracing::field::display), "{change}");
        }
        if let Err(openraft::errors::Fatal::StorageError(error)) = &self.view.metrics().running_state {
            tracing::error!(%error, "fatal error: this node is stopping");
        }
        let mut last = self.current();
        // openraft's metrics do not show a panic.
        last.not_ready_because.get_or_insert_with(|| "this member has stopped".into());
        if let Some(Protocol::Raft { role, .. }) = &mut last.protocol {
            *role = "shutdown";
        }
        self.publisher.publish(last, Quorum::NotMissing);
    }

    pub(crate) fn publish(&self) {
        let status = self.current();
        if let Some(Protocol::Raft { term, leader: Some(leader), members, .. }) = &status.protocol {
            let down: Vec<_> = self.view.links.unreachable().into_iter().map(|(member, _)| member).collect();
            if let Some(era) = self.terms.lock().observe(*term, *leader, members, &down) {
                self.publisher.record(era);
            }
        }
        self.publisher.publish(status, quorum(&self.view));
    }

    fn current(&self) -> GroupStatus {
        let ((first, last, committed), applied) = (self.log.positions(), *self.applied.borrow());
        let metrics = self.view.metrics();
        let mut protocol = protocol(self.group.load(Ordering::Relaxed), &metrics);
        let mut not_ready_because = why_not_ready(&self.view, &metrics);
        if let Some(why) = why_not_leading(&self.view, &self.log, &metrics)
            && let Protocol::Raft { leader, role, .. } = &mut protocol
        {
            (*leader, *role) = (None, "follower");
            not_ready_because.get_or_insert_with(|| why.into());
        }
        // As openraft calls a node that has read of its removal in its own log.
        if let (true, Protocol::Raft { role, .. }) = (self.view.is_removed(), &mut protocol) {
            *role = "learner";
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
}

fn quorum(view: &View) -> Quorum {
    let metrics = view.metrics();
    match metrics.current_leader {
        _ if metrics.running_state.is_err() || view.is_removed() => Quorum::NotMissing,
        _ if has_lost_quorum(view, &metrics) => Quorum::Lost,
        Some(leader) if leader == view.me || view.links.is_up(leader) => Quorum::NotMissing,
        _ => Quorum::Unreachable,
    }
}

fn why_not_ready(view: &View, metrics: &Metrics) -> Option<String> {
    if let Err(error) = &metrics.running_state {
        return Some(error.to_string());
    }
    if view.is_removed() {
        return Some("this node was removed from the group, or another node has its member id".into());
    }
    match metrics.current_leader {
        None if metrics.membership_config.voter_ids().next().is_none() => {
            Some("the group is not bootstrapped yet, or has not added this node yet".into())
        }
        None => Some("no leader is known".into()),
        Some(leader) if leader != view.me && !view.links.is_up(leader) => {
            Some("the leader can't be reached".into())
        }
        Some(leader) if leader == view.me => why_not_a_voter(view, metrics),
        Some(_) => why_not_a_voter(view, metrics).or_else(|| why_behind(view, metrics)),
    }
}

/// Whether the voters are no quorum without those that now run on another disk. A node that hears a leader is merely behind.
fn has_lost_quorum(view: &View, metrics: &Metrics) -> bool {
    if !view.hears_no_leader() {
        return false;
    }
    let (present, membership) = (view.links.present(), metrics.membership_config.membership());
    let is_wiped =
        |voter: &NodeId| present.keys().any(|node| node.member() == voter.member() && node != voter);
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
    let lease = Duration::from_millis(view.raft.config().election_timeout_max);
    (needs_others && unacknowledged >= lease).then_some("no majority follows this leader")
}

/// A new node is not ready until its promotion commits, because until then the group may not survive another
/// lost disk.
fn why_not_a_voter(view: &View, metrics: &Metrics) -> Option<String> {
    let (me, membership) = (view.me, &metrics.membership_config);
    // A new node hears of its leader before it has the first membership.
    let is_unlisted = membership.log_id().is_some() && membership.membership().get_node(&me).is_none();
    if is_unlisted && view.hears_no_leader() {
        return Some(UNKNOWN.into());
    }
    if membership.voter_ids().all(|voter| voter != me) {
        return Some("this node is new in the group and catching up".into());
    }
    let has_predecessor = membership.voter_ids().any(|voter| voter != me && voter.member() == me.member());
    (has_predecessor || metrics.last_applied < *membership.log_id())
        .then(|| "a membership change is in progress".into())
}

/// Reads on a lagging follower would block until it catches up.
fn why_behind(view: &View, metrics: &Metrics) -> Option<String> {
    match view.committed() {
        0 => Some("the leader has not reported its commit index yet".into()),
        committed if metrics.last_applied.map_or(0, |id| id.index) + LAG_MAX < committed => {
            Some("this node is behind the group and catching up".into())
        }
        _ => None,
    }
}

fn protocol(group: u64, metrics: &Metrics) -> Protocol {
    let stored = &metrics.membership_config;
    let applied = *stored.log_id() <= metrics.last_applied;
    let members_since = stored.log_id().filter(|_| applied).map_or(0, |id| id.index + 1);
    // During a disk replacement, two nodes share a member id.
    let ids = |nodes: &mut dyn Iterator<Item = NodeId>| {
        nodes.map(NodeId::member).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>()
    };
    let membership = metrics.membership_config.membership();
    Protocol::Raft {
        term: metrics.current_term,
        leader: metrics.current_leader.map(NodeId::member),
        role: match metrics.state {
            ServerState::Leader => "leader",
            ServerState::Follower => "follower",
            ServerState::Candidate => "candidate",
            ServerState::Learner => "learner",
            ServerState::Shutdown => "shutdown",
        },
        voters: ids(&mut membership.voter_ids()),
        learners: ids(&mut membership.non_write_voter_ids()),
        members: members(membership),
        members_since,
        group: group_id::known(group),
    }
}

fn members(membership: &Membership) -> Vec<RaftMember> {
    let by_id: BTreeMap<_, _> = nodes(membership).into_iter().map(|node| (node.seat, node)).collect();
    by_id.into_values().collect()
}
