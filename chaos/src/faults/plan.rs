//! Fault plans, generated deterministically from a seed. Targets are resolved to processes only at injection,
//! because leaders change.

use std::collections::BTreeSet;
use std::time::Duration;

use agora_net::faults::LinkFaults;
use agora_runtime::Role;
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use serde::Serialize;

use super::fault::{Fault, Means, Target};
use super::mishap_steps;
use super::special;
use super::step::{Step, milliseconds};

/// The kind of fault plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Kill and restart frontends and product nodes, both leaders and followers
    ReplicaKill,
    /// Kill, stop and pause frontends, with rolling restarts
    Frontends,
    /// Kill, stop and pause product leaders
    Leaders,
    /// Kill, stop and pause the customer sequencer (the owner of the next slot)
    Sequencers,
    /// Partition database nodes (one-way or two-way, full or partial) and slow their links; drop, duplicate
    /// and delay messages between customer nodes
    Partitions,
    /// Wipe data directories, crash a whole group or cluster, and do rolling restarts; the `sabotage` feature
    /// adds slow, stalled and full disks. Then `chaos search` runs for as long again
    Disks,
    /// Skew the clocks of running database nodes; needs the `sabotage` feature
    Clocks,
    /// All of the above, plus crashes, partitions and wiped disks of the financial service's members
    Everything,
    /// Take backups while processes of every kind are killed and paused; audit them all and restore one
    Backup,
    /// Degrade processes that still look alive: black holes for large sends, stalled connections, one-way and partial
    /// partitions, starved CPU
    Gray,
    /// Cut the power of nodes, groups and the whole cluster, losing unsynced data; needs root and loop devices
    Power,
    /// Add and remove members of all three groups, while other members are killed, stopped and paused
    Membership,
    /// Empty a whole store, start a node with a stale file, put back old directories, flip bits and delete directories;
    /// nodes must repair themselves, or `health` must notice
    Mishaps,
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

/// Whether customer nodes are killed, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CustomerNodes {
    /// They are left alone.
    Spared,
    /// They are killed like product nodes.
    Killed,
}

/// Which faults can be injected into a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reach {
    /// A cluster started by the run: processes, links, and in test builds disks and clocks.
    Everything,
    /// An existing cluster, which has no link proxies: processes and their data only.
    Processes,
}

/// A run's faults, in time order.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Plan {
    /// The kind of plan.
    pub kind: Kind,
    /// The random seed.
    pub seed: u64,
    /// The plan's duration.
    #[serde(serialize_with = "milliseconds", rename = "length_ms")]
    pub length: Duration,
    /// Which faults the cluster supports.
    pub reach: Reach,
    /// Loss, duplication and delay between customer nodes during the whole run.
    pub links: LinkFaults,
    /// Faults of this kind of plan that the build or the cluster does not support.
    pub impossible: BTreeSet<Fault>,
    /// The faults.
    pub steps: Vec<Step>,
}

const PAUSE_MS: std::ops::Range<u64> = 400..2_500;
const LASTS_MS: std::ops::Range<u64> = 300..6_000;
/// Whole groups restart quickly, because nothing is served while they are down.
const GROUP_OUTAGE_MS: std::ops::Range<u64> = 0..1_000;
/// The maximum share of a plan taken by its [`opening`].
const OPENING_SHARE: f64 = 0.6;
const OPENING_LASTS_MS: std::ops::Range<u64> = 300..1_500;
/// A plan with less time than this per opening fault has no opening.
const OPENING_STEP_MIN: Duration = Duration::from_millis(400);
/// No fault starts this close to the end, so that the last one's effects are observed.
const QUIET_END: Duration = Duration::from_secs(2);

impl Kind {
    /// Whether its steps are more than a random choice among faults and targets. Those need a cluster of the run's own.
    pub(crate) fn has_own_steps(self) -> bool {
        matches!(self, Kind::Gray | Kind::Power | Kind::Membership | Kind::Mishaps)
    }
}

impl Plan {
    /// How long its faults take. The first round of mishaps is finished however long the plan is.
    pub(crate) fn takes(&self) -> Duration {
        let first_round = self.steps.iter().filter(|step| step.mishap.is_some() && step.patient);
        self.length.max(first_round.map(|_| mishap_steps::TAKES).sum())
    }

    /// Whether a search for lost copies follows the faults, for the plan's length again.
    pub(crate) fn ends_with_search(&self) -> bool {
        self.kind == Kind::Disks && self.reach == Reach::Everything
    }

