//! The member list, which maps each member id to its state and its voting disk. It is replicated in the log.
//!
//! A member that lost its disk has forgotten its promises and acknowledgements, so its new disk is a learner
//! until the list names it. A change takes effect at its own slot as soon as it is stored, committed or not.
//!
//! A quorum is a majority of the *active member ids*, vacant or not. Each change adds or removes at most one
//! voter and one active id, so the quorums of consecutive lists intersect. Lists further apart never decide the
//! same slot, because a change is assigned only:
//! - after the previous change is committed in the owner's epoch; and
//! - if it creates new quorums, after a quorum has persisted that epoch. Otherwise two epochs unaware of each
//!   other could change one list in different ways.
//!
//! A commit uses the list at the acknowledged slot. Promises use the list at the end of the epoch's initial
//! log. A read uses the reader's list, and restarts when that changes. `docs/broadcast.md` has the proof.

use crate::ids::{DiskId, MemberId, MemberSet, Slot};
use crate::rules::{ResizeRule, RuleSet};

/// Flags in [`Seat::generation`]. A group that never changed its size sets neither, so older releases can read
/// its list.
const ABSENT: u32 = 1 << 31;
const JOINING: u32 = 1 << 30;
const GENERATION: u32 = JOINING - 1;

/// Marks a [`ListChange`] as a [`Resize`]. No data directory has this id.
const NO_DISK: DiskId = DiskId(0);

/// The voter list: the disks that count in quorums.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MemberList {
    /// The group id, which is the disk id of the bootstrap initiator; 0 before bootstrap.
    pub group: DiskId,
    /// The voters, indexed by member id. It includes the ids that are not [active](MemberList::state).
    pub seats: Vec<Seat>,
    /// The slot of the last change; 0 if unchanged since bootstrap.
    pub changed: Slot,
}

/// The voter for one member id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Seat {
    /// The voting disk; `None` between a removal and the next addition.
    pub disk: Option<DiskId>,
    /// The number of additions for this member id. Keeps the incarnations of its disks distinct. The two highest
    /// bits hold the [state](MemberList::state) of an id that is not active.
    pub generation: u32,
}

/// The part that a member id has in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MemberState {
    /// It was never added, or was retired.
    Absent,
    /// It is a learner that does not count in the group's size yet.
    Joining,
    /// It counts in the group's size, even while it has no voting disk.
    Active,
}

/// A membership change, carried by a slot. With disk 0, it encodes a [`Resize`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ListChange {
    /// Removes a voter, leaving its member id vacant.
    Remove {
        /// The member id.
        member: MemberId,
        /// Its current voting disk.
        disk: DiskId,
    },
    /// Promotes a learner to voter for a vacant or joining member id.
    Add {
        /// The member id.
        member: MemberId,
        /// Its new voting disk.
        disk: DiskId,
    },
}

/// A change to the set of member ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Resize {
    /// Makes an absent id a joining one. The group promotes it once it has caught up.
    Enroll(MemberId),
    /// Makes a joining or active id absent.
    Retire(MemberId),
}

impl From<Resize> for ListChange {
    fn from(resize: Resize) -> ListChange {
        match resize {
            Resize::Enroll(member) => ListChange::Add { member, disk: NO_DISK },
            Resize::Retire(member) => ListChange::Remove { member, disk: NO_DISK },
        }
    }
}

impl ListChange {
    /// The resize that this change encodes, if any.
    #[must_use]
    pub fn resize(self) -> Option<Resize> {
        match self {
            ListChange::Add { member, disk: NO_DISK } => Some(Resize::Enroll(member)),
            ListChange::Remove { member, disk: NO_DISK } => Some(Resize::Retire(member)),
            ListChange::Add { .. } | ListChange::Remove { .. } => None,
        }
    }

    pub(crate) fn member(self) -> MemberId {
        let (ListChange::Remove { member, .. } | ListChange::Add { member, .. }) = self;
        member
    }
}

impl Seat {
    const UNUSED: Seat = Seat { disk: None, generation: ABSENT };

