//! The group id, which distinguishes separate bootstraps under one cluster name.
//!
//! It derives from the first member's node id, which includes a random disk id.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use agora_group_replica::peer::{Describe, Hooks, NodeId};
use agora_proto::raft as pb;
use bytes::Bytes;
use prost::Message;

use crate::strangers::Strangers;

/// The node has no data yet.
pub(crate) const NONE: u64 = 0;
/// The node has data that records no group id. Its log may still start with the first membership, from which
/// a new node derives an id that the others lack.
const UNKNOWN: u64 = 1;
/// Marks a recovered or restored group.
const RECOVERED: u64 = 1 << 63;

pub(crate) fn bootstrapped_by(node: NodeId) -> u64 {
    node.to_bits() & !RECOVERED
}

pub(crate) fn recovered_by(node: NodeId) -> u64 {
    node.to_bits() | RECOVERED
}

/// The id that a node with data sends in its handshake.
pub(crate) fn advertised(id: u64) -> u64 {
    if id == NONE { UNKNOWN } else { id }
}

/// The id, or [`NONE`] if it is unknown.
pub(crate) fn known(id: u64) -> u64 {
    if id == UNKNOWN { NONE } else { id }
}

/// Whether these are certainly two groups.
pub(crate) fn differ(one: u64, other: u64) -> bool {
    let is_recovered = (one | other) & RECOVERED != 0;
    let are_known = |id| id != UNKNOWN || is_recovered;
    one != other && [one, other].into_iter().all(|id| id != NONE && are_known(id))
}

/// Refuses links between nodes of different groups.
pub(crate) struct SameGroup {
    /// This node's group, which it may learn later.
    pub(crate) own: Arc<AtomicU64>,
    pub(crate) strangers: Arc<Strangers>,
}

impl Hooks for SameGroup {
    fn extension(&self) -> Bytes {
        pb::Handshake { group: self.own.load(Ordering::Relaxed) }.encode_to_vec().into()
    }

    fn describer(&self) -> Describe {
        crate::describe::describe
    }

    fn is_foreign(&self, extension: &[u8]) -> bool {
        pb::Handshake::decode(extension)
            .is_ok_and(|theirs| differ(self.own.load(Ordering::Relaxed), theirs.group))
    }

    fn admit(&self, peer: NodeId, extension: Bytes) -> Result<(), String> {
        let theirs = pb::Handshake::decode(extension).map_err(|error| error.to_string())?;
        if theirs.group != NONE {
            self.strangers.admitted(peer);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_differ_only_if_that_is_certain() {
        let (one, other) = (bootstrapped_by(NodeId::new(0, 5)), bootstrapped_by(NodeId::new(0, 6)));
        let recovered = recovered_by(NodeId::new(0, 5));
        for (a, b) in [(one, other), (one, recovered), (UNKNOWN, recovered)] {
            assert!(differ(a, b) && differ(b, a), "{a:x} {b:x}");
        }
        for (a, b) in [(one, one), (recovered, recovered), (one, UNKNOWN), (NONE, one), (NONE, recovered)] {
            assert!(!differ(a, b) && !differ(b, a), "{a:x} {b:x}");
        }
    }
}
