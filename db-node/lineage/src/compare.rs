//! Which copy of a store has the writes of which.

use std::cmp::Ordering;

use crate::lineage::{Era, Holds, Lineage, Point};

/// What one copy of a store holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Its whole log. The *tail*, after `applied`, may or may not be committed.
    pub log: Lineage,
    /// The last entry in its state.
    pub applied: Option<Point>,
    /// The era by which its log would be ranked in an election.
    pub era: Era,
    /// The fencing generation, which each recovery or restore raises.
    pub generation: u64,
    /// False if the copy may hold more than this says, as when it was noted some time before a crash.
    pub is_complete: bool,
}

/// What one copy can tell about another from its own record. Of the other's branches, it needs only those of the tail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// Whether it has every write of the other that may have been acknowledged.
    pub writes: Holds,
    /// Whether it has every entry that the other has applied.
    pub applied: Holds,
    /// Whether that is unknown because it has forgotten the other's branch, and not because the other has none yet.
    pub is_forgotten: bool,
    /// Whether the two have different entries with the same index and era.
    pub is_contradicted: bool,
    /// Whether the other's tail would win an election against entries that this copy has applied.
    pub is_outranked: bool,
}

/// The writes of one copy, relative to those of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// Each has all writes of the other.
    Same,
    /// The other has all its writes, and may have more.
    Behind,
    /// It has writes that the other lacks, and is not known to lack any.
    Ahead,
    /// Each has writes that the other lacks.
    Diverged,
    /// The records do not show whether the other has all its writes.
    Unknown,
}

/// How two logs relate in all their entries, including those that no user wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logs {
    /// One continues what the other has applied, so a protocol can bring them together.
    OneLine,
    /// They can never become equal. That takes a rollback, or two groups.
    Forked,
    /// The tail of one would win an election against entries that the other has applied.
    Disputed,
    /// One has not reached its first marker.
    Unrecorded,
    /// One is so far ahead that it has forgotten the other's branch.
    Forgotten,
}

/// One copy, relative to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// How its writes relate.
    pub relation: Relation,
    /// How the logs relate.
    pub logs: Logs,
    /// How its fencing generation relates.
    pub generation: Ordering,
    /// What the other found about its writes.
    pub(crate) is_held: Holds,
}

/// Compares `copy` with `other`.
pub fn compare(copy: &Position, other: &Position) -> Comparison {
    Comparison::new(copy, other, copy.examine(other), other.examine(copy))
}

impl Comparison {
    /// As [`compare`], for peers that have each examined the other's [summary](Position::summary).
    pub fn new(copy: &Position, other: &Position, by_copy: Finding, by_other: Finding) -> Comparison {
        let relation = match (by_other.writes, by_copy.writes) {
            (Holds::Yes, Holds::Yes) => Relation::Same,
            (Holds::Yes, _) => Relation::Behind,
            (Holds::No, Holds::No) => Relation::Diverged,
            (Holds::No, _) => Relation::Ahead,
            (Holds::Unknown, _) => Relation::Unknown,
        };
        let logs = match (by_other.applied, by_copy.applied) {
            _ if by_copy.is_contradicted || by_other.is_contradicted => Logs::Forked,
            (Holds::No, Holds::No) => Logs::Forked,
            _ if by_copy.is_outranked || by_other.is_outranked => Logs::Disputed,
            (Holds::Yes, _) | (_, Holds::Yes) => Logs::OneLine,
            // A member may reach its first marker between its hello and the reply, so only the findings can tell.
            _ if by_copy.is_forgotten || by_other.is_forgotten => Logs::Forgotten,
            _ => Logs::Unrecorded,
        };
        let generation = copy.generation.cmp(&other.generation);
        Comparison { relation, logs, generation, is_held: by_other.writes }
    }
}

impl Position {
    /// Further branches of a long tail are left out of a summary.
    pub const SUMMARY_BRANCHES: usize = 16;

