//! Who makes a quorum, and who is up to date.

use std::collections::BTreeSet;

use super::types::{Membership, Metrics, NodeId};

/// A node that lacks no more entries than this has caught up: a busy group makes as many in a fraction of a second.
pub(crate) const LAG_MAX: u64 = 256;

/// Whether these nodes are a majority: while the membership changes, of the old and of the new voters.
pub(crate) fn is_majority(membership: &Membership, nodes: &BTreeSet<NodeId>) -> bool {
    membership.get_joint_config().iter().all(|config| config.intersection(nodes).count() > config.len() / 2)
}

/// Whether a node has about all of the log, as far as this one knows, which leads.
pub(crate) fn has_caught_up(metrics: &Metrics, node: NodeId) -> bool {
    let last = metrics.last_log_index.unwrap_or_default();
    let matching = metrics.replication.as_ref().and_then(|progress| progress.get(&node).copied().flatten());
    matching.is_some_and(|id| id.index + LAG_MAX >= last)
}
