//! What operators and disks do to data.

use agora_proto::alarm;
use agora_runtime::Role;

use super::Target;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Mishap {
    /// A whole group starts on empty directories.
    EmptyStore,
    /// A whole group starts on old copies of its directories.
    OldStore,
    /// A wiped node starts before its peers, with a cluster file in which it is the group's only member.
    StaleFile,
    /// One node starts on an old copy of its directory.
    OldDirectory,
    /// Bits flip in the history of a running node.
    FlippedBits,
    /// A bit flips in a stopped node, which then can't load its data.
    CorruptStart,
    /// A node on an old copy or on corrupt data is killed several times during its repair.
    KilledRepair,
    /// Two members of three start on corrupt data.
    TwoOfThree,
    /// The group grows to five, and then one member starts on an old copy and another on corrupt data.
    TwoOfFive,
    /// A directory is deleted under its running node.
    DeletedDirectory,
    /// A member of another shop's ledger of three calls this shop's ledger of one.
    LeftoverCaller,
    /// One node starts on the result of `agora recover`, and its peers stay on their data.
    RecoveredAlone,
    /// One node of each database belongs to another shop, and then the other product nodes stop.
    MissedRestore,
    /// The ledger stops too, and the other customer nodes restart.
    MissedRestoreAlone,
}

use Mishap::*;

impl Mishap {
    pub(super) const ALARMING: [Mishap; 10] = [
        EmptyStore,
        TwoOfThree,
        OldStore,
        StaleFile,
        OldDirectory,
        FlippedBits,
        CorruptStart,
        KilledRepair,
        TwoOfFive,
        DeletedDirectory,
    ];

    pub fn name(self) -> &'static str {
        match self {
            EmptyStore => "empty-store",
            OldStore => "old-store",
            StaleFile => "stale-file",
            OldDirectory => "old-directory",
            FlippedBits => "flipped-bits",
            CorruptStart => "corrupt-start",
            KilledRepair => "killed-repair",
            TwoOfThree => "two-of-three",
            TwoOfFive => "two-of-five",
            DeletedDirectory => "deleted-directory",
            LeftoverCaller => "leftover-caller",
            RecoveredAlone => "recovered-alone",
            MissedRestore => "missed-restore",
            MissedRestoreAlone => "missed-restore-alone",
        }
    }

    pub(super) fn hits_whole_store(self) -> bool {
        matches!(self, EmptyStore | OldStore)
    }

    /// Whether its first victim starts on an old copy, beside peers that do not.
    pub(super) fn has_old_copy(self, pick: u32) -> bool {
        matches!(self, OldDirectory | TwoOfFive) || self == KilledRepair && pick.is_multiple_of(2)
    }

    /// The alarm that each victim must raise. `None` if the victims have no quorum, and so can't know.
    pub(super) fn alarm(self) -> Option<alarm::Kind> {
        match self {
            EmptyStore | OldStore | StaleFile => Some(alarm::Kind::Foreign),
            OldDirectory | FlippedBits | CorruptStart | KilledRepair | TwoOfThree | TwoOfFive => {
                Some(alarm::Kind::Damaged)
            }
            DeletedDirectory => Some(alarm::Kind::Deleted),
            LeftoverCaller | RecoveredAlone | MissedRestore | MissedRestoreAlone => None,
        }
    }

    pub(super) fn target(self, role: Role) -> Target {
        match (role, self) {
            (Role::Customer, EmptyStore | OldStore) => Target::CustomerGroup,
            (Role::Customer, _) => Target::CustomerNode,
            (Role::Product, EmptyStore | OldStore) => Target::ProductGroup,
            (Role::Product, _) => Target::ProductMinority,
            _ => Target::Financial,
        }
    }

    pub(super) fn victims(self, group: &[String], pick: u32) -> &[String] {
        match self {
            EmptyStore | OldStore => group,
            // A group grows from its first member, so that is the one that an old file lists alone.
            StaleFile => &group[..1],
            TwoOfThree => &group[pick as usize % 2..][..2],
            // One is a new member. The progress check knows only the three that stay, and would excuse two of those.
            TwoOfFive => &group[2..4],
            _ => std::slice::from_ref(&group[pick as usize % group.len()]),
        }
    }
}