    /// A state without a tail, such as a snapshot.
    pub fn of_state(log: Lineage) -> Position {
        let applied = log.head();
        let era = applied.map(|head| head.era).unwrap_or_default();
        Position { log, applied, era, generation: 0, is_complete: true }
    }

    /// A copy of which nothing can be read.
    pub fn unknown() -> Position {
        Position { is_complete: false, ..Position::of_state(Lineage::unrecorded(true)) }
    }

    /// The index of the last entry in its log.
    pub fn last_index(&self) -> u64 {
        self.log.head().map_or(0, |head| head.index)
    }

    /// False until it has applied its first marker.
    pub fn is_recorded(&self) -> bool {
        self.applied.is_none_or(Point::is_recorded)
    }

    fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |applied| applied.index)
    }

    /// As much as a peer needs to [examine](Position::examine) it.
    pub fn summary(&self) -> Position {
        Position { log: self.log.excerpt(self.applied_index(), Position::SUMMARY_BRANCHES), ..*self }
    }

    /// One half of a comparison.
    pub fn examine(&self, other: &Position) -> Finding {
        let applied = other.applied.map_or(Holds::Yes, |applied| self.log.holds(applied));
        let tail = if self.log.contradicts_log(&other.log) {
            Tail::Spliced
        } else {
            match applied {
                Holds::Yes => self.judge_tail_of(other),
                Holds::No => Tail::Open,
                Holds::Unknown => Tail::Unplaced,
            }
        };
        let writes = match (other.log.last_write(), tail) {
            (None, _) => Holds::Yes,
            // These two cases hold even if the branch of that write is forgotten.
            (Some(write), _) if write.is_recorded() && self.log.last_write() == Some(write) => Holds::Yes,
            (Some(write), _) if applied == Holds::Yes && write.index <= other.applied_index() => Holds::Yes,
            (Some(_), Tail::Overruled) => Holds::Yes,
            (Some(write), Tail::Outranking | Tail::Unplaced) if self.log.holds(write) == Holds::No => {
                if write.index > other.applied_index() { Holds::Unknown } else { Holds::No }
            }
            (Some(write), _) => self.log.holds(write),
        };
        let writes = match writes {
            Holds::Yes if !other.is_complete => Holds::Unknown,
            Holds::No if !self.is_complete => Holds::Unknown,
            writes => writes,
        };
        Finding {
            writes,
            applied,
            is_forgotten: applied == Holds::Unknown && other.is_recorded(),
            is_contradicted: tail == Tail::Spliced,
            is_outranked: tail == Tail::Outranking,
        }
    }

    /// This log must hold all that the other has applied.
    fn judge_tail_of(&self, other: &Position) -> Tail {
        let index = self.applied_index().min(other.last_index());
        let eras = self.log.era_at(index).zip(other.log.era_at(index));
        let has_applied_another = eras.is_some_and(|(own, theirs)| own != theirs);
        match self.era.cmp(&other.era) {
            // A recovered group counts its eras anew.
            _ if self.generation != other.generation => Tail::Open,
            Ordering::Greater => Tail::Overruled,
            Ordering::Equal if has_applied_another => Tail::Overruled,
            // A later era begins with all that was committed before it, so its log can't end earlier either.
            Ordering::Less if has_applied_another || index < self.applied_index() => Tail::Outranking,
            Ordering::Equal | Ordering::Less => Tail::Open,
        }
    }
}

/// What one log says about the entries of another's tail that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tail {
    /// They may be committed.
    Open,
    /// The record does not show what they follow, so nobody can tell whether they were overruled.
    Unplaced,
    /// A later era has gone on without them. Unless a quorum was rolled back, they were never committed.
    Overruled,
    /// This log has other entries with the same index and era, which only a rollback can cause.
    Spliced,
    /// The other log would win an election, but lacks entries that this one has applied. A rollback can cause that, and so
    /// can a catch-up that has not reached its leader's era yet.
    Outranking,
}
