//! Changes of the group's size: random schedules, and a mutation test of each rule.
//!
//! `AGORA_SEED=n` replays one schedule, `AGORA_TRACE=1` traces the replay, and `AGORA_SEEDS=n` runs n new ones.

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use agora_broadcast::{Body, Health, MemberId, Resize, ResizeRule, Slot, Standing, Status, Timing};

use super::broken_rules::{assert_nothing_impossible, cut, ms, propose};
use super::simulate::{number, print_seeds};
use crate::world::World;
use crate::world::network::DropFilter;
use crate::world::plan::Plan;
use crate::world::schedule::{prepare, run_plan};
use crate::world::shrink::{Failure, failure, try_plan};
use crate::world::trace::Detail;

const DEFAULT_SEEDS: u64 = 100;
/// Far more than any mutation has needed.
const SCHEDULES_MAX: u64 = 5_000;

fn first_seed() -> u64 {
    number("AGORA_SEED").unwrap_or_else(|| rand::random::<u64>() >> 16)
}

#[test]
fn random_resizes_under_faults_keep_all_invariants() {
    let is_replay = number("AGORA_SEED").is_some();
    let (first, count) =
        (first_seed(), number("AGORA_SEEDS").unwrap_or(if is_replay { 1 } else { DEFAULT_SEEDS }));
    let detail = if std::env::var("AGORA_TRACE").is_ok() { Detail::Everything } else { Detail::Nothing };
    print_seeds(first, count);
    let (mut resizes, mut epochs) = (0, 0);
    for seed in first..first + count {
        let run = || {
            let plan = Plan::resizing(seed);
            let mut world = prepare(&plan, detail, None);
            run_plan(&mut world, &plan);
            (world.checker.resizes, world.highest_epoch.counter)
        };
        let Ok(counts) = catch_unwind(run) else {
            panic!(
                "this schedule fails; replay it with AGORA_SEED={seed} (and AGORA_TRACE=1), or shrink it: \
                 cargo run --release -p agora-broadcast --example simulate -- --resizing --seed {seed}"
            )
        };
        (resizes, epochs) = (resizes + counts.0, epochs + counts.1);
    }
    println!("{resizes} changes of size, {epochs} epochs");
    assert!(is_replay || resizes >= count, "the schedules hardly resize");
}

/// In this schedule only a member outside the roster holds the requests of a retired one.
#[test]
fn requests_of_a_retired_member_keep_nobody_out_of_the_roster() {
    assert_eq!(try_plan(&Plan::resizing(198_470_212_919_806), None).0, None);
}

/// Searches for a schedule that violates safety without `rule`, and passes with it.
fn schedules_detect(rule: ResizeRule) {
    let first = first_seed();
    let violates = |seed: u64| {
        let plan = Plan { broken_resize: Some(rule), ..Plan::resizing(seed) };
        Some((seed, try_plan(&plan, None).0.filter(Failure::is_safety_violation)?))
    };
    let Some((seed, Failure(how))) = (first..first + SCHEDULES_MAX).find_map(violates) else {
        panic!("{rule:?} is disabled, and {SCHEDULES_MAX} schedules from seed {first} detect nothing")
    };
    println!("{rule:?}: detected by schedule {}, of seed {seed}: {how}", seed - first + 1);
    assert_eq!(
        try_plan(&Plan::resizing(seed), None).0,
        None,
        "seed {seed} fails with all rules enabled, too"
    );
}

/// The scenario passes with all rules, and fails with `expected` without this one.
fn scenario_detects(rule: ResizeRule, scenario: fn(Option<ResizeRule>), expected: &str) {
    scenario(None);
    let noticed = catch_unwind(|| scenario(Some(rule))).expect_err("no violation is detected");
    let Failure(how) = failure(noticed.as_ref());
    assert!(how.contains(expected), "{rule:?}: {how}");
}

fn group(members: u16, ids: u16, broken: Option<ResizeRule>) -> World {
    // Safety must not rest on the timers that distrust stale news.
    let configure = |config: &mut agora_broadcast::Config| {
        config.timing = Timing { join_delay: ms(0), ..Timing::default() };
    };
    let mut world = World::resizable(members, ids, 1, configure, broken);
    world.sync_takes_all = true;
    world.network.are_buffers_kept = true;
    world.run_for(ms(100));
    world
}

fn status(world: &World, id: MemberId) -> Status {
    world.node(id).member.as_ref().unwrap().status()
}

/// Repeats a request, and moves the rotation on, until the change is committed and any learner promoted.
fn complete(world: &mut World, at: MemberId, resize: Resize) {
    let is_done = |world: &World| match resize {
        Resize::Enroll(id) => world.is_voter(id),
        Resize::Retire(id) => !world.checker.has(id),
        _ => unreachable!("there is no other change"),
    };
    for _ in 0..100 {
        if is_done(world) {
            return world.run_for(ms(1000));
        }
        let _ = world.resize(at, resize);
        propose(world, at, "turn");
        world.run_for(ms(50));
    }
    panic!("{resize:?} is not committed");
}

