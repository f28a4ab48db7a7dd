//! The voter list, which maps each member id to its voting disk. It is replicated in the log.
//!
//! A member that lost its disk has forgotten its promises and acknowledgements, so its new disk is a learner
//! until the list names it. A change takes effect at its own slot as soon as it is stored, committed or not.
//!
//! A quorum is a majority of *all member ids*, vacant or not, so a removal never creates a new quorum. Each
//! change adds or removes one voter. Of two consecutive lists, one is therefore a subset of the other, and
//! their quorums intersect. Lists further apart never decide the same slot, because a change is assigned
//! only:
//! - after the previous change is committed in the owner's epoch; and
//! - for an addition, after a quorum has persisted that epoch. Otherwise two epochs unaware of each other
//!   could fill one vacancy with different disks.
//!
//! A commit uses the list at the acknowledged slot. Promises use the list at the end of the epoch's initial
//! log. A read uses the reader's list, and restarts when that changes.

use crate::ids::{DiskId, MemberId, Slot};

/// The voter list: the disks that count in quorums.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MemberList {
    /// The group id, which is the disk id of the bootstrap initiator; 0 before bootstrap.
    pub group: DiskId,
    /// The voters, indexed by member id.
    pub seats: Vec<Seat>,
    /// The slot of the last change; 0 if unchanged since bootstrap.
    pub changed: Slot,
}

/// The voter for one member id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Seat {
    /// The voting disk; `None` between a removal and the next addition.
    pub disk: Option<DiskId>,
    /// The number of additions for this member id. Keeps the incarnations of its disks distinct.
    pub generation: u32,
}

/// A membership change, carried by a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ListChange {
    /// Removes a voter, leaving its member id vacant.
    Remove {
        /// The member id.
        member: MemberId,
        /// Its current voting disk.
        disk: DiskId,
    },
    /// Promotes a learner to voter for a vacant member id.
    Add {
        /// The member id.
        member: MemberId,
        /// Its new voting disk.
        disk: DiskId,
    },
}

impl MemberList {
    /// The list of a member that has no group.
    #[must_use]
    pub fn none() -> Self {
        MemberList::default()
    }

    /// The initial list of a group, with `disks` in member-id order.
    #[must_use]
    pub fn founded(group: DiskId, disks: &[DiskId]) -> Self {
        let seat = |disk: &DiskId| Seat { disk: Some(*disk), generation: 0 };
        MemberList { group, seats: disks.iter().map(seat).collect(), changed: Slot(0) }
    }

    /// Whether this is the list of a member that has no group.
    #[must_use]
    pub fn is_none(&self) -> bool {
        self.seats.is_empty()
    }

    /// The voter for `member`; vacant if the id is out of range.
    #[must_use]
    pub fn seat(&self, member: MemberId) -> Seat {
        self.seats.get(usize::from(member.0)).copied().unwrap_or_default()
    }

    /// Whether `disk` is the voter for `member`.
    #[must_use]
    pub fn names(&self, member: MemberId, disk: DiskId) -> bool {
        self.seat(member).disk == Some(disk)
    }

    /// The number of voters.
    #[must_use]
    pub fn filled(&self) -> usize {
        self.seats.iter().filter(|seat| seat.disk.is_some()).count()
    }

    /// The list after applying `change` at `slot`, if the change is valid.
    pub(crate) fn after(&self, change: ListChange, slot: Slot) -> Option<MemberList> {
        let mut next = self.clone();
        next.changed = slot;
        let (ListChange::Remove { member, .. } | ListChange::Add { member, .. }) = change;
        let seat = next.seats.get_mut(usize::from(member.0))?;
        match change {
            ListChange::Remove { disk, .. } if seat.disk == Some(disk) => seat.disk = None,
            ListChange::Add { disk, .. } if seat.disk.is_none() => {
                seat.disk = Some(disk);
                seat.generation = seat.generation.saturating_add(1);
            }
            _ => return None,
        }
        Some(next)
    }
}
