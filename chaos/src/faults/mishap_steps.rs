//! The steps of the plan `mishaps`.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use agora_runtime::Role;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::mishap::Mishap::{self, *};
use super::{Fault, Step};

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
/// About what a mishap takes on a laptop, with its repair and the checks before and after.
pub(super) const TAKES: Duration = Duration::from_secs(21);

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
        at += if patient { FIRST_ROUND_EVERY } else { lasts + TAKES };
        if pending.is_empty() {
            at = at.max(steps.iter().map(|_| TAKES).sum());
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