/// Cuts all links between the two sides.
fn partition(world: &mut World, side: &[MemberId], other: &[MemberId]) {
    side.iter().for_each(|one| other.iter().for_each(|other| cut(world, *one, *other)));
}

fn heal_and_check(world: &mut World) {
    world.network.heal();
    world.network.loses = None;
    world.run_for(ms(3000));
    assert_nothing_impossible(world);
}

/// All in one epoch, the group grows from three to five. m0 misses both additions, and m1 the second promotion and
/// a later write. Then the two are partitioned away, and are a quorum of the list that m0 has.
fn a_coordinator_has_an_old_list(broken: Option<ResizeRule>) {
    let [m0, m1, m2, m3, m4] = [0, 1, 2, 3, 4].map(MemberId);
    let mut world = group(3, 5, broken);
    // Makes m2 the only sequencer.
    [m0, m1]
        .into_iter()
        .zip([5000, -5000])
        .for_each(|(id, ahead)| world.node_mut(id).clock_offset_ms = ahead);
    world.run_for(ms(3000));
    let misses = |deaf: Vec<MemberId>| -> Option<DropFilter> {
        Some(Box::new(move |_, to, body| match body {
            Body::Sequence { .. } | Body::Entries { .. } => deaf.contains(&to),
            body => matches!(body, Body::AskChange { .. }),
        }))
    };
    world.network.loses = misses(vec![m0]);
    world.restart(m3);
    complete(&mut world, m2, Resize::Enroll(m3));
    world.resize(m2, Resize::Enroll(m4)).unwrap();
    world.run_for(ms(100));
    world.network.loses = misses(vec![m0, m1]);
    world.restart(m4);
    complete(&mut world, m2, Resize::Enroll(m4));
    partition(&mut world, &[m0, m1], &[m2, m3, m4]);
    world.members().for_each(|id| world.node_mut(id).clock_offset_ms = 0);
    world.network.loses = Some(Box::new(move |from, to, body| match body {
        Body::Entries { .. } => to == m0,
        body => from != m0 && matches!(body, Body::AskChange { .. }),
    }));
    let before = status(&world, m0).promised;
    while status(&world, m0).promised == before {
        world.run_for(ms(1));
    }
    world.network.loses = None;
    world.run_for(ms(100));
    heal_and_check(&mut world);
}

/// m1 is the only sequencer of five. In a minority with m0, it retires the majority's members one by one.
fn retirements_do_not_wait(broken: Option<ResizeRule>) {
    let [m0, m1, m2, m3, m4] = [0, 1, 2, 3, 4].map(MemberId);
    let mut world = group(5, 5, broken);
    for (target, ahead) in [(m0, 5000), (m2, -5000), (m3, 9000), (m4, -9000)] {
        world.node_mut(target).clock_offset_ms = ahead;
    }
    world.run_for(ms(3000));
    propose(&mut world, m1, "establishes the epoch");
    world.run_for(ms(50));
    assert_eq!(status(&world, m1).roster.len(), 1);
    partition(&mut world, &[m0, m1], &[m2, m3, m4]);
    world.members().for_each(|id| world.node_mut(id).clock_offset_ms = 0);
    for target in [m4, m3] {
        let _ = world.resize(m1, Resize::Retire(target));
    }
    world.run_for(ms(3000));
    propose(&mut world, m2, "in the majority");
    world.run_for(ms(100));
    heal_and_check(&mut world);
}

/// Of four members, m1 retires m0 in epoch 1, unheard. m0 starts an epoch that nobody else accepts, in which it
/// retires m1. Then m1 and m2 are a quorum of one list, and m0 and m3 of the other.
fn two_epochs_change_one_list(broken: Option<ResizeRule>) {
    let [m0, m1, m2, m3] = [0, 1, 2, 3].map(MemberId);
    let mut world = group(4, 4, broken);
    partition(&mut world, &[m1], &[m0, m2, m3]);
    world.resize(m1, Resize::Retire(m0)).unwrap();
    // With m0 as its only sequencer, the second epoch needs nobody else for a slot.
    [m2, m3]
        .into_iter()
        .zip([5000, -5000])
        .for_each(|(id, ahead)| world.node_mut(id).clock_offset_ms = ahead);
    world.network.loses =
        Some(Box::new(move |_, to, body| to == m2 && matches!(body, Body::StartEpoch { .. })));
    [m0, m2, m3].into_iter().for_each(|peer| world.lose_peer(peer, m1, ms(0)));
    world.run_for(ms(80));
    assert_eq!(status(&world, m3).roster.iter().map(|entry| entry.member).collect::<Vec<_>>(), [m0]);
    world.network.heal();
    partition(&mut world, &[m0, m3], &[m1, m2]);
    world.members().for_each(|id| world.node_mut(id).clock_offset_ms = 0);
    world.resize(m0, Resize::Retire(m1)).unwrap();
    world.network.loses = None;
    world.run_for(ms(3000));
    propose(&mut world, m2, "in the other list");
    world.run_for(ms(100));
    heal_and_check(&mut world);
}

