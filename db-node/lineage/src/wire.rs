//! The protobuf form of a lineage and of a position. Decoding checks what the comparison relies on.

use std::sync::Arc;

use agora_proto::{lineage as pb, repair};

use crate::compare::{Finding, Position};
use crate::lineage::{BRANCHES_MAX, Branch, DIGESTS_MAX, Era, Holds, Lineage, Point, UNRECORDED};

/// Why a lineage can't be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadLineage {
    /// It exceeds [`BRANCHES_MAX`].
    #[error("a lineage has more than {BRANCHES_MAX} branches")]
    TooLong,
    /// Its branches overlap, or leave entries out.
    #[error("the branches of a lineage are not consecutive")]
    NotConsecutive,
    /// A branch's digests do not fit its length.
    #[error("a branch has the wrong number of digests")]
    Digests,
}

impl From<Point> for pb::Point {
    fn from(Point { index, era, branch, digest }: Point) -> pb::Point {
        pb::Point { index, era: era.number, leader: era.leader, branch, digest }
    }
}

impl From<pb::Point> for Point {
    fn from(pb::Point { index, era, leader, branch, digest }: pb::Point) -> Point {
        Point { index, era: Era { number: era, leader }, branch, digest }
    }
}

impl From<&Branch> for pb::Branch {
    fn from(branch: &Branch) -> pb::Branch {
        let Branch { id, era, first, last, ref digests } = *branch;
        pb::Branch { id, era: era.number, leader: era.leader, first, last, digests: digests.clone().into() }
    }
}

impl TryFrom<pb::Branch> for Branch {
    type Error = BadLineage;

    fn try_from(
        pb::Branch { id, era, leader, first, last, digests }: pb::Branch,
    ) -> Result<Branch, BadLineage> {
        let span = last.checked_sub(first).filter(|_| last < u64::MAX).ok_or(BadLineage::NotConsecutive)?;
        let expected = if id == UNRECORDED { 0 } else { (span + 1).min(DIGESTS_MAX as u64) };
        if digests.len() as u64 != expected {
            return Err(BadLineage::Digests);
        }
        Ok(Branch { id, era: Era { number: era, leader }, first, last, digests: digests.into() })
    }
}

impl From<&Lineage> for pb::Lineage {
    fn from(lineage: &Lineage) -> pb::Lineage {
        let branches = lineage.branches().map(Into::into).collect();
        pb::Lineage { branches, last_write: lineage.last_write.map(Into::into) }
    }
}

impl TryFrom<pb::Lineage> for Lineage {
    type Error = BadLineage;

    fn try_from(pb::Lineage { branches, last_write }: pb::Lineage) -> Result<Lineage, BadLineage> {
        if branches.len() > BRANCHES_MAX {
            return Err(BadLineage::TooLong);
        }
        let mut branches = branches.into_iter().map(Branch::try_from).collect::<Result<Vec<_>, _>>()?;
        if !branches.is_sorted_by(|one, next| one.last + 1 == next.first) {
            return Err(BadLineage::NotConsecutive);
        }
        let open = branches.pop();
        Ok(Lineage { closed: Arc::new(branches), open, last_write: last_write.map(Into::into) })
    }
}

/// Leaves out whose copy it is.
impl From<&Position> for repair::Position {
    fn from(position: &Position) -> repair::Position {
        repair::Position {
            generation: position.generation,
            log: Some((&position.log).into()),
            applied: position.applied.map(Into::into),
            rank: Some(pb::Era { number: position.era.number, leader: position.era.leader }),
            is_complete: position.is_complete,
            ..repair::Position::default()
        }
    }
}

/// A message without a usable lineage says nothing about the copy's writes.
impl From<&repair::Position> for Position {
    fn from(message: &repair::Position) -> Position {
        let generation = message.generation;
        let Some(log) = message.log.clone().and_then(|log| log.try_into().ok()) else {
            return Position { generation, ..Position::unknown() };
        };
        let pb::Era { number, leader } = message.rank.unwrap_or_default();
        let applied = message.applied.map(Into::into);
        Position { log, applied, era: Era { number, leader }, generation, is_complete: message.is_complete }
    }
}

impl From<Finding> for pb::Finding {
    fn from(
        Finding { writes, applied, is_forgotten, is_contradicted, is_outranked }: Finding,
    ) -> pb::Finding {
        let known = |holds| match holds {
            Holds::Yes => Some(true),
            Holds::No => Some(false),
            Holds::Unknown => None,
        };
        pb::Finding {
            has_writes: known(writes),
            has_applied: known(applied),
            is_forgotten,
            is_contradicted,
            is_outranked,
        }
    }
}

impl From<pb::Finding> for Finding {
    fn from(
        pb::Finding { has_writes, has_applied, is_forgotten, is_contradicted, is_outranked }: pb::Finding,
    ) -> Finding {
        let holds = |known| match known {
            Some(true) => Holds::Yes,
            Some(false) => Holds::No,
            None => Holds::Unknown,
        };
        Finding {
            writes: holds(has_writes),
            applied: holds(has_applied),
            is_forgotten,
            is_contradicted,
            is_outranked,
        }
    }
}
