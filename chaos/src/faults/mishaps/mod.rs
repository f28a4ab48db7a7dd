//! The plan `mishaps`: what operators and disks do to data, and what `health` must say about it.
//!
//! Mishaps come one at a time, each on a healthy cluster, so that a bad verdict has only one possible cause. Each
//! leaves a good copy of all acknowledged data. So the checks of the history apply unchanged: they accept a refusal,
//! and no wrong answer.

mod files;
mod operator;
mod verdict;

use std::ops::Range;
use std::time::Duration;

use agora_process::Role;
use agora_process::internal::ClusterConfig;
use agora_proto::alarm;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{Fault, Step, Target};

/// A round has each mishap in each group.
const ROUND: usize = Mishap::ALL.len() * Role::GROUPS.len();
/// The first round fits into the default length of a plan, although carrying it out takes longer.
const FIRST_ROUND_EVERY: Duration = Duration::from_secs(3);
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
    /// A directory is deleted under its running node.
    DeletedDirectory,
}

use Mishap::{DeletedDirectory, EmptyStore, FlippedBits, OldDirectory, OldStore, StaleFile};

impl Mishap {
    const ALL: [Mishap; 6] = [EmptyStore, OldStore, StaleFile, OldDirectory, FlippedBits, DeletedDirectory];

    pub fn name(self) -> &'static str {
        match self {
            EmptyStore => "empty-store",
            OldStore => "old-store",
            StaleFile => "stale-file",
            OldDirectory => "old-directory",
            FlippedBits => "flipped-bits",
            DeletedDirectory => "deleted-directory",
        }
    }

    fn hits_whole_store(self) -> bool {
        matches!(self, EmptyStore | OldStore)
    }

    /// Whether it hits running nodes, which need some time to notice it.
    fn is_latent(self) -> bool {
        matches!(self, FlippedBits | DeletedDirectory)
    }

    /// The alarm that each victim must raise.
    fn alarm(self) -> alarm::Kind {
        match self {
            EmptyStore | OldStore | StaleFile => alarm::Kind::Foreign,
            OldDirectory | FlippedBits => alarm::Kind::Damaged,
            DeletedDirectory => alarm::Kind::Deleted,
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
    // History reaches its files within seconds, and the scrub reads them as soon.
    config.history.cache_mebibytes = Some(0);
    config.history.scrub_interval_s = 5;
}

/// Each round begins with an emptied store, and has all kinds and all groups among its first six steps.
pub(super) fn steps(length: Duration, rng: &mut StdRng) -> Vec<(Step, Mishap)> {
    let (mut mishaps, mut roles) = (Mishap::ALL, Role::GROUPS);
    let (mut at, mut steps) = (Duration::from_secs(2).min(length / 3), Vec::new());
    while at < length {
        let index = steps.len();
        if index.is_multiple_of(ROUND) {
            mishaps[1..].shuffle(rng);
            roles.shuffle(rng);
        }
        let mishap = mishaps[index % mishaps.len()];
        let target = mishap.target(roles[(index + index / mishaps.len()) % roles.len()]);
        let patient = index < ROUND;
        let lasts =
            Duration::from_millis(rng.random_range(if patient { FIRST_ROUND_LASTS_MS } else { LASTS_MS }));
        steps.push((Step { at, fault: Fault::Wipe, target, pick: rng.random(), patient, lasts }, mishap));
        at += if patient { FIRST_ROUND_EVERY } else { lasts + PAUSE };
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
                let patient = steps.into_iter().filter(|(step, _)| step.patient);
                patient.map(|(step, mishap)| (mishap, step.target.role()))
            };
            assert_eq!(certain(60).collect::<HashSet<_>>().len(), ROUND);
            let (mishaps, roles): (HashSet<_>, HashSet<_>) = certain(20).unzip();
            assert_eq!((mishaps.len(), roles.len()), (6, 3));
        }
    }
}
