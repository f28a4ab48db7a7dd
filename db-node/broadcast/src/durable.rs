//! A member's persistent state, and the writes that update it.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::entry::{Base, Entry};
use crate::ids::{DiskId, Epoch, Incarnation, MemberId, RosterEntry, Slot};
use crate::log::Tip;
use crate::rules::RuleSet;
use crate::voters::{MemberList, MemberState};

/// The persistent state that a member starts from: the result of every durable [`Write`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Durable {
    /// The id of the data directory.
    pub disk: DiskId,
    /// The bootstrap initiator from the last [`Write::Bind`].
    pub bound: Option<DiskId>,
    /// The incarnation of this start. The driver must durably increment it before each restart.
    pub incarnation: Incarnation,
    /// The highest epoch promised.
    pub promised: Epoch,
    /// The epoch that the log belongs to.
    pub accepted: Epoch,
    /// The roster of the accepted epoch.
    pub roster: Vec<RosterEntry>,
    /// The summary of the purged prefix.
    pub base: Base,
    /// The log above the base, contiguous.
    pub entries: Vec<Entry>,
    /// The last slot applied to the state store, at least `base.slot`. Delivery resumes after it.
    pub applied: Slot,
    /// The epoch of that slot, from its delivery or the snapshot's base. It reveals a log that diverges from
    /// the state, as after a crash right after installing a snapshot.
    pub applied_epoch: Epoch,
}

/// An update to the [`Durable`] state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Write {
    /// Sets `promised`.
    Promise(Epoch),
    /// Sets `accepted` and `roster`, and raises `promised` to at least this epoch.
    Accept {
        /// The epoch.
        epoch: Epoch,
        /// Its roster.
        roster: Vec<RosterEntry>,
    },
    /// Appends entries, which are contiguous with the log.
    Append(Vec<Entry>),
    /// Sets `bound`, which binds this empty member to a bootstrap initiator.
    Bind(DiskId),
    /// Sets `incarnation`, after this member became a voter.
    Incarnation(Incarnation),
    /// Drops the entries after this slot.
    TruncateAfter(Slot),
    /// Sets `base`, and drops the entries that it covers. A snapshot's base may lie beyond the last entry.
    Purge(Base),
}

/// The error for corrupt durable state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokenLog {
    /// An entry is not a valid successor of the previous one.
    #[error("slot {slot} does not follow slot {after}", slot = slot.0, after = after.0)]
    DoesNotFollow {
        /// The entry's slot.
        slot: Slot,
        /// The previous slot.
        after: Slot,
    },
    /// An entry of a later epoch than the accepted one.
    #[error("the log extends to epoch {last}, beyond the accepted epoch {accepted}")]
    BeyondAccepted {
        /// The last entry's epoch.
        last: Epoch,
        /// The accepted epoch.
        accepted: Epoch,
    },
    /// The voter list does not match the group size.
    #[error("the membership has {found} members, but the group has {members}")]
    Members {
        /// The length of the voter list.
        found: usize,
        /// The group size.
        members: u16,
    },
    /// The roster is empty, or names a member that does not exist.
    #[error("the roster is invalid for a group of {members}")]
    Roster {
        /// The group size.
        members: u16,
    },
}

impl Durable {
    /// Validates this state for a group of size `members`.
    ///
    /// # Errors
    /// The first inconsistency found.
    pub fn check(&self, members: u16) -> Result<(), BrokenLog> {
        self.check_resizable(members)?;
        match self.base.members.seats.len() {
            found if found == 0 || found == usize::from(members) => Ok(()),
            found => Err(BrokenLog::Members { found, members }),
        }
    }

    /// Validates this state for a group of any size, whose member ids are below `members`.
    ///
    /// # Errors
    /// The first inconsistency found.
    pub fn check_resizable(&self, members: u16) -> Result<(), BrokenLog> {
        let mut tip = Tip::new(members, RuleSet::default(), &self.base);
        for entry in &self.entries {
            let (slot, after) = (entry.sequence.slot, tip.slot);
            tip.follow(entry).map_err(|_| BrokenLog::DoesNotFollow { slot, after })?;
        }
        let (list, is_empty) = (&self.base.members, self.accepted.counter == 0);
        if !(if is_empty { list.is_none() } else { list.is_valid(members) }) {
            return Err(BrokenLog::Members { found: list.seats.len(), members });
        }
        if tip.epoch > self.accepted {
            return Err(BrokenLog::BeyondAccepted { last: tip.epoch, accepted: self.accepted });
        }
        let ids_are_valid =
            self.roster.is_empty() == is_empty && self.roster.iter().all(|entry| entry.member.0 < members);
        if ids_are_valid { Ok(()) } else { Err(BrokenLog::Roster { members }) }
    }

    /// The state of a new disk. Its member bootstraps a group, or joins an existing one.
    #[must_use]
    pub fn empty(disk: DiskId, incarnation: Incarnation) -> Self {
        let nothing = Epoch { counter: 0, coordinator: MemberId(0) };
        let members = Arc::new(MemberList::none());
        Durable {
            disk,
            bound: None,
            incarnation,
            promised: nothing,
            accepted: nothing,
            roster: Vec::new(),
            base: Base { slot: Slot(0), epoch: nothing, time_ms: 0, sequenced: BTreeMap::new(), members },
            entries: Vec::new(),
            applied: Slot(0),
            applied_epoch: nothing,
        }
    }

    /// The state of `me` right after bootstrap, with `disks` in member-id order and all in incarnation 1.
    #[must_use]
    pub fn founded(me: MemberId, disks: &[DiskId]) -> Self {
        let (group, disk) = (disks.first(), disks.get(usize::from(me.0)));
        let (group, disk) = (group.copied().unwrap_or_default(), disk.copied().unwrap_or_default());
        Durable::of_list(disk, MemberList::founded(group, disks))
    }

    /// The state of `disk` right after the bootstrap of `list`, with all voters in incarnation 1.
    #[must_use]
    pub fn of_list(disk: DiskId, list: MemberList) -> Self {
        let entry = |member| RosterEntry { member, incarnation: Incarnation(1) };
        let roster = list.ids_in(MemberState::Active).map(entry).collect();
        let base = Base::founded(list);
        Durable {
            promised: base.epoch,
            accepted: base.epoch,
            roster,
            applied_epoch: base.epoch,
            base,
            ..Durable::empty(disk, Incarnation(1))
        }
    }
}
