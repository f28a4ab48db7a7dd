//! The randomized simulation, and scripted scenarios.

use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use agora_proto::raft::raft_reply::Body as Reply;
use rand::Rng;
use rayon::iter::{IntoParallelIterator, ParallelIterator};
use tokio::time::{Instant, sleep, timeout};

use super::disks::Disks;
use super::executor::{self, QUIET};
use super::faults;
use super::history::{Call, Outcome};
use super::logs::{self, show_logs};
use super::scenario::{TIMEOUT, number_from_environment, with_a_leader, write_within};
use super::workload::Workload;
use super::world::{Summary, World};
use crate::{Failure, Protocol};

/// The default of `AGORA_SEEDS`.
const SEEDS: u64 = 24;
const CLIENTS: usize = 4;
const FAULTS: usize = 14;
/// A run takes a few real seconds. One that takes this long is spinning without advancing virtual time.
const REAL_TIME_MAX: Duration = Duration::from_secs(180);

/// Runs one seed. Returns its statistics and a hash of its schedule.
fn simulate(seed: u64, disks: Disks) -> (Summary, u64) {
    let (over, is_over) = channel::<()>();
    std::thread::spawn(move || {
        if is_over.recv_timeout(REAL_TIME_MAX) == Err(RecvTimeoutError::Timeout) {
            // Only an abort stops the spinning thread. That loses captured output, so write to stderr
            // directly.
            let _ = writeln!(std::io::stderr(), "AGORA_SEED={seed} replays a simulation that never ends");
            std::process::abort();
        }
    });
    let seen = simulate_to_its_end(seed, disks);
    drop(over);
    seen
}

fn simulate_to_its_end(seed: u64, disks: Disks) -> (Summary, u64) {
    executor::run(seed, async move {
        let count = executor::draw(|random| [3, 3, 5, 7][random.random_range(0..4)]).unwrap_or(3);
        let workload = if seed.is_multiple_of(2) { Workload::Product } else { Workload::Counters };
        let world = World::running(workload, count, disks).await;
        for _ in 0..CLIENTS {
            world.spawn_client();
        }
        faults::inject_and_heal(&world, FAULTS).await;
        world.settle().await
    })
}

/// `AGORA_SEED`, or a random seed.
fn seed() -> u64 {
    let seed = number_from_environment("AGORA_SEED").unwrap_or_else(|| rand::rng().random_range(0..1 << 40));
    println!("AGORA_SEED={seed}");
    seed
}

#[test]
#[ignore = "slow"]
fn groups_keep_their_guarantees_under_random_faults() {
    show_logs();
    let seeds = match number_from_environment("AGORA_SEED") {
        Some(seed) => seed..seed + 1,
        None => {
            let first = rand::rng().random_range(0..1 << 40);
            first..first + number_from_environment("AGORA_SEEDS").unwrap_or(SEEDS)
        }
    };
    println!("seeds {seeds:?}");
    let outcomes = seeds.into_par_iter().map(|seed| {
        let outcome = catch_unwind(AssertUnwindSafe(|| simulate(seed, Disks::Honest)));
        outcome.map(|(seen, _)| seen).unwrap_or_else(|panic| {
            println!("AGORA_SEED={seed} replays the failure");
            resume_unwind(panic);
        })
    });
    let (mut operations, mut answered, mut states, mut added, mut removed, mut failed) = (0, 0, 0, 0, 0, 0);
    for seen in outcomes.collect::<Vec<_>>() {
        operations += seen.operations;
        answered += seen.answered;
        states += seen.states;
        added += seen.added;
        removed += seen.removed;
        failed += seen.failed;
    }
    println!("{answered} of {operations} calls answered, states compared at {states} indexes");
    println!(
        "{added} members were to be added, {removed} were removed or refused, {failed} exited on disk failures"
    );
    assert!(states > 0, "no states were compared");
    assert!(answered * 4 > operations, "the group hardly ever answered");
}

#[test]
#[ignore = "slow"]
fn a_run_is_determined_by_its_seed() {
    let seed = seed();
    let first = simulate(seed, Disks::Honest);
    let again = std::thread::spawn(move || simulate(seed, Disks::Honest)).join().unwrap();
    assert_eq!(first, again);
    assert_ne!(first.1, simulate(seed + 1, Disks::Honest).1);
}

