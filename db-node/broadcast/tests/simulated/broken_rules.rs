//! Mutation tests: disabling any safety rule must make the simulator fail.
//!
//! Random schedules catch most mutations within seconds. The others have scripted scenarios, which must
//! pass with all rules enabled.

use std::panic::catch_unwind;
use std::time::{Duration, Instant};

use agora_broadcast::{Body, MemberId, Rule, Slot, Standing};
use bytes::Bytes;

use crate::world::World;
use crate::world::plan::Plan;
use crate::world::shrink::{Failure, failure, try_plan};

/// Far more than any mutation has needed.
const SCHEDULES_MAX: u64 = 20_000;

/// Searches for a schedule that violates safety without `rule`, and passes with it.
fn schedules_detect(rule: Rule) {
    let seed = std::env::var("AGORA_SEED").ok().and_then(|seed| seed.parse().ok());
    schedules_detect_from(seed.unwrap_or_else(|| rand::random::<u64>() >> 16), rule);
}

fn schedules_detect_from(first: u64, rule: Rule) {
    let violates = |seed: u64| {
        let failure = try_plan(&Plan::of(seed), Some(rule)).0.filter(Failure::is_safety_violation)?;
        Some((seed, failure))
    };
    let Some((seed, Failure(how))) = (first..first + SCHEDULES_MAX).find_map(violates) else {
        panic!("{rule:?} is disabled, and {SCHEDULES_MAX} schedules from seed {first} detect nothing")
    };
    println!("{rule:?}: detected by schedule {}, of seed {seed}: {how}", seed - first + 1);
    assert_eq!(try_plan(&Plan::of(seed), None).0, None, "seed {seed} fails with all rules enabled, too");
}

macro_rules! schedules_detect {
    ($($test:ident: $rule:ident,)*) => {
        $(
            #[test]
            fn $test() {
                schedules_detect(Rule::$rule);
            }
        )*
    };
}

schedules_detect! {
    acknowledging_before_fsync: DurableBeforeAcknowledged,
    a_commit_without_a_majority: CommitByMajority,
    acknowledgements_of_other_epochs: AcknowledgedInThisEpoch,
    storing_after_a_promise: NothingStoredAfterPromise,
    accepting_without_the_initial_log: NeverClaimWithLess,
    acknowledging_an_epoch_before_fsync: DurableBeforeClaimed,
    keeping_a_divergent_suffix: DropWhatDiffers,
    turns_after_a_restart: TurnsOfIncarnations,
    assigning_out_of_turn: OnlyTheOwnerAssigns,
    losing_truncated_requests: DroppedIsPendingAgain,
    reads_without_a_majority: ReadByMajority,
    reads_that_ignore_the_initial_log: ReadFloorAtEpochStart,
    counting_learners: OnlyListedDisksCount,
    bootstrapping_without_all_members: FoundedByAll,
    a_time_that_goes_back: TimeNeverGoesBack,
    skipping_a_senders_request: InTheSendersOrder,
    sequencing_superseded_requests: SupersededNeverSequenced,
    restarting_in_the_same_incarnation: RaisedAtEachStart,
}

#[test]
fn taking_a_snapshot_of_a_later_epoch() {
    // Only one schedule in thousands detects this, so start at a known seed. If a protocol change makes the
    // test slow, replace the seed with the one that it prints.
    schedules_detect_from(191_604_292_835_277, Rule::SnapshotOfNoLaterEpoch);
}

pub fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

fn group(members: u16, broken: Option<Rule>) -> World {
    let mut world = World::new(members, 1, move |config| config.broken = broken);
    world.sync_takes_all = true;
    world.network.are_buffers_kept = true;
    world.run_for(ms(100));
    world
}

pub fn cut(world: &mut World, one: MemberId, other: MemberId) {
    world.network.cut(one, other);
    world.network.cut(other, one);
}

pub fn propose(world: &mut World, at: MemberId, command: &'static str) {
    world.propose(at, vec![Bytes::from_static(command.as_bytes())]);
}

/// Asserts that no member was asked to truncate a committed slot, even if it refused.
pub fn assert_nothing_impossible(world: &World) {
    for member in world.nodes.iter().filter_map(|node| node.member.as_ref()) {
        assert_eq!(member.status().counters.impossible, 0, "an initial log lacked a committed slot");
    }
}

fn scenario_detects(rule: Rule, scenario: fn(Option<Rule>)) {
    scenario(None);
    let begun = Instant::now();
    let Err(noticed) = catch_unwind(|| scenario(Some(rule))) else {
        panic!("{rule:?} is disabled, but no violation is detected");
    };
    let Failure(how) = failure(noticed.as_ref());
    println!("{rule:?}: detected by a scenario within {:.0?}: {how}", begun.elapsed());
}