    /// What a run will do, and for how long.
    pub(crate) fn announcement(&self) -> String {
        let (takes, length) = (self.takes(), humantime::format_duration(self.length));
        let minutes = takes.as_secs().div_ceil(60);
        let time = if takes > self.length { format!("about {minutes}m") } else { length.to_string() };
        let search =
            if self.ends_with_search() { format!(", then a search of {length}") } else { String::new() };
        format!("{} faults in {time}{search}", self.steps.len())
    }

    /// Generates a plan. It has no steps if none of its faults is supported.
    #[must_use]
    pub fn draw(kind: Kind, seed: u64, length: Duration, customer: CustomerNodes, reach: Reach) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut choices, impossible): (Vec<_>, Vec<_>) =
            choices(kind, customer).into_iter().partition(|(fault, _)| is_possible(*fault, reach));
        // An existing cluster's ledger may have one member.
        choices.retain(|choice| reach == Reach::Everything || *choice != (Fault::Wipe, Target::Financial));
        let impossible = impossible.into_iter().map(|(fault, _)| fault).collect();
        let steps = match kind {
            Kind::Gray => special::gray_steps(length, &mut rng),
            Kind::Power => special::power_steps(length, &mut rng),
            Kind::Membership => special::membership_steps(length, &mut rng),
            Kind::Mishaps => mishap_steps::steps(length, &mut rng),
            _ => random_steps(&choices, length, &mut rng),
        };
        let links = if reach == Reach::Everything { links(kind, seed) } else { LinkFaults::default() };
        Plan { kind, seed, length, reach, links, impossible, steps }
    }

    /// Describes the background link faults, if any.
    #[must_use]
    pub fn background(&self) -> Option<String> {
        let LinkFaults { loss, duplication, delay_ms_max, .. } = self.links;
        (self.links != LinkFaults::default()).then(|| {
            format!(
                "messages between customer nodes: {:.0} % dropped, {:.0} % duplicated, all delayed by up \
                 to {delay_ms_max} ms",
                loss * 100.0,
                duplication * 100.0
            )
        })
    }

    /// Describes the unsupported faults and the reason, if any.
    #[must_use]
    pub fn limits(&self) -> Option<String> {
        let faults: Vec<String> = self.impossible.iter().map(Fault::to_string).collect();
        let why = match self.reach {
            Reach::Everything => "needs a test build: --features sabotage, without --release",
            Reach::Processes => "network, disk and clock faults can't be injected into an existing cluster",
        };
        (!faults.is_empty()).then(|| format!("not in this run: {} ({why})", faults.join(", ")))
    }

    /// Whether it takes customer nodes down.
    #[must_use]
    pub fn customer_nodes(&self) -> CustomerNodes {
        let takes_down = |step: &Step| {
            step.fault.is_of_process() && step.target.role().is_none_or(|role| role == Role::Customer)
        };
        if self.steps.iter().any(takes_down) { CustomerNodes::Killed } else { CustomerNodes::Spared }
    }

    /// Whether the plan needs link proxies.
    #[must_use]
    pub(crate) fn cuts_links(&self) -> bool {
        self.reach == Reach::Everything
            && matches!(self.kind, Kind::Partitions | Kind::Everything | Kind::Gray)
    }
}

/// One step per fault in random order, so that short runs cover them all. Each comes with the next step's
/// start time.
fn opening(
    choices: &[(Fault, Target)],
    from: Duration,
    length: Duration,
    rng: &mut StdRng,
) -> Vec<(Step, Duration)> {
    let mut faults: Vec<Fault> = choices.iter().map(|(fault, _)| *fault).collect();
    faults.sort_unstable();
    faults.dedup();
    faults.shuffle(rng);
    let each =
        length.saturating_sub(from).mul_f64(OPENING_SHARE) / u32::try_from(faults.len().max(1)).unwrap_or(1);
    if each < OPENING_STEP_MIN {
        return Vec::new();
    }
    let mut at = from;
    let mut step = |fault| {
        let targets: Vec<Target> =
            choices.iter().filter(|(it, _)| *it == fault).map(|(_, target)| *target).collect();
        let target = *targets.choose(rng)?;
        let lasts = lasts(fault, OPENING_LASTS_MS, rng);
        let step =
            Step { at, fault, target, pick: rng.random(), patient: true, lasts, gray: None, mishap: None };
        let pause = Duration::from_millis(rng.random_range(PAUSE_MS)).min(each);
        at += pause;
        Some((step, at))
    };
    faults.into_iter().filter_map(&mut step).collect()
}