#[test]
fn reads_in_flight_fail_when_a_member_stops() {
    let seed = seed();
    executor::run(seed, async {
        let world = World::new(3, Disks::Honest).await;
        world.settle().await;
        // The survivor has no quorum for ReadIndex.
        world.kill(1);
        world.kill(2);
        let left = world.handle(0).unwrap();
        let read = executor::spawn_on(None, async move { left.query("a".into()).await });
        tokio::time::sleep(Duration::from_millis(100)).await;
        world.stop(0).await;
        assert!(matches!(read.await, Ok(Err(Failure::Unavailable(_)))));
    });
}

/// It repeats its pre-vote until it hears the leader again.
#[test]
fn a_partitioned_follower_rejoins_without_an_election() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let (away, term) = ((leader + 1) % 3, world.term(leader));
        for other in [leader, (leader + 2) % 3] {
            world.network.cut(other, away);
            world.network.cut(away, other);
        }
        sleep(Duration::from_secs(10)).await;
        assert!(world.handle(away).unwrap().status().not_ready_because.is_some());
        world.network.heal();
        world.settle().await;
        sleep(Duration::from_secs(2)).await;
        assert_eq!((world.leads(leader), world.term(leader)), (true, term), "the leader changed");
    });
}

/// Three of five are connected. One of them also reaches the leader, which reaches no other member.
#[test]
fn check_quorum_lets_a_connected_majority_elect_a_leader() {
    // With any other seed disks may be slow.
    for (seed, within) in [(QUIET, Duration::from_millis(2500)), (seed(), Duration::from_secs(15))] {
        executor::run(seed, async move {
            let (world, leader) = with_a_leader(5).await;
            let [loyal, one, other, dead] = [1, 2, 3, 4].map(|next| (leader + next) % 5);
            world.kill(dead);
            for away in [one, other] {
                world.network.cut(leader, away);
                world.network.cut(away, leader);
            }
            let begun = Instant::now();
            for at in [loyal, one, other] {
                write_within(&world, at, within).await;
            }
            assert!(begun.elapsed() < within, "it took {:?}", begun.elapsed());
            world.network.heal();
            world.start(dead).await;
            world.settle().await;
        });
    }
}

/// The leader reaches a bare quorum, in which one disk is stalled.
#[test]
fn check_quorum_does_not_count_a_stalled_disk() {
    for offsets in [[1, 2, 3, 4], [2, 3, 4, 1], [3, 4, 1, 2], [4, 1, 2, 3], [4, 2, 3, 1], [1, 3, 4, 2]] {
        executor::run(QUIET, async move {
            let (world, leader) = with_a_leader(5).await;
            let [loyal, one, other, stalled] = offsets.map(|next| (leader + next) % 5);
            // The follower may store this entry, and learn of its commit only with the next.
            write_within(&world, leader, TIMEOUT).await;
            world.stall_disk(stalled, Duration::from_secs(5));
            for away in [one, other] {
                world.network.cut(leader, away);
                world.network.cut(away, leader);
            }
            let (begun, within) = (Instant::now(), Duration::from_millis(2500));
            write_within(&world, loyal, within).await;
            assert!(begun.elapsed() < within, "it took {:?}", begun.elapsed());
            let term = world.term(loyal);
            world.network.heal();
            sleep(Duration::from_secs(6)).await;
            world.settle().await;
            assert_eq!(world.term(loyal), term, "the disk's recovery caused an election");
        });
    }
}

#[test]
fn a_command_waits_for_the_successor_of_a_silent_leader() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(5).await;
        world.kill((leader + 3) % 5);
        for away in [1, 2].map(|next| (leader + next) % 5) {
            world.network.cut(leader, away);
            world.network.cut(away, leader);
        }
        sleep(Duration::from_millis(600)).await;
        assert!(world.leads(leader));
        let handle = world.handle((leader + 1) % 5).unwrap();
        assert!(matches!(world.call(&handle, "a", Call::Add).await, Outcome::Answered(_)));
    });
}

#[test]
fn a_leader_without_a_quorum_steps_down_within_two_seconds() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(5).await;
        (2..5).for_each(|next| world.network.cut((leader + next) % 5, leader));
        (2..5).for_each(|next| world.network.cut(leader, (leader + next) % 5));
        // Otherwise the fully connected member would report a successor to the leader.
        (2..4).for_each(|next| world.kill((leader + next) % 5));
        sleep(Duration::from_millis(500)).await;
        assert!(world.leads(leader));
        sleep(Duration::from_millis(1500)).await;
        assert!(!world.leads(leader), "{:?}", world.statuses());
    });
}

