//! This node's view of the current leader and its liveness, of quorums and of replication lag.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use agora_group_replica::log_clock::LogClock;
use agora_group_replica::peer::{Links, clock};
use agora_group_replica::runtime::wall_clock_ms;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::state_machine::Raft;
use crate::types::{Membership, Metrics, NodeId, TypeConfig, Vote};

/// A view of the group. Cheap to clone.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) links: Links,
    clock: LogClock,
    metrics: WatchReceiverOf<TypeConfig, Metrics>,
    leader: watch::Receiver<Leader>,
    contact: Arc<Mutex<Contact>>,
    leader_changed: Arc<Mutex<Instant>>,
    removed: Arc<AtomicBool>,
    committed: Arc<AtomicU64>,
}

#[derive(Debug)]
struct Contact {
    last: Instant,
    /// Requests from the leader that are being handled.
    in_progress: usize,
}

/// The leader counts as live while this guard exists, so a slow local disk does not make it seem silent.
pub(crate) struct ContactGuard {
    contact: Arc<Mutex<Contact>>,
}

impl Drop for ContactGuard {
    fn drop(&mut self) {
        let mut contact = self.contact.lock();
        contact.in_progress -= 1;
        contact.last = Instant::now();
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) term: u64,
    pub(crate) node: Option<NodeId>,
}

impl View {
    /// The view of a node, and the task that keeps it up to date until openraft stops.
    pub(crate) fn new(
        me: NodeId,
        raft: Raft,
        links: Links,
        clock: LogClock,
        removed: Arc<AtomicBool>,
    ) -> (View, impl Future<Output = ()> + use<>) {
        let metrics = raft.metrics();
        let (publish, leader) = watch::channel(Leader::default());
        let mut server = raft.server_metrics();
        let leader_changed = Arc::new(Mutex::new(Instant::now()));
        let changed_at = Arc::clone(&leader_changed);
        let follow = async move {
            loop {
                let current = {
                    let server = server.borrow_and_update();
                    Leader { term: server.vote.leader_id.term, node: server.current_leader }
                };
                publish.send_if_modified(|leader| {
                    let changed = *leader != current;
                    if changed {
                        *changed_at.lock() = Instant::now();
                        *leader = current;
                    }
                    changed
                });
                if server.changed().await.is_err() {
                    return;
                }
            }
        };
        let contact = Arc::new(Mutex::new(Contact { last: Instant::now(), in_progress: 0 }));
        let committed = Arc::default();
        (
            View { me, raft, links, clock, metrics, leader, contact, leader_changed, removed, committed },
            follow,
        )
    }

    pub(crate) fn metrics(&self) -> watch::Ref<'_, Metrics> {
        self.metrics.borrow_watched()
    }

    /// Whether a peer has reported this node's removal, and no leader has contacted it since.
    pub(crate) fn is_removed(&self) -> bool {
        self.removed.load(Ordering::Relaxed)
    }

    /// The leader, consistent with [`leader_changes`](Self::leader_changes).
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader.borrow().node
    }

    /// Signals only changes of leader or term.
    pub(crate) fn leader_changes(&self) -> watch::Receiver<Leader> {
        self.leader.clone()
    }

    pub(crate) fn leads(&self) -> bool {
        self.metrics.borrow_watched().state == ServerState::Leader
    }

    /// The term in which this node leads, if it does.
    pub(crate) fn leads_in(&self) -> Option<u64> {
        let metrics = self.metrics.borrow_watched();
        (metrics.state == ServerState::Leader).then_some(metrics.current_term)
    }

    /// Records contact with the leader, if `vote` is a current leader's.
    pub(crate) fn leader_contact(&self, vote: Vote) -> Option<ContactGuard> {
        let is_leader = vote.committed && vote >= self.metrics().vote;
        is_leader.then(|| {
            // Leaders replicate only to members.
            self.removed.store(false, Ordering::Relaxed);
            self.contact.lock().in_progress += 1;
            ContactGuard { contact: Arc::clone(&self.contact) }
        })
    }

    pub(crate) fn note_committed(&self, index: u64) {
        self.committed.store(index, Ordering::Relaxed);
    }

    /// The commit index that a leader last announced, or 0 if none has since startup.
    pub(crate) fn committed(&self) -> u64 {
        self.committed.load(Ordering::Relaxed)
    }

    /// For how long the leader has been silent.
    pub(crate) fn silence(&self) -> Duration {
        let contact = self.contact.lock();
        if contact.in_progress > 0 { Duration::ZERO } else { contact.last.elapsed() }
    }

    /// The log time to propose, by this node's clock unless that is far from what the group's clocks agree on.
    pub(crate) fn now_ms(&self) -> u64 {
        let mut voters: Vec<usize> =
            self.metrics().membership_config.voter_ids().map(NodeId::member).collect();
        // During a disk replacement, two nodes share a member id.
        voters.dedup();
        let wall_ms = clock::agreed_ms(wall_clock_ms(), self.links.clocks_ms(&voters), voters.len());
        self.clock.time_base().log_time_ms(wall_ms)
    }

    /// The time since the leader or term changed.
    pub(crate) fn since_leader_change(&self) -> Duration {
        self.leader_changed.lock().elapsed()
    }

    /// Whether no leader has been heard for a failure timeout.
    pub(crate) fn hears_no_leader(&self) -> bool {
        self.silence() >= self.links.failure_timeout(self.leader().unwrap_or(self.me))
    }

    /// The leader, unless its connections have broken or it is silent.
    pub(crate) fn live_leader(&self) -> Option<NodeId> {
        self.leader()
            .filter(|leader| *leader == self.me || !(self.links.is_dead(*leader) || self.hears_no_leader()))
    }
}

/// A node within this many entries has caught up. A busy group appends them in under a second.
pub(crate) const LAG_MAX: u64 = 256;

/// Whether `nodes` are a quorum. Joint consensus needs a majority of both voter sets.
pub(crate) fn is_majority(membership: &Membership, nodes: &BTreeSet<NodeId>) -> bool {
    membership.get_joint_config().iter().all(|config| config.intersection(nodes).count() > config.len() / 2)
}

/// Whether `node` is within [`LAG_MAX`] of the log's end. Only a leader knows.
pub(crate) fn has_caught_up(metrics: &Metrics, node: NodeId) -> bool {
    let last = metrics.last_log_index.unwrap_or_default();
    let matching = metrics.replication.as_ref().and_then(|progress| progress.get(&node).copied().flatten());
    matching.is_some_and(|id| id.index + LAG_MAX >= last)
}