/// The id of m3 is added, retired, and added again with another disk. Each disk proposes a request.
fn an_id_is_used_again(broken: Option<ResizeRule>) {
    let [m0, m3] = [0, 3].map(MemberId);
    let mut world = group(3, 4, broken);
    let mut incarnations = BTreeSet::new();
    for _ in 0..2 {
        world.lose_disk(m3);
        world.run_for(ms(1000));
        complete(&mut world, m0, Resize::Enroll(m3));
        assert!(incarnations.insert(status(&world, m3).incarnation), "two disks share their request ids");
        propose(&mut world, m3, "a");
        world.run_for(ms(100));
        assert!(world.node(m3).unanswered.is_empty() && world.node(m3).refused == 0);
        complete(&mut world, m0, Resize::Retire(m3));
    }
}

/// Of five members, two are dead, and a third is to be retired.
fn a_retirement_needs_the_dead(broken: Option<ResizeRule>) {
    let [m0, m1, m3, m4] = [0, 1, 3, 4].map(MemberId);
    let mut world = group(5, 5, broken);
    [m3, m4].into_iter().for_each(|id| world.crash(id));
    world.run_for(ms(2000));
    for _ in 0..5 {
        let _ = world.resize(m1, Resize::Retire(m0));
        propose(&mut world, m1, "a");
        world.run_for(ms(100));
    }
    assert_eq!(world.checker.last_delivered(), Slot(5), "liveness: the group is blocked");
}

/// The group has grown from three to five. Its founders all lose their disks, and restart with the first cluster
/// file. Only one of them can be reached by the others.
fn all_members_of_a_stale_file_are_empty(broken: Option<ResizeRule>) {
    let all @ [m0, m1, m2, m3, m4] = [0, 1, 2, 3, 4].map(MemberId);
    for reached in [m0, m2] {
        let mut world = group(3, 5, broken);
        for id in [m3, m4] {
            world.restart(id);
            complete(&mut world, m0, Resize::Enroll(id));
        }
        let unreached: Vec<_> = [m0, m1, m2].into_iter().filter(|id| *id != reached).collect();
        partition(&mut world, &unreached, &[m3, m4]);
        [m0, m1, m2].into_iter().for_each(|id| world.crash(id));
        world.run_for(ms(10));
        // Heartbeats are enough. A member that could join would not need the rule.
        world.network.loses = Some(Box::new(move |from, _, body| {
            from >= m3 && !matches!(body, Body::Heartbeat { health: Health::Healthy, .. })
        }));
        world.lose_disk(reached);
        world.run_for(ms(100));
        // Not even after the group has gone silent.
        partition(&mut world, &[reached], &[m3, m4]);
        unreached.into_iter().for_each(|id| world.lose_disk(id));
        world.run_for(ms(3000));
        assert!(all[..3].iter().all(|id| status(&world, *id).standing == Standing::Empty));
    }
}

#[test]
fn committing_by_the_cluster_files_majority() {
    schedules_detect(ResizeRule::CommitByListInForce);
}

#[test]
fn reading_by_the_cluster_files_majority() {
    schedules_detect(ResizeRule::ReadByListInForce);
}

#[test]
fn counting_promises_under_the_coordinators_list() {
    scenario_detects(ResizeRule::PromisesByBestList, a_coordinator_has_an_old_list, "committed slot");
}

#[test]
fn overlapping_resizes() {
    scenario_detects(ResizeRule::OneResizeAtATime, retirements_do_not_wait, "agreement");
}

#[test]
fn resizing_in_an_epoch_that_no_quorum_accepted() {
    scenario_detects(ResizeRule::ResizeInEstablishedEpoch, two_epochs_change_one_list, "agreement");
}

#[test]
fn restarting_the_generations_of_a_retired_id() {
    scenario_detects(
        ResizeRule::GenerationOutlivesRetirement,
        an_id_is_used_again,
        "share their request ids",
    );
}

#[test]
fn retiring_a_member_that_the_quorum_needs() {
    scenario_detects(ResizeRule::RetirementLeavesQuorum, a_retirement_needs_the_dead, "the group is blocked");
}

#[test]
fn bootstrapping_from_a_stale_file() {
    scenario_detects(
        ResizeRule::NoBootstrapBesideAGroup,
        all_members_of_a_stale_file_are_empty,
        "a second group",
    );
}
