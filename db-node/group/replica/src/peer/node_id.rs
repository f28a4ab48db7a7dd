//! A node's identity: its member id and its disk.
//!
//! A node that lost its disk has forgotten what it voted for and acknowledged, so with another disk it is another node.

use std::fmt;

/// A node of the group. Ordered by member id.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(u64);

/// The low bits hold part of the disk id, and the high bits the member id.
const DISK_BITS: u32 = 48;

impl NodeId {
    pub fn new(member: usize, disk: u128) -> NodeId {
        // The low bits of a random UUID are random.
        let disk = u64::try_from(disk & ((1 << DISK_BITS) - 1)).unwrap_or_default();
        NodeId(u64::try_from(member).unwrap_or(u64::MAX) << DISK_BITS | disk)
    }

    pub fn member(self) -> usize {
        usize::try_from(self.0 >> DISK_BITS).unwrap_or(usize::MAX)
    }

    pub fn shares_disk_with(self, other: NodeId) -> bool {
        (self.0 ^ other.0) & ((1 << DISK_BITS) - 1) == 0
    }

    /// The encoding on the wire and on disk.
    pub fn to_bits(self) -> u64 {
        self.0
    }
}

impl From<u64> for NodeId {
    fn from(bits: u64) -> NodeId {
        NodeId(bits)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{:012x}", self.member(), self.0 & ((1 << DISK_BITS) - 1))
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