/// In an idle group, a follower that was just paused is still up to date.
#[test]
fn leadership_transfer_skips_unresponsive_followers() {
    for silent in 1..5 {
        executor::run(QUIET, async move {
            let (world, leader) = with_a_leader(5).await;
            sleep(Duration::from_secs(1)).await;
            executor::pause((leader + silent) % 5);
            let stopping = Rc::clone(&world);
            let stopped = executor::spawn_on(None, async move { stopping.stop(leader).await });
            // Too short for an election by timeout.
            sleep(Duration::from_millis(400)).await;
            assert!((0..5).any(|at| world.leads(at)), "{:?}", world.statuses());
            stopped.await.unwrap();
        });
    }
}

#[test]
fn a_learner_is_not_promoted_before_it_has_caught_up() {
    const WRITES: u64 = 600;
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        for _ in 0..WRITES {
            write_within(&world, leader, TIMEOUT).await;
        }
        world.network.throttle(3, 2000);
        world.add().await;
        let (begun, mut has_learnt) = (Instant::now(), Duration::ZERO);
        loop {
            let Some(Protocol::Raft { voters, learners, .. }) =
                world.handle(leader).unwrap().status().protocol
            else {
                panic!("{:?}", world.statuses())
            };
            if voters.contains(&3) {
                break;
            }
            assert!(begun.elapsed() < TIMEOUT, "it was not promoted: {:?}", world.statuses());
            let step = Duration::from_millis(50);
            sleep(step).await;
            has_learnt += step * u32::from(learners.contains(&3));
        }
        // A status is up to 100 ms old. In that time hardly anything gets through this link.
        sleep(Duration::from_millis(150)).await;
        let last = world.handle(3).unwrap().status().last;
        println!("it has learnt for {has_learnt:?}, and has the log up to {last}");
        assert!(has_learnt > Duration::from_secs(2) && last >= WRITES - 256, "{:?}", world.statuses());
    });
}

/// The round trip exceeds a candidate's initial timeout.
#[test]
fn members_that_are_far_apart_elect_a_leader() {
    executor::run(seed(), async {
        let (world, leader) = with_a_leader(3).await;
        world.network.set_latency(Duration::from_millis(100));
        world.kill(leader);
        write_within(&world, (leader + 1) % 3, Duration::from_secs(15)).await;
        world.start(leader).await;
        world.settle().await;
    });
}

/// Each append takes longer than the leader lease.
#[test]
fn a_follower_catches_up_over_a_slow_link() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let behind = (leader + 1) % 3;
        world.kill(behind);
        for _ in 0..200 {
            write_within(&world, leader, TIMEOUT).await;
        }
        world.network.throttle(behind, 1000);
        world.start(behind).await;
        let (begun, applied) = (Instant::now(), |at| world.handle(at).unwrap().status().applied);
        while applied(behind) < applied(leader) {
            assert!(begun.elapsed() < TIMEOUT, "it stays behind: {:?}", world.statuses());
            sleep(Duration::from_millis(50)).await;
        }
        println!("caught up after {:?}", begun.elapsed());
    });
}

/// An operator error, since the node forgets its votes and acknowledgements. Catching up quickly limits the
/// risk.
#[test]
fn a_follower_that_is_given_an_old_copy_of_its_disk_catches_up() {
    for is_purged in [false, true] {
        let put_back = async move {
            let (world, leader) = with_a_leader(3).await;
            let (follower, term) = ((leader + 1) % 3, world.term(leader));
            let old = {
                let member = &world.members.borrow()[follower];
                (member.log.copy(), member.state.copy())
            };
            world.settle().await;
            if is_purged {
                world.compact(leader);
                sleep(Duration::from_secs(1)).await;
            }
            world.kill(follower);
            {
                let member = &mut world.members.borrow_mut()[follower];
                (member.log, member.state) = old;
            }
            world.start(follower).await;
            sleep(Duration::from_secs(2)).await;
            assert!(world.network.take_lost_ack().is_some(), "it had lost nothing");
            world.settle().await;
            assert_eq!(world.term(leader), term, "the term changed");
        };
        let warnings = logs::during(|| _ = executor::run(QUIET, put_back));
        assert_eq!(warnings.matches("Was an old copy of its data restored?").count(), 1);
    }
}