/// m2 promises epoch 2, forgets it in a crash, and helps to commit a slot in epoch 1 that epoch 2 does not
/// know.
fn a_promise_is_forgotten(broken: Option<Rule>) {
    let [m0, m1, m2] = [0, 1, 2].map(MemberId);
    let mut world = group(3, broken);
    cut(&mut world, m0, m1);
    world.lose_peer(m0, m1, ms(0));
    world.lose_peer(m2, m1, ms(0));
    world.network.loses = Some(Box::new(move |_, to, body| {
        to == m2 && matches!(body, Body::StartEpoch { .. } | Body::Entries { .. })
    }));
    world.node_mut(m2).sync_time = ms(1000);
    world.run_for(ms(60));
    let applied = world.node(m2).disk.applied;
    world.crash_keeping(m2, 0, applied);
    world.node_mut(m2).sync_time = ms(1);
    world.network.cut(m0, m2);
    world.restart(m2);
    propose(&mut world, m1, "a");
    world.run_for(ms(5));
    world.network.heal();
    world.network.loses = None;
    world.run_for(ms(2000));
    assert_nothing_impossible(&world);
    assert_eq!(world.checker.last_delivered().0, 1);
}

/// Only m4 has slot 4 of epoch 1; the others have slot 4 of epoch 2. Then m4's log competes in an epoch
/// change.
fn a_log_of_a_lower_epoch_is_as_long(broken: Option<Rule>) {
    let [m0, m3, m4] = [0, 3, 4].map(MemberId);
    let mut world = group(5, broken);
    for command in ["a", "b", "c"] {
        propose(&mut world, m0, command);
        world.run_for(ms(20));
    }
    for other in world.members().filter(|other| *other != m4) {
        cut(&mut world, m4, other);
        world.lose_peer(other, m4, ms(0));
    }
    propose(&mut world, m4, "only m4 knows this");
    world.run_for(ms(60));
    propose(&mut world, m0, "committed");
    world.run_for(ms(20));
    assert_eq!(world.checker.last_delivered().0, 4);
    world.network.heal();
    world.network.loses = Some(Box::new(move |from, to, body| match body {
        Body::StartEpoch { .. } => to == m4,
        Body::Requests(_) => from == m4,
        _ => false,
    }));
    world.run_for(ms(60));
    world.crash(m3);
    for other in world.members().filter(|other| *other != m3) {
        world.lose_peer(other, m3, ms(0));
    }
    world.run_for(ms(100));
    world.network.loses = None;
    world.run_for(ms(2000));
    assert_nothing_impossible(&world);
}

/// m2 restarts and reuses a read round's number, then receives the answers to its previous incarnation.
fn an_answer_comes_late(broken: Option<Rule>) {
    let [m0, m1, m2] = [0, 1, 2].map(MemberId);
    let mut world = group(3, broken);
    world.network.delay = ms(20)..ms(20);
    world.read(m2);
    world.run_for(ms(21));
    world.network.delay = ms(1)..ms(1);
    world.network.cut(m0, m2);
    world.network.cut(m1, m2);
    propose(&mut world, m1, "a");
    world.run_for(ms(6));
    assert_eq!(world.checker.last_delivered().0, 1);
    world.crash_keeping(m2, 0, Slot(0));
    world.restart(m2);
    world.read(m2);
    world.run_for(ms(20));
    world.network.heal();
    world.run_for(ms(2000));
    assert_eq!(world.reads_answered, 1);
}

/// m0's `Prepare` is lost, and the others continue in the old epoch.
fn no_peer_promises(broken: Option<Rule>) {
    let [m0, m1, m2] = [0, 1, 2].map(MemberId);
    let mut world = group(3, broken);
    world.network.loses = Some(Box::new(move |from, to, body| match body {
        Body::Prepare { .. } | Body::StartEpoch { .. } => from == m0,
        Body::Sequence { .. } | Body::Entries { .. } => to == m0,
        _ => false,
    }));
    world.lose_peer(m0, m2, ms(0));
    world.lose_peer(m1, m2, ms(0));
    world.run_for(ms(10));
    propose(&mut world, m1, "a");
    // Longer than m0 waits for m1's promise.
    world.run_for(ms(110));
    assert_eq!(world.checker.last_delivered().0, 1);
    world.network.loses = None;
    world.run_for(ms(2000));
    assert_nothing_impossible(&world);
}

