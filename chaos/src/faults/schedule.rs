//! All plans of the command line. [`Kind`] and [`Fault`] are public and exhaustive, so each further plan refines the
//! nearest [`Kind`], and a gray fault or a mishap refines the nearest [`Fault`].

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;

use agora_process::Links;
use agora_workload::network::Gray;
use clap::ValueEnum;
use clap::builder::PossibleValue;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

use super::mishaps::{self, Mishap};
use super::{CustomerNodes, Fault, Kind, Plan, Reach, Step, Target};

/// Longer than the progress check allows writes to stall.
const GRAY_LASTS: Duration = Duration::from_secs(13);
const GRAY_PAUSE_MS: Range<u64> = 1_000..2_000;
/// Time to recover and to acknowledge writes that the next cut can lose.
const POWER_PAUSE_MS: Range<u64> = 3_000..7_000;
const MEMBERSHIP_PAUSE_MS: Range<u64> = 400..1_600;
const MEMBERSHIP_LASTS_MS: Range<u64> = 300..3_000;

/// A value of `--plan`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlanName {
    Basic(Kind),
    Gray,
    Power,
    Membership,
    Mishaps,
}

impl ValueEnum for PlanName {
    fn value_variants<'a>() -> &'a [Self] {
        static ALL: LazyLock<Vec<PlanName>> = LazyLock::new(|| {
            let basic = Kind::value_variants().iter().copied().map(PlanName::Basic);
            basic.chain([PlanName::Gray, PlanName::Power, PlanName::Membership, PlanName::Mishaps]).collect()
        });
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            PlanName::Basic(kind) => kind.to_possible_value(),
            PlanName::Gray => Some(PossibleValue::new("gray").help(
                "Degrade processes that still look alive: black holes for large sends, stalled connections, \
                 one-way and partial partitions, starved CPU",
            )),
            PlanName::Power => Some(PossibleValue::new("power").help(
                "Cut the power of nodes, groups and the whole cluster, losing unsynced data; needs root and \
                 loop devices",
            )),
            PlanName::Membership => Some(PossibleValue::new("membership").help(
                "Add and remove members of all three groups, while other members are killed, stopped and paused",
            )),
            PlanName::Mishaps => Some(PossibleValue::new("mishaps").help(
                "Empty a whole store, start a node with a stale file, put back old directories, flip bits and \
                 delete directories; nodes must repair themselves, or `health` must notice",
            )),
        }
    }
}

impl fmt::Display for PlanName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

/// A plan with its refinements.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Schedule {
    pub name: PlanName,
    pub plan: Plan,
    /// One for each step of the plan `gray`; otherwise empty.
    pub gray: Vec<Gray>,
    /// The same for the plan `mishaps`.
    pub mishaps: Vec<Mishap>,
}

impl Schedule {
    pub fn draw(name: PlanName, seed: u64, length: Duration, customer: CustomerNodes, reach: Reach) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (links, impossible) = (Links::default(), BTreeSet::new());
        let plan = |kind, steps| Plan { kind, seed, length, reach, links, impossible, steps };
        let (mut gray, mut mishaps) = (Vec::new(), Vec::new());
        let steps;
        let plan = match name {
            PlanName::Basic(kind) => Plan::draw(kind, seed, length, customer, reach),
            PlanName::Power => plan(Kind::Disks, power_steps(length, rng)),
            PlanName::Membership => plan(Kind::ReplicaKill, membership_steps(length, rng)),
            PlanName::Gray => {
                (steps, gray) = gray_steps(length, rng).into_iter().unzip();
                plan(Kind::Partitions, steps)
            }
            PlanName::Mishaps => {
                (steps, mishaps) = mishaps::steps(length, rng).into_iter().unzip();
                plan(Kind::Disks, steps)
            }
        };
        Schedule { name, plan, gray, mishaps }
    }

    /// The plan's JSON for the report.
    pub fn to_json(&self) -> serde_json::Result<serde_json::Value> {
        let mut plan = serde_json::to_value(&self.plan)?;
        plan["kind"] = self.name.to_string().into();
        for (index, gray) in self.gray.iter().enumerate() {
            plan["steps"][index]["gray"] = gray.name().into();
        }
        for (index, mishap) in self.mishaps.iter().enumerate() {
            plan["steps"][index]["mishap"] = mishap.name().into();
        }
        Ok(plan)
    }
}

