//! Failover when the leader has died and the logs of its followers differ, and leadership transfer.

use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::executor::{self, QUIET};
use super::history::{Call, Outcome};
use super::scenario::{TIMEOUT, with_a_leader, write_within};
use super::world::World;

/// Long enough to send a heartbeat or entry to all, and less than half the failure timeout.
const SHORT_WAIT: Duration = Duration::from_millis(120);

/// A group of five whose leader crashes after replicating an entry only to member `leader + ahead`. Also
/// returns the leader.
async fn with_a_dead_leader(ahead: usize) -> (Rc<World>, usize) {
    let (world, leader) = with_a_leader(5).await;
    // Lets the backoff from the first election expire.
    sleep(Duration::from_secs(10)).await;
    let behind = (1..5).filter(|offset| *offset != ahead);
    behind.for_each(|offset| world.network.withhold_entries(leader, (leader + offset) % 5));
    world.add_at(leader);
    sleep(SHORT_WAIT).await;
    world.kill(leader);
    world.network.heal();
    (world, leader)
}

/// Waits for a member with this role, and returns it with the elapsed time.
async fn next(world: &World, role: &str) -> (usize, Duration) {
    let begun = Instant::now();
    loop {
        if let Some(member) = (0..5).find(|at| world.role(*at) == Some(role)) {
            return (member, begun.elapsed());
        }
        assert!(begun.elapsed() < TIMEOUT, "{:?}", world.statuses());
        sleep(Duration::from_millis(1)).await;
    }
}

#[test]
fn a_killed_leader_is_replaced_within_100_ms_wherever_the_longest_log_is() {
    for offset in 1..5 {
        executor::run(QUIET, async move {
            let (world, dead) = with_a_dead_leader(offset).await;
            let begun = Instant::now();
            let (leader, _) = next(&world, "leader").await;
            write_within(&world, leader, TIMEOUT).await;
            assert!(begun.elapsed() < Duration::from_millis(100), "after {:?}", begun.elapsed());
            world.start(dead).await;
            world.settle().await;
        });
    }
}

#[test]
fn failover_succeeds_if_the_longest_log_reaches_no_quorum() {
    executor::run(QUIET, async {
        let (world, dead) = with_a_dead_leader(4).await;
        let [first, second, third, ahead] = [1, 2, 3, 4].map(|offset| (dead + offset) % 5);
        [second, third].into_iter().for_each(|other| world.network.cut(ahead, other));
        let (leader, took) = next(&world, "leader").await;
        assert!(leader != ahead && took < Duration::from_millis(500), "{leader} after {took:?}");
        write_within(&world, first, Duration::from_secs(1)).await;
    });
}

/// Its pre-votes change no term, so the others keep seeing the same dead leader.
#[test]
fn failover_succeeds_if_the_longest_log_cannot_send_requests() {
    executor::run(QUIET, async {
        let (world, dead) = with_a_dead_leader(4).await;
        world.network.mute((dead + 4) % 5);
        let (_, took) = next(&world, "candidate").await;
        assert!(took < Duration::from_millis(300), "after {took:?}");
        write_within(&world, (dead + 1) % 5, Duration::from_secs(1)).await;
    });
}

/// Writes at a member until well after a short wait, and fails if any write does. Returns the maximum latency.
async fn longest_write(world: &World, at: usize) -> Duration {
    let (handle, end) = (world.handle(at).unwrap(), Instant::now() + 2 * SHORT_WAIT);
    let mut longest = Duration::ZERO;
    while Instant::now() < end {
        let begun = Instant::now();
        let outcome = world.call(&handle, "a", Call::Add).await;
        assert!(matches!(outcome, Outcome::Answered(_)), "{outcome:?} at {at}: {:?}", world.statuses());
        longest = longest.max(begun.elapsed());
    }
    longest
}

#[test]
fn leadership_transfer_fails_no_command_and_hardly_delays_any() {
    executor::run(QUIET, async {
        let (world, mut leader) = with_a_leader(3).await;
        for _ in 0..3 {
            let writers = join_all((0..3).map(|at| longest_write(&world, at)));
            let transfer = async {
                sleep(SHORT_WAIT).await;
                let (handle, running) = world.members.borrow_mut()[leader].running.take().unwrap();
                running.transfer_leadership().await;
                world.members.borrow_mut()[leader].running = Some((handle, running));
            };
            let (longest, ()) = futures::join!(writers, transfer);
            assert!(longest.iter().all(|took| *took < Duration::from_millis(100)), "{longest:?}");
            leader = (0..3).find(|at| *at != leader && world.leads(*at)).expect("no other member leads");
        }
    });
}

#[test]
fn a_graceful_shutdown_of_the_leader_fails_no_command_and_hardly_delays_any() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let writers = join_all((1..3).map(|offset| longest_write(&world, (leader + offset) % 3)));
        let stop = async {
            sleep(SHORT_WAIT).await;
            world.stop(leader).await;
        };
        let (longest, ()) = futures::join!(writers, stop);
        assert!(longest.iter().all(|took| *took < Duration::from_millis(100)), "{longest:?}");
    });
}

/// Only the leader reaches a majority, so its successor can't win.
#[test]
fn the_group_recovers_from_a_failed_leadership_transfer() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let followers = [1, 2].map(|behind| (leader + behind) % 3);
        followers.into_iter().for_each(|at| world.network.mute(at));
        let (handle, running) = world.members.borrow_mut()[leader].running.take().unwrap();
        running.transfer_leadership().await;
        world.members.borrow_mut()[leader].running = Some((handle, running));
        write_within(&world, leader, Duration::from_secs(4)).await;
    });
}
