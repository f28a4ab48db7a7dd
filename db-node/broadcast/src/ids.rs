//! Identifiers.

use std::fmt;

/// A member of the group. The id never changes, and a resized group's ids may have gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u16);

/// A counter that a member durably increments at each start, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u64);

/// The random id of a data directory. A member that loses its data returns with a new one.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskId(pub u128);

/// A position in the global log, from 1. Slot 0 precedes the first entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u64);

/// A ballot, ordered by counter and then by coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch {
    /// Higher than any counter that the coordinator had seen; 1 at bootstrap.
    pub counter: u64,
    /// The member that started the epoch.
    pub coordinator: MemberId,
}

/// Identifies a request across the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The member that proposed it.
    pub sender: MemberId,
    /// The sender's incarnation at the time.
    pub incarnation: Incarnation,
    /// Counts the requests of this incarnation, from 1.
    pub local_seq: u64,
}

/// A sequencer: one incarnation of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RosterEntry {
    /// The member.
    pub member: MemberId,
    /// The only incarnation that may assign slots. A later one may have forgotten an assignment.
    pub incarnation: Incarnation,
}

/// The member's bit in a bitmask of members.
pub(crate) fn bit(member: MemberId) -> u64 {
    1 << member.0
}

/// A set of member ids, all below [`Config::MOST_MEMBERS`](crate::Config::MOST_MEMBERS).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct MemberSet(u64);

impl MemberSet {
    pub(crate) fn contains(self, member: MemberId) -> bool {
        self.0 & bit(member) != 0
    }

    pub(crate) fn with(self, member: MemberId) -> MemberSet {
        MemberSet(self.0 | bit(member))
    }

    pub(crate) fn without(self, member: MemberId) -> MemberSet {
        MemberSet(self.0 & !bit(member))
    }

    pub(crate) fn union(self, other: MemberSet) -> MemberSet {
        MemberSet(self.0 | other.0)
    }

    pub(crate) fn minus(self, other: MemberSet) -> MemberSet {
        MemberSet(self.0 & !other.0)
    }

    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// In ascending order.
    pub(crate) fn iter(self) -> impl Iterator<Item = MemberId> + Clone + use<> {
        let mut left = self.0;
        std::iter::from_fn(move || {
            let lowest = u16::try_from(left.trailing_zeros()).ok().filter(|_| left != 0)?;
            left &= left - 1;
            Some(MemberId(lowest))
        })
    }
}

impl FromIterator<MemberId> for MemberSet {
    fn from_iter<I: IntoIterator<Item = MemberId>>(members: I) -> Self {
        members.into_iter().fold(MemberSet::default(), MemberSet::with)
    }
}

impl Epoch {
    /// A group's first epoch.
    pub const BOOTSTRAP: Epoch = Epoch { counter: 1, coordinator: MemberId(0) };
}

impl Incarnation {
    /// The generation occupies the high bits.
    const GENERATION_SHIFT: u32 = 40;

    /// The first incarnation of a [generation](crate::Seat::generation), above those of earlier ones.
    #[must_use]
    pub fn of_generation(generation: u32) -> Incarnation {
        // Saturates after two million disk replacements.
        Incarnation(u64::from(generation.min(1 << 21)) << Self::GENERATION_SHIFT | 1)
    }

    /// The [generation](crate::Seat::generation) of this incarnation; 0 for initial voters and new learners.
    #[must_use]
    pub fn generation(self) -> u32 {
        u32::try_from(self.0 >> Self::GENERATION_SHIFT).unwrap_or(u32::MAX)
    }
}

impl Slot {
    /// The slot after this one.
    #[must_use]
    pub fn next(self) -> Slot {
        Slot(self.0 + 1)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.0)
    }
}

impl fmt::Display for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Debug for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "disk {self}")
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.counter, self.coordinator)
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}#{}", self.sender, self.incarnation.0, self.local_seq)
    }
}