/// Each database, and the frontends, go through all faults side by side, beginning with a black hole.
fn gray_steps(length: Duration, rng: &mut StdRng) -> Vec<(Step, Gray)> {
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
            steps.push((Step { at, fault, target, pick, patient: true, lasts: GRAY_LASTS }, gray));
            at += GRAY_LASTS + Duration::from_millis(rng.random_range(GRAY_PAUSE_MS));
            if at + GRAY_LASTS > length {
                break;
            }
        }
    }
    steps.sort_by_key(|(step, _)| step.at);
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
fn membership_steps(length: Duration, rng: &mut StdRng) -> Vec<Step> {
    use Target::{CustomerNode, CustomerSequencer, Financial, ProductFollower, ProductLeader};
    let targets = [CustomerSequencer, ProductLeader, Financial, CustomerNode, ProductFollower];
    let (mut at, mut steps) = (Duration::ZERO, Vec::new());
    for target in targets.into_iter().cycle() {
        let fault = [Fault::Kill, Fault::Kill, Fault::Terminate, Fault::Pause][rng.random_range(0..4)];
        let lasts = Duration::from_millis(rng.random_range(MEMBERSHIP_LASTS_MS));
        steps.push(Step { at, fault, target, pick: rng.random(), patient: false, lasts });
        at += Duration::from_millis(rng.random_range(MEMBERSHIP_PAUSE_MS));
        if at >= length {
            break;
        }
    }
    steps
}

/// Every other cut hits the whole cluster.
fn power_steps(length: Duration, rng: &mut StdRng) -> Vec<Step> {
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
        let step = Step { at, fault, target, pick: rng.random(), patient: true, lasts: Duration::ZERO };
        at += Duration::from_millis(rng.random_range(POWER_PAUSE_MS));
        step
    });
    steps.take_while(|step| step.at < length).collect()
}

#[cfg(test)]
mod tests {
    use agora_process::Role;

    use super::*;

    fn draw(name: PlanName, seed: u64, seconds: u64) -> Schedule {
        Schedule::draw(name, seed, Duration::from_secs(seconds), CustomerNodes::Spared, Reach::Everything)
    }

    #[test]
    fn three_minutes_of_gray_give_each_database_every_fault_one_at_a_time() {
        for (seed, role) in (0..40).zip([Role::Customer, Role::Product].into_iter().cycle()) {
            let Schedule { plan, gray, .. } = draw(PlanName::Gray, seed, 180);
            let own = plan.steps.into_iter().zip(gray).filter(|(step, _)| step.target.role() == Some(role));
            let (steps, faults): (Vec<_>, Vec<_>) = own.unzip();
            assert_eq!(faults[0], Gray::BlackHole);
            assert!(Gray::ALL.iter().all(|fault| faults.contains(fault)), "{faults:?}");
            assert!(steps.is_sorted_by(|one, next| one.at + one.lasts < next.at));
            assert!(steps.iter().all(|step| step.lasts > crate::liveness::STALL_MAX));
        }
    }

    #[test]
    fn the_seed_decides_and_the_shortest_plan_has_a_fault() {
        for name in [PlanName::Gray, PlanName::Power, PlanName::Mishaps] {
            assert_eq!(draw(name, 7, 60), draw(name, 7, 60));
            assert_ne!(draw(name, 7, 60).plan.steps, draw(name, 8, 60).plan.steps);
            assert!(!draw(name, 7, 1).plan.steps.is_empty());
        }
    }
}