/// m0 bootstraps a group and loses its disk, leaving only a delayed `StartEpoch` to m1. Meanwhile all members
/// confirm to m0's new disk that they are empty.
fn the_initiator_is_lost(broken: Option<Rule>) {
    let [m0, m1, m2] = [0, 1, 2].map(MemberId);
    let mut world = World::empty(3, 1, move |config| config.broken = broken);
    world.sync_takes_all = true;
    world.network.are_buffers_kept = true;
    world.members().for_each(|id| world.start(id));
    world.network.loses = Some(Box::new(move |from, to, body| {
        from == m0 && to != m1 && matches!(body, Body::StartEpoch { .. })
    }));
    world.run_for(Duration::from_micros(2000));
    world.network.delay = ms(50)..ms(50);
    world.run_for(Duration::from_micros(1500));
    assert_eq!(
        world.node(m0).member.as_ref().unwrap().status().epoch.counter,
        1,
        "m0 has bootstrapped a group"
    );
    world.network.delay = ms(1)..ms(1);
    for peer in [m1, m2] {
        world.lose_peer(peer, m0, ms(0));
    }
    world.lose_disk(m0);
    world.run_for(Duration::from_micros(2500));
    // Both replies to the new disk are in flight. m1 restarts, and receives only the delayed `StartEpoch`.
    let applied = world.node(m1).disk.applied;
    world.crash_keeping(m1, 0, applied);
    cut(&mut world, m0, m1);
    cut(&mut world, m1, m2);
    world.restart(m1);
    world.run_for(ms(60));
    world.network.heal();
    world.network.loses = None;
    world.run_for(ms(3000));
    for node in &world.nodes {
        let status = node.member.as_ref().unwrap().status();
        assert_eq!(status.standing, Standing::Serving, "{}", node.id);
        assert_eq!(status.members.group, world.node(m0).disk.durable.disk, "{} is in another group", node.id);
    }
}

/// m0 bootstraps a group, loses its disk and bootstraps another. The first group's `StartEpoch` arrives after m1 has
/// lost its disk, and with it its binding.
fn a_binding_is_lost(broken: Option<Rule>) {
    let [m0, m1, m2] = [0, 1, 2].map(MemberId);
    let mut world = World::empty(3, 1, move |config| config.broken = broken);
    world.sync_takes_all = true;
    world.network.are_buffers_kept = true;
    world.members().for_each(|id| world.start(id));
    world.run_for(Duration::from_micros(2000));
    world.network.delay = ms(2000)..ms(2000);
    world.run_for(Duration::from_micros(1500));
    world.network.delay = ms(1)..ms(1);
    world.lose_disk(m0);
    world.run_for(ms(1000));
    propose(&mut world, m0, "a");
    world.run_for(ms(100));
    assert_eq!(world.checker.last_delivered(), Slot(1));
    cut(&mut world, m1, m0);
    cut(&mut world, m1, m2);
    world.lose_disk(m1);
    world.run_for(ms(1000));
    world.network.heal();
    world.run_for(ms(3000));
    assert!(world.is_voter(m1));
}

/// Clock skew leaves m0 as the only sequencer. m3 and m4 lose their disks, and m0 hears only their new ones.
/// Then m0 and m4 are partitioned away, and m3's old disk returns.
fn two_voters_are_replaced(broken: Option<Rule>) {
    let [m0, m1, m2, m3, m4] = [0, 1, 2, 3, 4].map(MemberId);
    let mut world = group(5, broken);
    for (target, ahead) in [(m1, 5000), (m2, -5000), (m3, 9000), (m4, -9000)] {
        world.node_mut(target).clock_offset_ms = ahead;
    }
    world.run_for(ms(3000));
    let roster = world.node(m0).member.as_ref().unwrap().status().roster;
    assert_eq!(roster.iter().map(|entry| entry.member).collect::<Vec<_>>(), [m0]);
    // Otherwise m0 removes no voter until it hears a quorum, and safety must not rest on that.
    let hasty = agora_broadcast::Timing { join_delay: Duration::ZERO, ..Default::default() };
    world.node_mut(m0).member.as_mut().unwrap().set_timing(hasty);
    for (one, other) in [(m0, m1), (m0, m2), (m3, m1), (m3, m2), (m4, m1), (m4, m2)] {
        cut(&mut world, one, other);
    }
    for (target, other) in [(m3, m4), (m4, m3)] {
        world.lose_peer(m0, target, ms(0));
        world.lose_peer(other, target, ms(0));
        world.lose_disk(target);
    }
    world.run_for(ms(1500));
    propose(&mut world, m0, "via the empty disks");
    world.run_for(ms(100));
    world.network.heal();
    for one in [m0, m4] {
        for other in [m1, m2, m3] {
            cut(&mut world, one, other);
        }
    }
    world.return_disk(m3);
    world.run_for(ms(3000));
    propose(&mut world, m1, "via the intact disks");
    world.run_for(ms(100));
    assert!(world.checker.last_delivered().0 > 0);
    world.network.heal();
    world.run_for(ms(3000));
    assert_nothing_impossible(&world);
}