#[test]
#[ignore = "slow"]
fn a_follower_on_a_slow_link_eventually_completes_the_quorum() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let (behind, dead) = ((leader + 1) % 3, (leader + 2) % 3);
        world.kill(behind);
        for _ in 0..200 {
            write_within(&world, leader, TIMEOUT).await;
        }
        world.network.throttle(behind, 400);
        world.start(behind).await;
        world.kill(dead);
        let begun = Instant::now();
        write_within(&world, leader, 4 * TIMEOUT).await;
        println!("written after {:?}, in term {:?}", begun.elapsed(), world.term(leader));
    });
}

/// Its disk and cluster file still list it, so it sends pre-votes until it learns of its removal.
#[test]
fn a_removed_member_restarts_without_causing_an_election() {
    executor::run(QUIET, async {
        let (world, removed) = with_a_leader(4).await;
        world.remove(removed);
        assert_eq!(world.settle().await.removed, 1);
        world.stop(removed).await;
        let leader = (0..4).find(|at| world.leads(*at)).unwrap();
        let term = world.term(leader);
        world.start(removed).await;
        let begun = Instant::now();
        let why_not_ready = || world.handle(removed).unwrap().status().not_ready_because;
        while !why_not_ready().is_some_and(|why| why.contains("was removed")) {
            assert!(begun.elapsed() < TIMEOUT, "it has not learned of its removal: {:?}", world.statuses());
            sleep(Duration::from_millis(50)).await;
        }
        sleep(Duration::from_secs(2)).await;
        assert_eq!((world.leads(leader), world.term(leader)), (true, term), "the leader changed");
    });
}

/// It knows that it lacks committed entries, and so never campaigns.
#[test]
fn a_member_that_is_removed_while_it_lags_learns_of_it() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(4).await;
        let behind = (leader + 1) % 4;
        world.network.throttle(behind, 1000);
        for _ in 0..200 {
            write_within(&world, leader, TIMEOUT).await;
        }
        sleep(Duration::from_millis(300)).await;
        world.remove(behind);
        assert_eq!(world.settle().await.removed, 1);
        sleep(Duration::from_secs(10)).await;
        let status = world.handle(behind).unwrap().status();
        assert!(status.last < 200, "it has caught up: {status:?}");
        assert!(
            status.not_ready_because.as_ref().is_some_and(|why| why.contains("was removed")),
            "{status:?}"
        );
    });
}

/// Reads keep a leader talking to its followers, whatever its disk does.
#[test]
fn a_leader_with_a_stalled_disk_is_replaced_despite_reads() {
    let seed = seed();
    executor::run(seed, async {
        let (world, leader) = with_a_leader(3).await;
        world.stall_disk(leader, TIMEOUT * 2);
        world.add_at(leader);
        let begun = Instant::now();
        while !(0..3).any(|at| at != leader && world.leads(at)) {
            assert!(begun.elapsed() < TIMEOUT, "the stalled leader was not replaced");
            let reader = world.handle((leader + 1) % 3).unwrap();
            let _ = timeout(Duration::from_millis(20), reader.query("a".into())).await;
            sleep(Duration::from_millis(5)).await;
        }
        while world.leads(leader) {
            assert!(begun.elapsed() < TIMEOUT, "the deposed leader still reports that it leads");
            sleep(Duration::from_millis(5)).await;
        }
        world.stall_disk(leader, Duration::ZERO);
        world.settle().await;
    });
}

/// Overloaded disks take seconds per sync, often on all members at once.
#[test]
#[ignore = "slow"]
fn a_group_whose_disks_all_take_seconds_elects_a_leader_and_keeps_it() {
    let seed = seed();
    for sync_latency in [500, 1500, 2500].map(Duration::from_millis) {
        executor::run(seed, async move {
            let (world, leader) = with_a_leader(3).await;
            // Not all equally slow.
            let takes = |at| sync_latency + sync_latency * u32::try_from(at).unwrap() / 4;
            (0..3).for_each(|at| world.slow_down(at, takes(at)));
            // Kill the leader with writes in flight from all members.
            (0..3).for_each(|at| world.add_at(at));
            sleep(executor::random_below(sync_latency * 2).unwrap_or(sync_latency)).await;
            world.kill(leader);
            let survivors = [(leader + 1) % 3, (leader + 2) % 3];
            let begun = Instant::now();
            let add = async |at| {
                let handle = world.handle(at).unwrap();
                matches!(world.call(&handle, "a", Call::Add).await, Outcome::Answered(_))
            };
            while !add(survivors[0]).await {
                let in_time = begun.elapsed() < takes(2) * 20;
                assert!(in_time, "nothing is written: {:?}", world.statuses());
                sleep(Duration::from_millis(50)).await;
            }
            println!("{sync_latency:?} for a sync: written after {:?}", begun.elapsed());
            let terms = survivors.map(|at| world.term(at));
            for at in survivors.into_iter().cycle().take(10) {
                assert!(add(at).await, "it was refused: {:?}", world.statuses());
            }
            assert_eq!(survivors.map(|at| world.term(at)), terms, "the leader changed");
        });
    }
}

