//! Who leads when the leader has died: the follower with the most of the log, or another one if that can't win.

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
    behind.for_each(|place| world.network.cut(leader, (leader + place) % 5));
    // What is held back arrives when the cut is mended: a heartbeat, behind which the leader has sent them nothing.
    sleep(A_MOMENT).await;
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
fn the_follower_with_the_most_of_the_log_is_elected_whosever_turn_it_is() {
    for place in 1..5 {
        executor::run(QUIET, async move {
            let (world, dead) = with_a_dead_leader(place).await;
            let ahead = (dead + place) % 5;
            // Before the last one's own turn would come. Then only a disk that stands still lets another one win.
            let (candidate, took) = next(&world, "candidate").await;
            assert!(
                candidate == ahead && took < Duration::from_millis(45),
                "{candidate} after {took:?}, not {ahead}"
            );
            let (leader, took) = next(&world, "leader").await;
            assert!(leader == ahead || took > Duration::from_millis(200), "{leader} after {took:?}");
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
