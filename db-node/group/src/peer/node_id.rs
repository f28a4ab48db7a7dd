//! A node's identity: its member id and its disk.
//!
//! A node that lost its disk has forgotten what it voted for and acknowledged, so with another disk it is another node.

use std::fmt;

/// A node of the group. In order of their seats.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(u64);

/// How many bits of a disk's random id are part of a node's.
const DISK_BITS: u32 = 48;

impl NodeId {
    /// The node of a seat, which the cluster file gives each member, with the disk of this id.
    pub(crate) fn new(seat: usize, disk: u128) -> NodeId {
        // The low bits of a random UUID are random.
        let disk = u64::try_from(disk & ((1 << DISK_BITS) - 1)).unwrap_or_default();
        NodeId(u64::try_from(seat).unwrap_or(u64::MAX) << DISK_BITS | disk)
    }

    /// The member's seat.
    pub(crate) fn seat(self) -> usize {
        usize::try_from(self.0 >> DISK_BITS).unwrap_or(usize::MAX)
    }

    /// Whether both have the same disk, whatever their seats.
    pub(crate) fn shares_disk_with(self, other: NodeId) -> bool {
        (self.0 ^ other.0) & ((1 << DISK_BITS) - 1) == 0
    }

    /// As it travels, and as it lies on disk.
    pub(crate) fn to_bits(self) -> u64 {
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
        write!(f, "{}@{:012x}", self.seat(), self.0 & ((1 << DISK_BITS) - 1))
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
