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

use std::sync::Arc;

use crate::ids::{DiskId, MemberId, Slot};
use crate::log::DoesNotFollow;
use crate::member::Member;
use crate::rules::Rule;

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
    pub(crate) fn after(&self, change: ListChange, slot: Slot) -> Result<MemberList, DoesNotFollow> {
        let mut next = self.clone();
        next.changed = slot;
        let (ListChange::Remove { member, .. } | ListChange::Add { member, .. }) = change;
        let seat = next.seats.get_mut(usize::from(member.0)).ok_or(DoesNotFollow)?;
        match change {
            ListChange::Remove { disk, .. } if seat.disk == Some(disk) => seat.disk = None,
            ListChange::Add { disk, .. } if seat.disk.is_none() => {
                seat.disk = Some(disk);
                seat.generation = seat.generation.saturating_add(1);
            }
            _ => return Err(DoesNotFollow),
        }
        Ok(next)
    }
}

impl Member {
    /// The voter list in force at the end of the log.
    pub(crate) fn voters(&self) -> &Arc<MemberList> {
        &self.log.tip().members
    }

    /// A member's current disk, if known.
    pub(crate) fn disk_of(&self, member: MemberId) -> Option<DiskId> {
        if member == self.me { Some(self.disk_id) } else { self.peers.get(member).disk }
    }

    /// Whether a member's current disk is a voter in `list`.
    pub(crate) fn is_voter_in(&self, list: &MemberList, member: MemberId) -> bool {
        self.disk_of(member).is_some_and(|disk| self.is_voting_disk(list, member, disk))
    }

    pub(crate) fn is_voting_disk(&self, list: &MemberList, member: MemberId, disk: DiskId) -> bool {
        list.names(member, disk) || !self.config.enforces(Rule::OnlyListedDisksCount)
    }

    pub(crate) fn is_voter(&self, member: MemberId) -> bool {
        self.is_voter_in(self.voters(), member)
    }

    /// Whether this member is a learner according to its own log: it stores entries but counts in no quorum.
    pub(crate) fn is_learner(&self) -> bool {
        !self.is_voter(self.me)
    }

    /// Whether this member has no group yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.accepted.counter == 0
    }

    /// Whether this member may propose and assign: it is a voter, in an incarnation that no earlier disk
    /// used.
    pub(crate) fn is_full_member(&self) -> bool {
        self.voters().names(self.me, self.disk_id)
            && self.incarnation.generation() == self.voters().seat(self.me).generation
    }

    /// Whether a peer runs on a disk that is not its voter, which implies that it lost the voting disk.
    pub(crate) fn has_unlisted_disk(&self, member: MemberId) -> bool {
        member != self.me
            && self.peers.get(member).disk.is_some_and(|disk| !self.voters().names(member, disk))
    }

    /// The next membership change, if one is needed and safe to assign now.
    pub(crate) fn list_change_due(&self) -> Option<ListChange> {
        if !self.peer_ids().any(|peer| self.has_unlisted_disk(peer)) {
            return None;
        }
        let due = self.peer_ids().find_map(|peer| self.change_for(peer))?;
        let may = self.may_change_list(due) || !self.config.enforces(Rule::OneListChangeAtATime);
        may.then_some(due)
    }

    fn change_for(&self, member: MemberId) -> Option<ListChange> {
        let peer = self.peers.get(member);
        let disk = peer.disk.filter(|_| self.has_unlisted_disk(member) && !self.is_silent(member))?;
        match self.voters().seat(member).disk {
            Some(lost) => self.may_remove(member).then_some(ListChange::Remove { member, disk: lost }),
            None => (peer.epoch == self.accepted && !self.lags(peer.acknowledged, self.log.last()))
                .then_some(ListChange::Add { member, disk }),
        }
    }

    /// A removal takes effect when stored, so the remaining voters must be a live quorum. On stale news it could remove a disk that
    /// has returned and is now needed.
    fn may_remove(&self, member: MemberId) -> bool {
        let remains =
            |other: &MemberId| *other != member && self.is_voter(*other) && self.is_heard_live(*other);
        self.voters().filled() > self.config.majority()
            && self.is_heard_live(member)
            && self.member_ids().filter(remains).count() >= self.config.majority()
    }

    /// Whether too few voters still have their disks for a quorum. A member that is behind can't tell.
    #[must_use]
    pub fn has_lost_quorum(&self) -> bool {
        let is_behind = self.highest_known() > self.log.last()
            || self.peer_ids().any(|peer| self.peers.get(peer).epoch > self.accepted);
        let may_vote = |member: &MemberId| {
            let is_wiped =
                self.disk_of(*member).is_some() && !self.is_voter(*member) && !self.is_silent(*member);
            self.voters().seat(*member).disk.is_some() && !is_wiped
        };
        !self.is_empty() && !is_behind && self.member_ids().filter(may_vote).count() < self.config.majority()
    }

    /// Checks the two preconditions explained in [`crate::voters`].
    fn may_change_list(&self, change: ListChange) -> bool {
        let since = self.voters().changed.max(self.acks.epoch_floor);
        let since = match change {
            ListChange::Add { .. } => since.max(Slot(1)),
            ListChange::Remove { .. } => since,
        };
        self.quorum_acknowledged(self.voters()) >= since
    }

    /// Handles an appended membership change, which invalidates read rounds counted under the old list.
    pub(crate) fn on_membership_change(&mut self, change: ListChange) {
        if let ListChange::Add { member, disk } = change {
            self.on_voter_added(member, disk);
        }
        self.restart_reads();
        self.change.schedule_check(self.now.monotonic);
    }

    /// Discards peer state that describes the new voter's previous disk.
    pub(crate) fn on_voter_added(&mut self, member: MemberId, disk: DiskId) {
        if member != self.me && self.peers.get(member).disk.is_some_and(|known| known != disk) {
            self.peers.expect_disk(member, disk, self.now.monotonic);
            self.pending.forget(member, &self.log.tip().sequenced);
        }
    }
}
