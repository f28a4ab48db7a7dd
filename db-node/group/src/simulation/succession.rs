//! Failover when the leader has died and the logs of its followers differ.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::executor;
use super::tests::{PATIENCE, QUIET, is_written, with_a_leader};
use super::world::World;

/// Enough for a heartbeat, or an entry, to be sent to all; twice that is less than a leader's silence is borne.
const A_MOMENT: Duration = Duration::from_millis(120);

/// A group of five whose leader dies with an entry that only one follower has, so many seats behind its own. Returns its own.
async fn with_a_dead_leader(ahead: usize) -> (Rc<World>, usize) {
    let (world, leader) = with_a_leader(5).await;
    // One that has lasted: the others have forgotten their earlier tries.
    sleep(Duration::from_secs(10)).await;
    let behind = (1..5).filter(|place| *place != ahead);
    behind.for_each(|place| world.network.withhold_entries(leader, (leader + place) % 5));
    world.add_at(leader);
    sleep(A_MOMENT).await;
    world.kill(leader);
    world.network.mend();
    (world, leader)
}

/// The next member that has this role, and how long that took.
async fn next(world: &World, role: &str) -> (usize, Duration) {
    let begun = Instant::now();
    loop {
        if let Some(member) = (0..5).find(|at| world.role(*at) == Some(role)) {
            return (member, begun.elapsed());
        }
        assert!(begun.elapsed() < PATIENCE, "{:?}", world.statuses());
        sleep(Duration::from_millis(1)).await;
    }
}

#[test]
fn a_killed_leader_is_replaced_within_100_ms_whoever_has_the_longest_log() {
    for place in 1..5 {
        executor::run(QUIET, async move {
            let (world, dead) = with_a_dead_leader(place).await;
            let begun = Instant::now();
            let (leader, _) = next(&world, "leader").await;
            is_written(&world, leader, PATIENCE).await;
            assert!(begun.elapsed() < Duration::from_millis(100), "after {:?}", begun.elapsed());
            world.start(dead).await;
            world.settle().await;
        });
    }
}

#[test]
fn another_follower_is_elected_if_the_one_with_the_most_reaches_no_majority() {
    executor::run(QUIET, async {
        let (world, dead) = with_a_dead_leader(4).await;
        let [first, second, third, ahead] = [1, 2, 3, 4].map(|place| (dead + place) % 5);
        [second, third].into_iter().for_each(|other| world.network.cut(ahead, other));
        let (leader, took) = next(&world, "leader").await;
        assert!(leader != ahead && took < Duration::from_millis(500), "{leader} after {took:?}");
        is_written(&world, first, Duration::from_secs(1)).await;
    });
}

/// Its tries change no term, so all that the others see is the same dead leader, again and again.
#[test]
fn another_follower_is_elected_if_the_one_with_the_most_can_call_nobody() {
    executor::run(QUIET, async {
        let (world, dead) = with_a_dead_leader(4).await;
        world.network.muzzle((dead + 4) % 5);
        let (_, took) = next(&world, "candidate").await;
        assert!(took < Duration::from_millis(300), "after {took:?}");
        is_written(&world, (dead + 1) % 5, Duration::from_secs(1)).await;
    });
}

/// Only the leader reaches a majority, so its successor can't win.
#[test]
fn the_group_recovers_from_a_failed_leadership_transfer() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let followers = [1, 2].map(|behind| (leader + behind) % 3);
        followers.into_iter().for_each(|at| world.network.muzzle(at));
        let (handle, running) = world.members.borrow_mut()[leader].running.take().unwrap();
        running.hand_over().await;
        world.members.borrow_mut()[leader].running = Some((handle, running));
        is_written(&world, leader, Duration::from_secs(4)).await;
    });
}
