//! Follower state shared by replication, log compaction and membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::raft::types::{LogId, NodeId, Vote};

#[derive(Debug, Default)]
pub(crate) struct Followers {
    by_id: Mutex<BTreeMap<NodeId, Arc<Follower>>>,
    /// Entries below this index will be purged even if a follower needs them.
    pub(crate) retained_from: AtomicU64,
    /// Voters that lost entries they had acknowledged. They are sent nothing until they are learners.
    pub(crate) rolled_back: Mutex<BTreeSet<NodeId>>,
}

#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The last entry that it has acknowledged, and to which leader.
    pub(super) acknowledged: Mutex<Option<(Vote, Option<LogId>)>>,
    pub(super) refuses_snapshots: AtomicBool,
}

impl Followers {
    /// Shared by all clients of that node, and forgotten after the last one.
    pub(super) fn get(&self, node: NodeId) -> Arc<Follower> {
        let mut by_id = self.by_id.lock();
        by_id.retain(|_, follower| Arc::strong_count(follower) > 1);
        Arc::clone(by_id.entry(node).or_default())
    }

    /// Whether the leader is backing off from a node that has refused a snapshot.
    pub(crate) fn refuses_snapshots(&self, node: NodeId) -> bool {
        self.by_id
            .lock()
            .get(&node)
            .is_some_and(|follower| follower.refuses_snapshots.load(Ordering::Relaxed))
    }
}
