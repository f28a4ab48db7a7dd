//! The plan `mishaps`: what operators and disks do to data, and what `health` must say about it.
//!
//! Mishaps come one at a time, each on a healthy cluster, so that a bad verdict has only one possible cause. Each
//! leaves a good copy of all acknowledged data. So the checks of the history apply unchanged: they accept a refusal,
//! and no wrong answer.

mod files;
mod leftovers;
mod operator;
mod repairs;
mod run;
mod verdict;

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use agora_proto::alarm;
use agora_runtime::{ClusterConfig, Role};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{Fault, Step, Target};

/// The mishaps of a round that raise no alarm, with the group that must keep serving.
const HARMLESS: [(Mishap, Role); 4] = [
    (RecoveredAlone, Role::Product),
    (MissedRestore, Role::Customer),
    (MissedRestoreAlone, Role::Customer),
    (RecoveredAlone, Role::Customer),
];
/// The first round fits into the default length of a plan, although carrying it out takes longer.
const FIRST_ROUND_EVERY: Duration = Duration::from_millis(1_200);
const FIRST_ROUND_LASTS_MS: Range<u64> = 1_000..2_000;
/// Some later mishaps last longer than the progress check allows writes to stall.
const LASTS_MS: Range<u64> = 1_000..15_000;
/// About the time that it takes to cause a mishap and to repair it.
const PAUSE: Duration = Duration::from_secs(5);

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
    const ALARMING: [Mishap; 10] = [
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

    fn hits_whole_store(self) -> bool {
        matches!(self, EmptyStore | OldStore)
    }

    /// Whether its first victim starts on an old copy, beside peers that do not.
    fn has_old_copy(self, pick: u32) -> bool {
        matches!(self, OldDirectory | TwoOfFive) || self == KilledRepair && pick.is_multiple_of(2)
    }

    /// The alarm that each victim must raise. `None` if the victims have no quorum, and so can't know.
    fn alarm(self) -> Option<alarm::Kind> {
        match self {
            EmptyStore | OldStore | StaleFile => Some(alarm::Kind::Foreign),
            OldDirectory | FlippedBits | CorruptStart | KilledRepair | TwoOfThree | TwoOfFive => {
                Some(alarm::Kind::Damaged)
            }
            DeletedDirectory => Some(alarm::Kind::Deleted),
            LeftoverCaller | RecoveredAlone | MissedRestore | MissedRestoreAlone => None,
        }
    }

    fn target(self, role: Role) -> Target {
        match (role, self) {
            (Role::Customer, EmptyStore | OldStore) => Target::CustomerGroup,
            (Role::Customer, _) => Target::CustomerNode,
            (Role::Product, EmptyStore | OldStore) => Target::ProductGroup,
            (Role::Product, _) => Target::ProductMinority,
            _ => Target::Financial,
        }
    }

    fn victims(self, group: &[String], pick: u32) -> &[String] {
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

/// Adapts the standard cluster to this plan.
pub(crate) fn configure(config: &mut ClusterConfig) {
    // In a group of three, a single victim leaves the narrowest majority.
    for (role, count) in [(Role::Customer, 3), (Role::Product, 3), (Role::Buyer, 2), (Role::Seller, 2)] {
        config.endpoints_mut(role).truncate(count);
    }
    // The ledger gets its other two members after the first mishap.
    config.endpoints_mut(Role::Financial).truncate(1);
    // History reaches its files within seconds, and the scrub reads them as soon.
    config.history.cache_mebibytes = Some(0);
    config.history.scrub_interval_s = 5;
}

/// A round has each alarming mishap in each group. It begins with the two that show injected bugs, and its first 14 steps
/// have all kinds and all groups.
fn round(rng: &mut StdRng) -> Vec<(Mishap, Role)> {
    let (mut mishaps, mut roles) = (Mishap::ALARMING, Role::GROUPS);
    mishaps[2..].shuffle(rng);
    roles.shuffle(rng);
    let step =
        |index: usize| (mishaps[index % mishaps.len()], roles[(index + index / mishaps.len()) % roles.len()]);
    let mut round: Vec<_> = (0..mishaps.len() * roles.len()).map(step).collect();
    round.splice(mishaps.len()..mishaps.len(), HARMLESS);
    round
}

/// The first mishap happens only once, since it needs a ledger of one.
pub(super) fn steps(length: Duration, rng: &mut StdRng) -> Vec<Step> {
    let mut pending = VecDeque::from(round(rng));
    pending.push_front((LeftoverCaller, Role::Financial));
    let (mut at, mut steps, patient_steps) =
        (Duration::from_secs(2).min(length / 3), Vec::new(), pending.len());
    while let Some((mishap, role)) = pending.pop_front().filter(|_| at < length) {
        let (target, patient) = (mishap.target(role), steps.len() < patient_steps);
        let lasts =
            Duration::from_millis(rng.random_range(if patient { FIRST_ROUND_LASTS_MS } else { LASTS_MS }));
        steps.push(Step {
            at,
            fault: Fault::Wipe,
            target,
            pick: rng.random(),
            patient,
            lasts,
            gray: None,
            mishap: Some(mishap),
        });
        at += if patient { FIRST_ROUND_EVERY } else { lasts + PAUSE };
        if pending.is_empty() {
            pending.extend(round(rng));
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_minute_has_each_mishap_in_each_group_and_twenty_seconds_have_each_somewhere() {
        for seed in 0..40 {
            let certain = |seconds| {
                let steps = steps(Duration::from_secs(seconds), &mut StdRng::seed_from_u64(seed));
                let patient = steps.into_iter().filter(|step| step.patient);
                patient.map(|step| (step.mishap.unwrap(), step.target.role()))
            };
            assert_eq!(certain(60).collect::<HashSet<_>>().len(), 10 * 3 + HARMLESS.len() + 1);
            let (mishaps, roles): (HashSet<_>, HashSet<_>) = certain(20).unzip();
            assert_eq!((mishaps.len(), roles.len()), (14, 3));
        }
    }
}