/// m2's disk is replaced while m0 is down. m0 installs a later snapshot, but crashes before updating its log.
/// Its read then reaches only m2's returned old disk, and m3, which has seen the removal but not the
/// addition.
fn a_state_is_ahead_of_its_list(broken: Option<Rule>) {
    let [m0, m1, m2, m3, m4] = [0, 1, 2, 3, 4].map(MemberId);
    let mut world = group(5, broken);
    // Makes m1 the only sequencer, so that everything happens in one epoch.
    for (target, ahead) in [(m0, 5000), (m2, -5000), (m3, 9000), (m4, -9000)] {
        world.node_mut(target).clock_offset_ms = ahead;
    }
    world.run_for(ms(3000));
    world.crash(m0);
    world.network.loses = Some(Box::new(move |_, to, body| match body {
        Body::Sequence { sequence, .. } => to == m0 || to == m3 && sequence.slot > Slot(1),
        Body::Entries { .. } => to == m0 || to == m3,
        Body::AskChange { .. } => true,
        _ => false,
    }));
    [m1, m3, m4].into_iter().for_each(|peer| world.lose_peer(peer, m2, ms(0)));
    world.lose_disk(m2);
    world.run_for(ms(500));
    assert_eq!((world.checker.promotions, world.node(m3).disk.last()), (1, Slot(1)));
    let (_, base) = world.node(m1).member.as_ref().unwrap().base_at(Slot(2)).unwrap();
    let state = world.node(m1).replica.records();
    world.install_state(m0, &base, state);
    propose(&mut world, m1, "a");
    world.run_for(ms(20));
    assert_eq!(world.checker.last_delivered(), Slot(3));
    for (one, other) in [m1, m4].into_iter().flat_map(|one| [m0, m2, m3].map(|other| (one, other))) {
        cut(&mut world, one, other);
    }
    world.return_disk(m2);
    world.restart(m0);
    world.run_for(ms(100));
    world.read(m0);
    world.run_for(ms(50));
    world.network.heal();
    world.network.loses = None;
    world.run_for(ms(3000));
    assert_eq!(world.reads_answered, 1);
}

/// The owner of the first slot has a clock that jumped ahead by a day.
fn a_clock_jumps(broken: Option<Rule>) {
    let m1 = MemberId(1);
    let mut world = group(3, broken);
    world.node_mut(m1).clock_offset_ms = 86_400_000;
    propose(&mut world, m1, "a");
    world.run_for(ms(20));
    assert_eq!(world.checker.last_delivered().0, 1);
    let true_time = world.clock(MemberId(0)).wall_ms;
    assert!(world.checker.last_time_ms() <= true_time + 1000, "time has jumped");
}

#[test]
fn ignoring_the_bootstrap_binding() {
    scenario_detects(Rule::FoundersAreBound, the_initiator_is_lost);
}

#[test]
fn joining_a_group_that_died_with_its_initiator() {
    scenario_detects(Rule::FoundersAreBound, a_binding_is_lost);
}

#[test]
fn concurrent_membership_changes() {
    scenario_detects(Rule::OneListChangeAtATime, two_voters_are_replaced);
}

#[test]
fn a_time_far_ahead_of_all_clocks() {
    scenario_detects(Rule::TimeNearTheMedian, a_clock_jumps);
}

#[test]
fn an_epoch_without_a_majority() {
    scenario_detects(Rule::PromisesOfMajority, no_peer_promises);
}

#[test]
fn read_answers_to_an_earlier_incarnation() {
    scenario_detects(Rule::ReadOfThisIncarnation, an_answer_comes_late);
}

#[test]
fn reading_under_an_obsolete_voter_list() {
    scenario_detects(Rule::ReadWithinTheLog, a_state_is_ahead_of_its_list);
}

#[test]
fn promising_before_fsync() {
    scenario_detects(Rule::DurableBeforePromised, a_promise_is_forgotten);
}

#[test]
fn the_longest_log_whatever_its_epoch() {
    scenario_detects(Rule::HighestEpochFirst, a_log_of_a_lower_epoch_is_as_long);
}
