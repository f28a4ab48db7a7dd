//! What this node sees of its group at the moment: who leads, and whether the leader shows signs of life.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::state_machine::Raft;
use super::types::{Metrics, NodeId, TypeConfig, Vote};
use crate::log_clock::LogClock;
use crate::peer::{Links, clock};

/// Why a node that knows it refuses calls.
pub(crate) const REMOVED: &str = "this node was removed from the group";

/// A view of the group. Cheap to clone.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) links: Links,
    clock: LogClock,
    metrics: WatchReceiverOf<TypeConfig, Metrics>,
    leader: watch::Receiver<Leader>,
    heard: Arc<Mutex<Heard>>,
    leader_changed: Arc<Mutex<Instant>>,
    removed: Arc<AtomicBool>,
    committed: Arc<AtomicU64>,
}

/// When the leader was heard from.
#[derive(Debug)]
struct Heard {
    last: Instant,
    /// How many of its words are being listened to at the moment.
    listening: usize,
}

/// What the leader said is being dealt with: on a slow disk that takes long, and does not make the leader a silent one.
pub(crate) struct Listening {
    heard: Arc<Mutex<Heard>>,
}

impl Drop for Listening {
    fn drop(&mut self) {
        let mut heard = self.heard.lock();
        heard.listening -= 1;
        heard.last = Instant::now();
    }
}

/// Who leads, in which term.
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
        let heard = Arc::new(Mutex::new(Heard { last: Instant::now(), listening: 0 }));
        let committed = Arc::default();
        (View { me, raft, links, clock, metrics, leader, heard, leader_changed, removed, committed }, follow)
    }

    pub(crate) fn metrics(&self) -> watch::Ref<'_, Metrics> {
        self.metrics.borrow_watched()
    }

    /// Whether this node has heard that it is no member any more, and from no leader since.
    pub(crate) fn is_removed(&self) -> bool {
        self.removed.load(Ordering::Relaxed)
    }

    /// Who leads, as [`leader_changes`](Self::leader_changes) has told: whoever waits for one there finds it here.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader.borrow().node
    }

    /// Tells when leader or term change, and of nothing else.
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

    /// Listens to a peer, if it is the leader by this vote, for as long as the result lives.
    pub(crate) fn listen(&self, vote: Vote) -> Option<Listening> {
        let is_leader = vote.committed && vote >= self.metrics().vote;
        is_leader.then(|| {
            // Leaders speak to members only.
            self.removed.store(false, Ordering::Relaxed);
            self.heard.lock().listening += 1;
            Listening { heard: Arc::clone(&self.heard) }
        })
    }

    /// The leader has said that the log is committed up to this index.
    pub(crate) fn note_committed(&self, index: u64) {
        self.committed.store(index, Ordering::Relaxed);
    }

    /// Up to where the log is committed, as a leader has last told this node; 0 if none has since it started.
    pub(crate) fn committed(&self) -> u64 {
        self.committed.load(Ordering::Relaxed)
    }

    /// For how long the leader has been silent.
    pub(crate) fn silence(&self) -> Duration {
        let heard = self.heard.lock();
        if heard.listening > 0 { Duration::ZERO } else { heard.last.elapsed() }
    }

    /// The log time to propose, by this node's clock unless that is far from what the group's clocks agree on.
    pub(crate) fn now_ms(&self) -> u64 {
        let mut voters: Vec<usize> = self.metrics().membership_config.voter_ids().map(NodeId::seat).collect();
        // While a node takes its predecessor's place both are there.
        voters.dedup();
        let wall_ms =
            clock::agreed_ms(crate::runtime::wall_clock_ms(), self.links.clocks_ms(&voters), voters.len());
        self.clock.time_base().log_time_ms(wall_ms)
    }

    /// For how long leader and term have been what they are.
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