    fn state(self) -> MemberState {
        match self.generation & !GENERATION {
            0 => MemberState::Active,
            JOINING => MemberState::Joining,
            _ => MemberState::Absent,
        }
    }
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
        MemberList::of_voters(group, (0..).map(MemberId).zip(disks.iter().copied()))
    }

    /// The initial list of a group whose member ids may have gaps.
    #[must_use]
    pub fn of_voters(group: DiskId, voters: impl IntoIterator<Item = (MemberId, DiskId)>) -> Self {
        let mut list = MemberList { group, ..MemberList::none() };
        for (member, disk) in voters {
            *list.seat_mut(member) = Seat { disk: Some(disk), generation: 0 };
        }
        list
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

    /// The state of a member id.
    #[must_use]
    pub fn state(&self, member: MemberId) -> MemberState {
        self.seats.get(usize::from(member.0)).map_or(MemberState::Absent, |seat| seat.state())
    }

    /// The ids that are in this state, ascending. Of the absent ones, only those below the highest id ever used.
    pub fn ids_in(&self, state: MemberState) -> impl Iterator<Item = MemberId> {
        let ids = (0..).map(MemberId).zip(&self.seats);
        ids.filter(move |(_, seat)| seat.state() == state).map(|(member, _)| member)
    }

    /// The active and joining ids.
    pub(crate) fn ids(&self) -> MemberSet {
        self.ids_in(MemberState::Active).chain(self.ids_in(MemberState::Joining)).collect()
    }

    pub(crate) fn has(&self, member: MemberId) -> bool {
        self.state(member) != MemberState::Absent
    }

    /// The group's size: the number of active ids.
    pub(crate) fn size(&self) -> usize {
        self.ids_in(MemberState::Active).count()
    }

    /// The quorum size.
    pub(crate) fn majority(&self) -> usize {
        self.size() / 2 + 1
    }

    /// Whether this can be a group's list, if ids are below `id_limit`.
    pub(crate) fn is_valid(&self, id_limit: u16) -> bool {
        let is_valid = |seat: &Seat| seat.disk.is_none() || seat.state() == MemberState::Active;
        self.seats.len() <= usize::from(id_limit) && self.size() > 0 && self.seats.iter().all(is_valid)
    }

    fn seat_mut(&mut self, member: MemberId) -> &mut Seat {
        let index = usize::from(member.0);
        self.seats.resize(self.seats.len().max(index + 1), Seat::UNUSED);
        &mut self.seats[index]
    }

    /// The list after applying `change` at `slot`, if the change is valid and ids are below `id_limit`.
    pub(crate) fn after(
        &self,
        change: ListChange,
        slot: Slot,
        id_limit: u16,
        rules: RuleSet,
    ) -> Option<MemberList> {
        let member = Some(change.member()).filter(|member| member.0 < id_limit && !self.is_none())?;
        let mut next = MemberList { changed: slot, ..self.clone() };
        let seat = next.seat_mut(member);
        let (generation, is_absent) = (seat.generation & GENERATION, seat.state() == MemberState::Absent);
        *seat = match (change.resize(), change) {
            (Some(Resize::Enroll(_)), _) if is_absent => {
                Seat { disk: None, generation: generation | JOINING }
            }
            (Some(Resize::Retire(_)), _) if !is_absent => {
                let kept =
                    if rules.enforces(ResizeRule::GenerationOutlivesRetirement) { generation } else { 0 };
                Seat { disk: None, generation: kept | ABSENT }
            }
            (None, ListChange::Remove { disk, .. }) if seat.disk == Some(disk) => {
                Seat { disk: None, generation }
            }
            (None, ListChange::Add { disk, .. }) if seat.disk.is_none() && !is_absent => {
                Seat { disk: Some(disk), generation: (generation + 1).min(GENERATION) }
            }
            _ => return None,
        };
        (next.size() > 0).then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID_LIMIT: u16 = 8;

    fn after(list: &MemberList, change: impl Into<ListChange>) -> Option<MemberList> {
        list.after(change.into(), list.changed.next(), ID_LIMIT, RuleSet::default())
    }

    fn three() -> MemberList {
        MemberList::founded(DiskId(1), &[1, 2, 3].map(DiskId))
    }

    #[test]
    fn a_new_id_counts_from_its_promotion_until_its_retirement() {
        let (member, disk) = (MemberId(5), DiskId(9));
        let enrolled = after(&three(), Resize::Enroll(member)).unwrap();
        assert_eq!((enrolled.state(member), enrolled.majority()), (MemberState::Joining, 2));
        assert_eq!(enrolled.ids().iter().map(|id| id.0).collect::<Vec<_>>(), [0, 1, 2, 5]);
        let promoted = after(&enrolled, ListChange::Add { member, disk }).unwrap();
        assert_eq!((promoted.state(member), promoted.majority()), (MemberState::Active, 3));
        let vacant = after(&promoted, ListChange::Remove { member, disk }).unwrap();
        assert_eq!((vacant.filled(), vacant.majority()), (3, 3));
        for list in [enrolled, promoted, vacant] {
            let retired = after(&list, Resize::Retire(member)).unwrap();
            assert_eq!((retired.ids(), retired.majority()), (three().ids(), 2));
            assert!(list.is_valid(ID_LIMIT) && retired.is_valid(ID_LIMIT));
        }
    }

    #[test]
    fn invalid_changes_are_rejected() {
        let (member, stranger) = (MemberId(1), MemberId(3));
        for resize in [Resize::Enroll(member), Resize::Retire(stranger), Resize::Enroll(MemberId(ID_LIMIT))] {
            assert_eq!(after(&three(), resize), None, "{resize:?}");
        }
        assert_eq!(after(&three(), ListChange::Add { member: stranger, disk: DiskId(9) }), None);
        let alone = MemberList::of_voters(DiskId(1), [(member, DiskId(1))]);
        assert_eq!(after(&alone, Resize::Retire(member)), None);
        assert_eq!(after(&MemberList::none(), Resize::Enroll(member)), None);
    }
}
