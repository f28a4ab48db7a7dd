//! Randomized simulation. Every invariant is checked at every step. Once the faults stop, every proposal
//! whose sender survived must be delivered everywhere.
//!
//! `AGORA_SEED=n` replays one schedule, `AGORA_TRACE=1` traces the replay, and `AGORA_SEEDS=n` runs n new
//! ones.

use std::io::Write as _;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use agora_broadcast::{Member, MemberId, Rule};
use bytes::Bytes;

use crate::world::World;
use crate::world::schedule::run;
use crate::world::trace::Detail;

const DEFAULT_SEEDS: u64 = 300;
/// Maximum duration of a snapshot transfer, during which logs are purged many times.
const SNAPSHOT_MS: u64 = 1000;

pub fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

/// The rule that `AGORA_BREAK` disables, for experiments.
fn rule_to_break() -> Option<Rule> {
    let name = std::env::var("AGORA_BREAK").ok()?;
    Some(*Rule::ALL.iter().find(|rule| format!("{rule:?}") == name).expect("AGORA_BREAK names a rule"))
}

fn replay(seed: u64) {
    let detail = if std::env::var("AGORA_TRACE").is_ok() { Detail::Everything } else { Detail::Nothing };
    run(seed, detail, rule_to_break());
}

/// Bypasses the harness's output capture, so that passing runs show their seeds too.
pub fn print_seeds(first: u64, count: u64) {
    let mut terminal = std::io::stderr();
    writeln!(terminal, "seeds {first} to {}", first + count - 1).unwrap();
}

#[test]
fn random_fault_schedules_keep_all_invariants() {
    if let Some(seed) = number("AGORA_SEED") {
        return replay(seed);
    }
    let seeds = number("AGORA_SEEDS").unwrap_or(DEFAULT_SEEDS);
    let first: u64 = rand::random::<u64>() >> 16;
    print_seeds(first, seeds);
    let (next, slots, epochs, reads, snapshots) =
        (AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0));
    let (done, repeated) = (AtomicU64::new(0), AtomicU64::new(0));
    let work = || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if index >= seeds {
                break;
            }
            let seed = first + index;
            match std::panic::catch_unwind(AssertUnwindSafe(|| run(seed, Detail::Nothing, rule_to_break()))) {
                Ok(world) => {
                    slots.fetch_add(world.checker.last_delivered().0, Ordering::Relaxed);
                    epochs.fetch_add(world.highest_epoch.counter, Ordering::Relaxed);
                    reads.fetch_add(world.reads_answered, Ordering::Relaxed);
                    snapshots.fetch_add(world.snapshots_installed, Ordering::Relaxed);
                    done.fetch_add(world.responses.done, Ordering::Relaxed);
                    repeated.fetch_add(world.responses.repeated, Ordering::Relaxed);
                }
                Err(_) => {
                    next.store(seeds, Ordering::Relaxed);
                    panic!(
                        "this schedule fails; replay it with AGORA_SEED={seed} (and AGORA_TRACE=1), or shrink it: \
                         cargo run --release -p agora-broadcast --example simulate -- --seed {seed}"
                    );
                }
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(4);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    println!("{slots:?} slots, {epochs:?} epochs, {reads:?} reads, {snapshots:?} snapshots");
    println!("{done:?} calls succeeded, {repeated:?} were retries");
    assert!(slots.into_inner() > 0 && reads.into_inner() > 0);
    assert!(done.into_inner() > 0 && repeated.into_inner() > 0);
}

/// A new disk helps to commit its own addition, and thereby the previous slot. It is lost before their
/// delivery.
#[test]
fn a_new_voter_counts_for_durability_even_if_lost_before_delivery() {
    replay(272_294_086_665_404);
}

#[test]
fn a_late_start_of_a_dead_group_strands_no_new_disk() {
    replay(187_924_533_700_055);
}

/// Whether a member catches up by snapshot, under constant writes and aggressive purging.
fn catches_up_under_load(seed: u64, hold_log_slots: u64) -> bool {
    let mut world = World::new(3, seed, move |config| {
        config.bounds.keep_log_slots = 8;
        config.bounds.max_roster_lag_slots = 8;
        config.bounds.max_future_slots = 4;
        config.bounds.hold_log_slots = hold_log_slots;
    });
    (world.trace.detail, world.snapshot_ms) = (Detail::Nothing, SNAPSHOT_MS);
    let (writers, away) = ([MemberId(0), MemberId(1)], MemberId(2));
    world.run_for(Duration::from_millis(100));
    world.crash(away);
    writers.iter().for_each(|writer| world.lose_peer(*writer, away, Duration::ZERO));
    for round in 0..2000 {
        if round == 100 {
            world.restart(away);
        }
        writers.iter().for_each(|writer| world.propose(*writer, vec![Bytes::from_static(b"x")]));
        writers.iter().for_each(|writer| world.sync_state(*writer));
        world.run_for(Duration::from_millis(5));
        let status = |member| world.node(member).member.as_ref().map(Member::status);
        let (Some(writer), Some(late)) = (status(writers[0]), status(away)) else { continue };
        let is_in_roster =
            writer.roster.iter().any(|entry| entry.member == away) && writer.epoch == late.epoch;
        if is_in_roster && late.delivered.0 + 8 >= writer.delivered.0 {
            assert!(world.snapshots_installed > 0, "no snapshot was needed");
            return true;
        }
    }
    false
}