/// Each failed election doubles the backoff.
#[test]
fn elections_that_failed_long_ago_do_not_delay_the_next_one() {
    executor::run(QUIET, async {
        let (world, first) = with_a_leader(3).await;
        let refuses = |reply: &mut Reply| {
            if let Reply::Vote(reply) = reply {
                reply.granted = false;
            }
        };
        (0..3).for_each(|at| world.network.forge(at, Some(Box::new(refuses))));
        world.kill(first);
        world.start(first).await;
        sleep(Duration::from_secs(90)).await;
        assert!((0..3).all(|at| !world.leads(at)));
        (0..3).for_each(|at| world.network.forge(at, None));
        world.settle().await;
        sleep(Duration::from_secs(20)).await;
        let leader = (0..3).find(|at| world.leads(*at)).unwrap();
        executor::pause(leader);
        sleep(Duration::from_millis(1200)).await;
        assert!((0..3).any(|at| at != leader && world.leads(at)), "{:?}", world.statuses());
    });
}

#[test]
fn a_paused_follower_delays_no_call() {
    const CALLS: u32 = 100;
    let seed = seed();
    executor::run(seed, async {
        let (world, leader) = with_a_leader(5).await;
        executor::pause((leader + 1) % 5);
        let begun = Instant::now();
        for at in [leader, leader + 2, leader + 4].into_iter().cycle().take(CALLS as usize) {
            let handle = world.handle(at % 5).unwrap();
            for call in [Call::Add, Call::Read] {
                let outcome = world.call(&handle, "a", call).await;
                assert!(matches!(outcome, Outcome::Answered(_)), "{outcome:?}");
            }
        }
        let each = begun.elapsed() / CALLS;
        println!("{each:?} for a write and a read");
        assert!(each < Duration::from_millis(100));
        executor::resume((leader + 1) % 5);
        world.settle().await;
    });
}

#[test]
fn a_disk_failure_stops_only_its_member() {
    let seed = seed();
    executor::run(seed, async {
        let (world, leader) = with_a_leader(3).await;
        for at in [leader, (leader + 1) % 3] {
            world.arm_failure(at, true);
            let begun = Instant::now();
            while world.is_up(at) {
                assert!(begun.elapsed() < TIMEOUT, "member {at} still runs");
                world.add_at((leader + 2) % 3);
                sleep(Duration::from_millis(50)).await;
                world.stop_failed().await;
            }
            world.add_at((leader + 2) % 3);
            world.start(at).await;
            world.settle().await;
        }
    });
}

/// The first seed that fails with one of the checker messages in `by`. A hang or an openraft assertion does
/// not count, since it says nothing about the checkers.
fn detecting_seed(first: u64, seeds: u64, disks: Disks, by: &[&str]) -> Option<u64> {
    let is_by_a_check = |why: &String| by.iter().any(|says| why.contains(says));
    (first..first + seeds).find(|seed| {
        catch_unwind(|| simulate(*seed, disks))
            .is_err_and(|why| why.downcast_ref().is_some_and(is_by_a_check))
    })
}

#[test]
#[ignore = "slow"]
fn the_checkers_detect_disks_that_skip_syncs() {
    // This seed is known to fail. If the schedules change, one of the following seeds will.
    let first = number_from_environment("AGORA_SEED").unwrap_or(36);
    let detecting_seed =
        detecting_seed(first, 10 * SEEDS, Disks::SkipsSync, &["not linearizable", "different states"]);
    let Some(seed) = detecting_seed else { panic!("no checker detected the lost writes") };
    println!("detected with seed {seed}");
}
