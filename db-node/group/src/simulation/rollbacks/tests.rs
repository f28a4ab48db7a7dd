//! Random stories, planted bugs, and the stories that the design was made for.

use std::panic::{AssertUnwindSafe, catch_unwind};

use rand::Rng;
use rayon::iter::{Either, IntoParallelIterator, ParallelIterator};

use super::broadcast::Broadcast;
use super::judge::{DIFFER, Ending, FALSE_ALARM, LAST_COPY, tell};
use super::raft::Raft;
use super::story::Event::{
    ClockAhead, Copy, Kill, Purge, Restarts, Revert, Run, Snapshot, Start, Swap, Wait,
};
use super::story::Load::{Chores, Writes};
use super::story::{Event, Story};
use super::{Bug, Group};
use crate::simulation::logs::show_logs;
use crate::simulation::scenario::number_from_environment;

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

fn search<G: Group + 'static>(default_count: u64) {
    show_logs();
    let first = number_from_environment("AGORA_SEED");
    let count = number_from_environment("AGORA_SEEDS").or(first.map(|_| 1)).unwrap_or(default_count);
    let first = first.unwrap_or_else(|| rand::rng().random_range(0..1 << 40));
    println!("seeds {:?}", first..first + count);
    let outcomes = (first..first + count).into_par_iter().partition_map(|seed| {
        let story = Story::draw(seed);
        match catch_unwind(AssertUnwindSafe(|| tell::<G>(seed, &story, None))) {
            Ok(ending) => Either::Left((story.has_rollback(), ending)),
            Err(_) => {
                println!("AGORA_SEED={seed} replays {story:?}");
                Either::Right(seed)
            }
        }
    });
    let (endings, failed): (Vec<(bool, Ending)>, Vec<u64>) = outcomes;
    let how_many = |is: fn(&(bool, Ending)) -> bool| endings.iter().filter(|it| is(it)).count();
    println!(
        "{count} stories, {} with a rollback: {} ended diverged, {} without a serving member, and {} had a repair",
        how_many(|(has_rollback, _)| *has_rollback),
        how_many(|(_, ending)| ending.has_diverged),
        how_many(|(_, ending)| ending.serving.is_empty()),
        how_many(|(_, ending)| ending.repairs > 0),
    );
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
    assert!(endings.iter().any(|(_, ending)| ending.acknowledged > 0), "no write was acknowledged");
}

#[test]
#[ignore = "slow"]
fn the_broadcast_gives_up_no_last_copy_under_random_rollbacks() {
    search::<Broadcast>(300);
}

#[test]
#[ignore = "slow"]
fn raft_gives_up_no_last_copy_under_random_rollbacks() {
    search::<Raft>(16);
}

fn is_found<G: Group + 'static>(bug: Bug, check: &str) -> bool {
    (0..300).any(|seed| {
        let told = catch_unwind(AssertUnwindSafe(|| tell::<G>(seed, &Story::draw(seed), Some(bug))));
        told.is_err_and(|panic| panic.downcast_ref::<String>().is_some_and(|text| text.starts_with(check)))
    })
}

#[test]
#[ignore = "slow"]
fn each_check_finds_the_bug_that_is_planted_for_it() {
    assert!(is_found::<Broadcast>(Bug::WritesAreChores, LAST_COPY));
    assert!(is_found::<Raft>(Bug::WritesAreChores, LAST_COPY));
    assert!(is_found::<Broadcast>(Bug::NoComparison, DIFFER));
    assert!(is_found::<Broadcast>(Bug::TailIsApplied, FALSE_ALARM));
}

/// Tells a story of three members, in which C stops first, under both protocols and with several seeds.
fn endings(events: &[&[Event]]) -> impl Iterator<Item = Ending> {
    let opening = [Run(Writes, 200), Wait(1200), Kill(C), Wait(1200)];
    let story = Story { members: 3, events: [&opening, &events.concat()[..]].concat() };
    (0..3).flat_map(move |seed| [tell::<Broadcast>(seed, &story, None), tell::<Raft>(seed, &story, None)])
}

const ORDERS: &[Event] = &[Run(Writes, 200), Wait(1200), Run(Chores, 50), Wait(100)];
const WITHOUT_A: &[Event] = &[Kill(A), Swap(B), Start(B), Start(C), Wait(2000)];

#[test]
fn a_fork_is_found_whatever_the_clock_says_and_although_the_log_is_purged() {
    for purge in [&[][..], &[Purge(B), Purge(C), Wait(500)]] {
        for ending in
            endings(&[&[Copy(B)], ORDERS, &[ClockAhead(B, -15_000)], WITHOUT_A, ORDERS, ORDERS, purge])
        {
            assert!(ending.has_diverged && ending.serving.is_empty() && ending.repairs == 0, "{ending:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_fork_outlasts_hundreds_of_restarts() {
    // Restarts are slow to simulate, so one seed for each protocol has to do.
    for ending in endings(&[&[Copy(B)], ORDERS, WITHOUT_A, &[Restarts(Chores, 200)]]).take(2) {
        assert_eq!((ending.serving, ending.left, ending.repairs), (vec![], vec![B, C], 0));
    }
}

#[test]
fn a_machine_that_is_reverted_with_its_memory_begins_a_new_branch() {
    let revert = [Kill(A), Revert, Run(Writes, 50), Start(C), Wait(2000)];
    for ending in endings(&[&[Snapshot(B)], ORDERS, &revert, &[Run(Writes, 3000)]]) {
        assert!(ending.has_diverged && ending.serving.is_empty(), "{ending:?}");
    }
}

/// With this seed, a peer dials the reverted machine and confirms the slot that the machine has just filled anew.
#[test]
fn a_reverted_machine_waits_for_a_marker_after_a_peer_has_dialed_it() {
    let seed = 1_034_954_774_249;
    assert!(tell::<Broadcast>(seed, &Story::draw(seed), None).acknowledged > 0);
}

/// With these seeds, a member accepts an epoch that its rolled-back coordinator forgets, and the others go on in an earlier one.
#[test]
fn a_member_in_a_forgotten_epoch_does_not_serve_beside_its_group() {
    for seed in [174_359_544_104, 174_359_545_008, 174_359_545_052] {
        assert!(tell::<Broadcast>(seed, &Story::draw(seed), None).acknowledged > 0);
    }
}

/// With these seeds, a reverted machine fills a slot anew, so long before the end of its branch that no digest is left.
#[test]
fn a_member_whose_log_no_entry_continues_catches_up_from_a_snapshot() {
    for seed in [311_032_597_608, 311_032_597_659, 311_032_599_427, 311_032_599_671] {
        assert!(tell::<Broadcast>(seed, &Story::draw(seed), None).serving.len() >= 2);
    }
}

#[test]
fn a_fork_that_lacks_no_write_needs_no_operator() {
    for ending in endings(&[&[Copy(B), Run(Chores, 200), Wait(1200)], WITHOUT_A, ORDERS]) {
        assert_eq!((ending.serving, ending.repairs), (vec![A, B, C], 1));
    }
}