/// The time to catch up by snapshot while a flapping member causes an epoch change every 150 ms.
fn catches_up_while_epochs_change(seed: u64) -> Duration {
    const BACK: u32 = 400;
    let mut world = World::new(5, seed, |config| {
        config.bounds.keep_log_slots = 40;
        config.bounds.hold_log_slots = 10_000;
    });
    (world.trace.detail, world.snapshot_ms) = (Detail::Nothing, SNAPSHOT_MS);
    let (writers, flapping, away) = ([0, 1, 2].map(MemberId), MemberId(3), MemberId(4));
    let goes = |world: &mut World, member| {
        world.crash(member);
        writers.iter().for_each(|writer| world.lose_peer(*writer, member, Duration::ZERO));
    };
    world.run_for(Duration::from_millis(100));
    goes(&mut world, away);
    for round in 0..4000 {
        match round % 60 {
            _ if round == BACK => world.restart(away),
            0 if round > BACK => goes(&mut world, flapping),
            5 if round > BACK => world.restart(flapping),
            _ => {}
        }
        writers.iter().for_each(|writer| world.propose(*writer, vec![Bytes::from_static(b"x")]));
        for member in world.members().filter(|member| world.is_up(*member)).collect::<Vec<_>>() {
            world.sync_state(member);
        }
        world.run_for(Duration::from_millis(5));
        let status = |member| world.node(member).member.as_ref().map(Member::status);
        let (Some(writer), Some(late)) = (status(writers[0]), status(away)) else { continue };
        if round > BACK && writer.epoch == late.epoch && late.delivered.0 + 40 >= writer.delivered.0 {
            assert!(world.snapshots_installed > 0, "no snapshot was needed");
            return Duration::from_millis(5) * (round - BACK);
        }
    }
    panic!("seed {seed}: it does not catch up")
}

/// Only the donor retains the log, so the recipient must keep fetching from it under a new coordinator.
#[test]
#[ignore = "slow"]
fn a_snapshot_survives_epoch_changes() {
    const SEEDS: u32 = 60;
    let mean = (0..SEEDS).map(|seed| catches_up_while_epochs_change(seed.into())).sum::<Duration>() / SEEDS;
    println!("it takes {mean:?}");
    assert!(mean < Duration::from_millis(860), "{mean:?}");
}

/// Two donors retain their logs for a member that crashes, immediately or after some writes.
#[test]
fn retention_for_a_dead_member_does_not_block_writes() {
    for rounds in [0, 20] {
        let mut world = World::new(3, 1, |config| {
            config.bounds.keep_log_slots = 8;
            config.bounds.max_roster_lag_slots = 8;
            config.bounds.keep_log_bytes = 10_000;
            config.bounds.hold_log_bytes = 1_000_000;
            config.bounds.max_uncommitted_bytes = 10_000;
        });
        world.trace.detail = Detail::Nothing;
        let (writers, away) = ([MemberId(0), MemberId(1)], MemberId(2));
        let write = |world: &mut World, rounds: usize| {
            for _ in 0..rounds {
                writers.iter().for_each(|id| world.propose(*id, vec![Bytes::from_static(&[b'x'; 500])]));
                writers.iter().for_each(|id| world.sync_state(*id));
                world.run_for(Duration::from_millis(5));
            }
        };
        world.run_for(Duration::from_millis(100));
        for donor in writers {
            let slot = world.node(donor).disk.applied;
            world.gives_snapshot(donor, away, slot);
        }
        write(&mut world, rounds);
        world.crash(away);
        writers.iter().for_each(|writer| world.lose_peer(*writer, away, Duration::ZERO));
        world.run_for(Duration::from_secs(1));
        let refused = |world: &World| writers.map(|writer| world.node(writer).refused);
        let before = refused(&world);
        write(&mut world, 1_000);
        assert_eq!(refused(&world), before, "writes are refused");
        assert!(world.checker.last_delivered().0 > 500);
    }
}

#[test]
fn a_snapshot_recipient_catches_up_under_load() {
    let first = number("AGORA_SEED").unwrap_or_else(|| rand::random::<u64>() >> 16);
    print_seeds(first, 10);
    for seed in first..first + 10 {
        assert!(catches_up_under_load(seed, 10_000), "AGORA_SEED={seed}");
    }
    // Control without retention. Some runs catch up by luck, so the seeds are fixed.
    let without = (0..10).filter(|seed| !catches_up_under_load(*seed, 0)).count();
    println!("without the log {without} of 10 do not catch up");
    assert!(without > 5, "the control catches up without retention");
}

#[test]
fn a_peer_that_only_heard_the_lost_disk_does_not_remove_the_new_voter() {
    let seed = number("AGORA_SEED").unwrap_or_else(|| rand::random::<u64>() >> 16);
    println!("seed {seed}");
    let mut world = World::new(5, seed, |_| ());
    world.trace.detail = Detail::Nothing;
    world.run_for(Duration::from_millis(100));
    let (lost, deaf) = (MemberId(1), MemberId(4));
    world.network.cut(lost, deaf);
    world.lose_disk(lost);
    [0, 2, 3].map(MemberId).into_iter().for_each(|peer| world.lose_peer(peer, lost, Duration::ZERO));
    // Promotion takes more than one round for some seeds.
    for _ in 0..10 {
        for _ in 0..50 {
            world.propose(MemberId(0), vec![Bytes::from_static(b"x")]);
            world.run_for(Duration::from_millis(10));
        }
        if world.is_voter(lost) {
            break;
        }
    }
    // Let m0 learn of the promotion.
    world.run_for(Duration::from_millis(100));
    let status = world.node(MemberId(0)).member.as_ref().map(Member::status).unwrap();
    assert_eq!(
        status.members.seats[1].disk,
        world.node(lost).member.as_ref().map(|member| member.status().disk)
    );
    assert_eq!(world.checker.promotions, 1, "AGORA_SEED={seed}: the new voter was removed again");
}