fn lasts(fault: Fault, usually: std::ops::Range<u64>, rng: &mut StdRng) -> Duration {
    let range =
        if matches!(fault, Fault::KillAll | Fault::KillEverything) { GROUP_OUTAGE_MS } else { usually };
    Duration::from_millis(rng.random_range(range))
}

fn random_steps(choices: &[(Fault, Target)], length: Duration, rng: &mut StdRng) -> Vec<Step> {
    let mut steps = Vec::new();
    // Even the shortest plan gets a fault.
    let mut at = Duration::from_millis(rng.random_range(PAUSE_MS)).min(length / 3);
    for (step, next) in opening(choices, at, length, rng) {
        steps.push(step);
        at = next;
    }
    while at + QUIET_END.min(length / 3) < length {
        let Some((fault, target)) = choices.choose(rng).copied() else { break };
        let lasts = lasts(fault, LASTS_MS, rng);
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
        at += Duration::from_millis(rng.random_range(PAUSE_MS));
    }
    steps
}

fn links(kind: Kind, seed: u64) -> LinkFaults {
    match kind {
        Kind::Partitions | Kind::Everything => {
            LinkFaults { loss: 0.01, duplication: 0.02, delay_ms_max: 2, seed }
        }
        _ => LinkFaults::default(),
    }
}

/// The plan's fault-target pairs. Duplicates add weight.
fn choices(kind: Kind, customer: CustomerNodes) -> Vec<(Fault, Target)> {
    use Fault::{BadLinks, ClockAhead, ClockBehind, FullDisk, SlowDisk, StuckDisk};
    use Fault::{CutLink, CutOneWay, Deafen, Disconnect, Isolate, Mute, Slow};
    use Fault::{Kill, KillAll, KillEverything, Pause, Roll, Terminate, Wipe};
    use Target::{
        BuyerFrontend, BuyerFrontends, CustomerGroup, CustomerLink, CustomerMinority, CustomerNode,
        CustomerSequencer, Financial, ProductFollower, ProductGroup, ProductLeader, ProductLink,
        ProductMinority, SellerFrontend, SellerFrontends,
    };
    const ALL_FRONTENDS: [Target; 2] = [BuyerFrontends, SellerFrontends];
    const LINKS: [Target; 2] = [ProductLink, CustomerLink];
    const FRONTENDS: [Target; 2] = [BuyerFrontend, SellerFrontend];
    const NODES: [Target; 4] = [ProductLeader, ProductFollower, CustomerNode, CustomerSequencer];
    const MINORITIES: [Target; 2] = [ProductMinority, CustomerMinority];
    let each = |faults: &[Fault], targets: &[Target]| -> Vec<(Fault, Target)> {
        faults.iter().flat_map(|fault| targets.iter().map(|target| (*fault, *target))).collect()
    };
    let with_customer = customer == CustomerNodes::Killed;
    match kind {
        Kind::ReplicaKill if with_customer => each(&[Kill], &[&FRONTENDS[..], &NODES, &MINORITIES].concat()),
        Kind::ReplicaKill => {
            each(&[Kill], &[&FRONTENDS[..], &[ProductLeader, ProductFollower, ProductMinority]].concat())
        }
        Kind::Frontends => {
            [each(&[Kill, Kill, Terminate, Pause], &FRONTENDS), each(&[Roll], &ALL_FRONTENDS)].concat()
        }
        Kind::Leaders if with_customer => {
            each(&[Kill, Terminate, Pause], &[ProductLeader, CustomerSequencer])
        }
        Kind::Leaders => each(&[Kill, Terminate, Pause], &[ProductLeader]),
        Kind::Sequencers => each(&[Kill, Terminate, Pause], &[CustomerSequencer]),
        Kind::Partitions => {
            let nodes = each(&[Isolate, Disconnect, Deafen, Mute, Slow], &NODES);
            let minorities = each(&[Isolate, Disconnect], &MINORITIES);
            let links = each(&[CutLink, CutLink, CutOneWay, CutOneWay], &LINKS);
            let bad = each(&[BadLinks], &[CustomerNode, CustomerGroup]);
            [nodes, minorities, links, bad, each(&[Disconnect, Slow], &FRONTENDS)].concat()
        }
        // These have steps of their own.
        Kind::Gray | Kind::Power | Kind::Membership | Kind::Mishaps => Vec::new(),
        Kind::Disks => {
            let groups = each(&[KillAll, Roll], &[ProductGroup, CustomerGroup]);
            let directories = each(&[Wipe, Kill], &[ProductFollower, CustomerNode]);
            let power = each(&[KillEverything], &[Target::Everything]);
            let disks = each(&[SlowDisk, StuckDisk, FullDisk], &NODES);
            [directories, groups, power, disks].concat()
        }
        Kind::Clocks => each(&[ClockAhead, ClockBehind], &NODES),
        Kind::Backup => each(&[Kill, Pause], &[&NODES[..], &MINORITIES, &FRONTENDS, &[Financial]].concat()),
        Kind::Everything => [
            each(&[Kill, Terminate, Pause, Isolate, Disconnect, Deafen, Mute, Slow], &NODES),
            each(&[Kill, Pause, Isolate, Disconnect], &MINORITIES),
            each(&[Kill, Terminate, Pause, Disconnect, Slow], &FRONTENDS),
            each(&[Wipe], &[ProductFollower, CustomerNode, ProductLeader, CustomerSequencer]),
            each(&[CutLink, CutOneWay], &LINKS),
            each(&[KillAll, Roll], &[ProductGroup, CustomerGroup]),
            each(&[Roll], &ALL_FRONTENDS),
            each(&[KillEverything], &[Target::Everything]),
            each(&[Kill, Terminate, Pause, Isolate, Disconnect, Wipe], &[Financial]),
            each(&[ClockAhead, ClockBehind, SlowDisk, StuckDisk, FullDisk], &NODES),
            each(&[BadLinks], &[CustomerNode, CustomerGroup]),
        ]
        .concat(),
    }
}

