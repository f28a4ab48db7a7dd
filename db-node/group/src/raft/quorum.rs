//! Predicates for quorums and replication lag.

use std::collections::BTreeSet;

use super::types::{Membership, Metrics, NodeId};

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
