//! The steps of the plans that are no random choice among faults and targets: `gray`, `power` and `membership`.

use std::ops::Range;
use std::time::Duration;

use agora_workload::network::Gray;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{Fault, Step, Target};

/// Longer than the progress check allows writes to stall.
const GRAY_LASTS: Duration = Duration::from_secs(13);
const GRAY_PAUSE_MS: Range<u64> = 1_000..2_000;
/// Time to recover and to acknowledge writes that the next cut can lose.
const POWER_PAUSE_MS: Range<u64> = 3_000..7_000;
const MEMBERSHIP_PAUSE_MS: Range<u64> = 400..1_600;
const MEMBERSHIP_LASTS_MS: Range<u64> = 300..3_000;

/// Each database, and the frontends, go through all faults side by side, beginning with a black hole.
pub(super) fn gray_steps(length: Duration, rng: &mut StdRng) -> Vec<Step> {
    use Target::{
        BuyerFrontend, CustomerNode, CustomerSequencer, ProductFollower, ProductLeader, SellerFrontend,
    };
    let lanes: [&[Target]; 3] = [
        &[ProductLeader, ProductLeader, ProductFollower],
        &[CustomerSequencer, CustomerNode],
        &[SellerFrontend, BuyerFrontend],
    ];
    let mut steps = Vec::new();
    for targets in lanes {
        let mut deck = Gray::ALL.to_vec();
        deck.shuffle(rng);
        deck.sort_by_key(|gray| *gray == Gray::BlackHole);
        let mut at = Duration::from_millis(rng.random_range(GRAY_PAUSE_MS)).min(length / 3);
        for &target in targets.iter().cycle() {
            if deck.is_empty() {
                deck.extend(Gray::ALL);
                deck.shuffle(rng);
            }
            let Some(gray) = deck.pop() else { break };
            let (fault, pick) = (nearest(gray), rng.random());
            steps.push(Step {
                at,
                fault,
                target,
                pick,
                patient: true,
                lasts: GRAY_LASTS,
                gray: Some(gray),
                mishap: None,
            });
            at += GRAY_LASTS + Duration::from_millis(rng.random_range(GRAY_PAUSE_MS));
            if at + GRAY_LASTS > length {
                break;
            }
        }
    }
    steps.sort_by_key(|step| step.at);
    steps
}

fn nearest(gray: Gray) -> Fault {
    match gray {
        Gray::OneWayIn => Fault::Deafen,
        Gray::OneWayOut => Fault::Mute,
        Gray::PartialPartition => Fault::CutLink,
        Gray::StarvedCpu => Fault::Slow,
        _ => Fault::BadLinks,
    }
}

/// The faults that race with the changes.
pub(super) fn membership_steps(length: Duration, rng: &mut StdRng) -> Vec<Step> {
    use Target::{CustomerNode, CustomerSequencer, Financial, ProductFollower, ProductLeader};
    let targets = [CustomerSequencer, ProductLeader, Financial, CustomerNode, ProductFollower];
    let (mut at, mut steps) = (Duration::ZERO, Vec::new());
    for target in targets.into_iter().cycle() {
        let fault = [Fault::Kill, Fault::Kill, Fault::Terminate, Fault::Pause][rng.random_range(0..4)];
        let lasts = Duration::from_millis(rng.random_range(MEMBERSHIP_LASTS_MS));
        steps.push(Step {
            at,
            fault,
            target,
            pick: rng.random(),
            patient: false,
            lasts,
            gray: None,
            mishap: None,
        });
        at += Duration::from_millis(rng.random_range(MEMBERSHIP_PAUSE_MS));
        if at >= length {
            break;
        }
    }
    steps
}

/// Every other cut hits the whole cluster.
pub(super) fn power_steps(length: Duration, rng: &mut StdRng) -> Vec<Step> {
    let mut parts = [
        (Fault::KillAll, Target::ProductGroup),
        (Fault::KillAll, Target::CustomerGroup),
        (Fault::Kill, Target::Financial),
        (Fault::Kill, Target::ProductLeader),
        (Fault::Kill, Target::CustomerMinority),
    ];
    parts.shuffle(rng);
    let cuts = parts.into_iter().cycle().flat_map(|part| [(Fault::KillEverything, Target::Everything), part]);
    let mut at = Duration::from_millis(rng.random_range(POWER_PAUSE_MS)).min(length / 3);
    let steps = cuts.map(|(fault, target)| {
        let step = Step {
            at,
            fault,
            target,
            pick: rng.random(),
            patient: true,
            lasts: Duration::ZERO,
            gray: None,
            mishap: None,
        };
        at += Duration::from_millis(rng.random_range(POWER_PAUSE_MS));
        step
    });
    steps.take_while(|step| step.at < length).collect()
}

#[cfg(test)]
mod tests {
    use agora_runtime::Role;

    use super::*;
    use crate::faults::{CustomerNodes, Kind, Plan, Reach};

    fn draw(name: Kind, seed: u64, seconds: u64) -> Plan {
        Plan::draw(name, seed, Duration::from_secs(seconds), CustomerNodes::Spared, Reach::Everything)
    }

    #[test]
    fn three_minutes_of_gray_give_each_database_every_fault_one_at_a_time() {
        for (seed, role) in (0..40).zip([Role::Customer, Role::Product].into_iter().cycle()) {
            let plan = draw(Kind::Gray, seed, 180);
            let own = plan
                .steps
                .into_iter()
                .map(|step| (step, step.gray.unwrap()))
                .filter(|(step, _)| step.target.role() == Some(role));
            let (steps, faults): (Vec<_>, Vec<_>) = own.unzip();
            assert_eq!(faults[0], Gray::BlackHole);
            assert!(Gray::ALL.iter().all(|fault| faults.contains(fault)), "{faults:?}");
            assert!(steps.is_sorted_by(|one, next| one.at + one.lasts < next.at));
            assert!(steps.iter().all(|step| step.lasts > crate::liveness::STALL_MAX));
        }
    }

    #[test]
    fn the_seed_decides_and_the_shortest_plan_has_a_fault() {
        for name in [Kind::Gray, Kind::Power, Kind::Mishaps] {
            assert_eq!(draw(name, 7, 60), draw(name, 7, 60));
            assert_ne!(draw(name, 7, 60).steps, draw(name, 8, 60).steps);
            assert!(!draw(name, 7, 1).steps.is_empty());
        }
    }
}