fn is_possible(fault: Fault, reach: Reach) -> bool {
    let by_this_build = agora_sabotage::ARMED || !matches!(fault.means(), Means::Sabotage(_));
    by_this_build && (reach == Reach::Everything || fault.is_of_process())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn seed_determines_the_plan() {
        let draw =
            |seed| Plan::draw(Kind::ReplicaKill, seed, MINUTE, CustomerNodes::Spared, Reach::Everything);
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7).steps, draw(8).steps);
    }

    #[test]
    fn the_announced_time_is_that_of_the_run() {
        let announced = |kind, minutes: u32| {
            Plan::draw(kind, 1, minutes * MINUTE, CustomerNodes::Spared, Reach::Everything).announcement()
        };
        assert_eq!(announced(Kind::Mishaps, 1), "35 faults in about 13m");
        assert!(announced(Kind::Mishaps, 20).ends_with(" faults in 20m"));
        assert!(announced(Kind::Leaders, 1).ends_with(" faults in 1m"));
        assert!(announced(Kind::Disks, 1).ends_with(" faults in 1m, then a search of 1m"));
    }

    #[test]
    fn steps_are_ordered_in_time_and_on_target() {
        for (kind, allowed) in [
            (
                Kind::Frontends,
                &[
                    Target::BuyerFrontend,
                    Target::SellerFrontend,
                    Target::BuyerFrontends,
                    Target::SellerFrontends,
                ][..],
            ),
            (Kind::Leaders, &[Target::ProductLeader][..]),
            (Kind::Sequencers, &[Target::CustomerSequencer][..]),
        ] {
            let plan = Plan::draw(kind, 1, MINUTE, CustomerNodes::Spared, Reach::Everything);
            assert!(plan.steps.len() > 20);
            assert!(plan.steps.is_sorted_by_key(|step| step.at));
            assert!(
                plan.steps.iter().all(|step| allowed.contains(&step.target) && step.at + QUIET_END < MINUTE)
            );
        }
    }

    #[test]
    fn shortest_plan_has_a_fault() {
        for (seed, seconds) in (0..200).zip((1..6).cycle()) {
            let length = Duration::from_secs(seconds);
            let plan = Plan::draw(Kind::ReplicaKill, seed, length, CustomerNodes::Spared, Reach::Processes);
            assert!(!plan.steps.is_empty(), "{seed}, {seconds} s");
        }
    }

    #[test]
    fn customer_nodes_are_killed_only_when_they_are_not_spared() {
        let customer = |nodes| {
            let plan = Plan::draw(Kind::ReplicaKill, 1, MINUTE, nodes, Reach::Everything);
            plan.steps
                .iter()
                .any(|step| matches!(step.target, Target::CustomerNode | Target::CustomerSequencer))
        };
        assert!(!customer(CustomerNodes::Spared) && customer(CustomerNodes::Killed));
    }

    #[test]
    fn customer_nodes_reflects_the_steps() {
        for (kind, taken_down) in [
            (Kind::ReplicaKill, CustomerNodes::Spared),
            (Kind::Partitions, CustomerNodes::Spared),
            (Kind::Sequencers, CustomerNodes::Killed),
            (Kind::Disks, CustomerNodes::Killed),
            (Kind::Everything, CustomerNodes::Killed),
        ] {
            let plan = Plan::draw(kind, 1, MINUTE, CustomerNodes::Spared, Reach::Everything);
            assert_eq!(plan.customer_nodes(), taken_down, "{kind:?}");
        }
    }

    fn drawn_from_choices() -> impl Iterator<Item = &'static Kind> + Clone {
        Kind::value_variants().iter().filter(|kind| !kind.has_own_steps())
    }

    #[test]
    fn every_fault_is_scheduled_or_reported_unsupported() {
        for kind in drawn_from_choices() {
            for reach in [Reach::Everything, Reach::Processes] {
                let plan = Plan::draw(*kind, 1, 60 * MINUTE, CustomerNodes::Killed, reach);
                let mut covered = plan.impossible.clone();
                covered.extend(plan.steps.iter().map(|step| step.fault));
                let all: BTreeSet<Fault> =
                    choices(*kind, CustomerNodes::Killed).into_iter().map(|(fault, _)| fault).collect();
                assert_eq!(covered, all, "{kind:?} {reach:?}");
                let limits = plan.limits().unwrap_or_default();
                assert!(plan.impossible.iter().all(|fault| limits.contains(&fault.to_string())), "{limits}");
                assert_eq!(limits.is_empty(), plan.impossible.is_empty());
            }
        }
        let disks = Plan::draw(Kind::Disks, 1, MINUTE, CustomerNodes::Killed, Reach::Everything);
        assert_eq!(disks.limits().is_none(), agora_sabotage::ARMED);
    }

    #[test]
    fn everything_includes_every_other_plan() {
        let all = choices(Kind::Everything, CustomerNodes::Killed);
        for kind in drawn_from_choices() {
            for choice in choices(*kind, CustomerNodes::Killed) {
                assert!(all.contains(&choice), "{choice:?} of {kind:?}");
            }
        }
    }

    #[test]
    fn an_hour_of_everything_has_every_fault() {
        let plan = Plan::draw(Kind::Everything, 1, 60 * MINUTE, CustomerNodes::Killed, Reach::Everything);
        let faults: BTreeSet<Fault> = plan.steps.iter().map(|step| step.fault).collect();
        assert_eq!(faults.len(), if agora_sabotage::ARMED { 20 } else { 15 }, "{faults:?}");
        assert!(plan.cuts_links());
    }

    #[test]
    fn a_plan_begins_with_one_of_each_of_its_faults_if_it_is_long_enough() {
        for (seed, kind) in (0..40).zip(drawn_from_choices().cycle()) {
            let draw = |seconds| {
                let length = Duration::from_secs(seconds);
                Plan::draw(*kind, seed, length, CustomerNodes::Killed, Reach::Everything)
            };
            let faults = choices(*kind, CustomerNodes::Killed).into_iter().map(|(fault, _)| fault);
            let faults: BTreeSet<Fault> =
                faults.filter(|fault| is_possible(*fault, Reach::Everything)).collect();
            let plan = draw(30);
            let opening: Vec<&Step> = plan.steps.iter().take_while(|step| step.patient).collect();
            assert_eq!(opening.len(), faults.len(), "{seed} {kind:?}");
            assert!(opening.iter().all(|step| step.at < Duration::from_secs(21)));
            assert_eq!(opening.iter().map(|step| step.fault).collect::<BTreeSet<_>>(), faults);
            assert!(draw(600).steps.len() > 5 * faults.len() || faults.is_empty());
        }
    }

    #[test]
    fn existing_cluster_gets_only_process_faults() {
        let draw = |kind| Plan::draw(kind, 1, MINUTE, CustomerNodes::Killed, Reach::Processes);
        assert!(draw(Kind::Partitions).steps.is_empty() && draw(Kind::Clocks).steps.is_empty());
        let plan = draw(Kind::Everything);
        assert!(plan.steps.len() > 20 && !plan.cuts_links() && plan.links == LinkFaults::default());
        assert!(plan.steps.iter().all(|step| step.fault.is_of_process()));
    }
}
