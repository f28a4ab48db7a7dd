//! What a group is called, so that nodes with data of different groups are told apart although their cluster has one name.
//!
//! It is called by the node that founded it, whose disk is unlike any other.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use agora_proto::raft as pb;
use bytes::Bytes;
use prost::Message;

use crate::peer::{Hooks, NodeId};

/// Of who has no data yet.
pub(crate) const NONE: u64 = 0;
/// Of who has data of a group that was founded when groups had no names. Its log may begin with the founder all the same: then a new
/// node gets to know the name that the others don't.
const NOT_KNOWN: u64 = 1;
/// Marks groups that began with what was left of another one.
const RECOVERED: u64 = 1 << 63;

/// A group that this node has founded.
pub(crate) fn founded_by(node: NodeId) -> u64 {
    node.to_bits() & !RECOVERED
}

/// A group that begins with what was left of another one, and whose first node is this one.
pub(crate) fn recovered_by(node: NodeId) -> u64 {
    node.to_bits() | RECOVERED
}

/// The name that a node with data of this group tells.
pub(crate) fn told(name: u64) -> u64 {
    if name == NONE { NOT_KNOWN } else { name }
}

/// The name, or [`NONE`] if it is not known.
pub(crate) fn known(name: u64) -> u64 {
    if name == NOT_KNOWN { NONE } else { name }
}

/// Whether these are certainly two groups.
pub(crate) fn differ(one: u64, other: u64) -> bool {
    let is_recovered = (one | other) & RECOVERED != 0;
    let are_known = |name| name != NOT_KNOWN || is_recovered;
    one != other && [one, other].into_iter().all(|name| name != NONE && are_known(name))
}

/// Refuses links between nodes of different groups. Holds this node's group, which it may learn later.
pub(crate) struct SameGroup(pub(crate) Arc<AtomicU64>);

impl Hooks for SameGroup {
    fn extension(&self) -> Bytes {
        pb::Handshake { group: self.0.load(Ordering::Relaxed) }.encode_to_vec().into()
    }

    fn admit(&self, _: NodeId, extension: Bytes) -> Result<(), String> {
        let theirs = pb::Handshake::decode(extension).map_err(|error| error.to_string())?;
        if differ(self.0.load(Ordering::Relaxed), theirs.group) {
            return Err("the two nodes hold data of different groups that were bootstrapped under the same name: give \
                 the node with the wrong data directory its correct one, or an empty one with `agora replace-node`".into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_differ_only_if_that_is_certain() {
        let (one, other) = (founded_by(NodeId::new(0, 5)), founded_by(NodeId::new(0, 6)));
        let recovered = recovered_by(NodeId::new(0, 5));
        for (a, b) in [(one, other), (one, recovered), (NOT_KNOWN, recovered)] {
            assert!(differ(a, b) && differ(b, a), "{a:x} {b:x}");
        }
        for (a, b) in [(one, one), (recovered, recovered), (one, NOT_KNOWN), (NONE, one), (NONE, recovered)] {
            assert!(!differ(a, b) && !differ(b, a), "{a:x} {b:x}");
        }
    }
}
