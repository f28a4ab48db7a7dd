//! Disks that are lost at the worst time.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;

use super::disks::Disks;
use super::executor::{self, QUIET};
use super::scenario::with_a_leader;
use super::world::World;

#[test]
fn bootstrap_survives_the_first_leader_losing_its_disk_right_after_the_vote() {
    for seed in 0..16 {
        executor::run(seed, async move {
            let world = World::new(3, Disks::Honest).await;
            // Its first entries reach one follower, or none.
            world.network.withhold_entries(0, 1);
            if seed % 4 != 0 {
                world.network.withhold_entries(0, 2);
            }
            while !world.leads(0) {
                sleep(Duration::from_millis(1)).await;
            }
            sleep(Duration::from_millis(seed * 2)).await;
            world.lose_disk(0);
            sleep(Duration::from_millis(10)).await;
            world.network.heal();
            world.start(0).await;
            world.settle().await;
        });
    }
}

/// Member 0 has a cluster file that lists it alone.
async fn grown_from_one_to_three() -> Rc<World> {
    let world = World::new(1, Disks::Honest).await;
    for _ in 0..2 {
        world.settle().await;
        world.add().await;
    }
    world.settle().await;
    world
}

#[test]
fn the_wiped_first_member_of_a_grown_group_rejoins_it() {
    for seed in 0..8 {
        executor::run(seed, async {
            let world = grown_from_one_to_three().await;
            world.lose_disk(0);
            sleep(Duration::from_secs(5)).await;
            world.start(0).await;
            // A group of its own would answer with other counters.
            world.settle().await;
        });
    }
}

#[test]
fn a_first_member_that_bootstrapped_while_cut_off_says_so() {
    executor::run(QUIET, async {
        let world = grown_from_one_to_three().await;
        world.lose_disk(0);
        (1..3).for_each(|from| world.network.cut(from, 0));
        world.start(0).await;
        sleep(Duration::from_secs(5)).await;
        world.network.heal();
        sleep(Duration::from_secs(30)).await;
        let why = world.handle(0).unwrap().status().not_ready_because.unwrap();
        assert!(why.contains("another group has it as a member"), "{why}");
    });
}

#[test]
fn the_last_empty_node_to_start_also_waits_for_a_survivors_call() {
    executor::run(QUIET, async {
        let (world, _) = with_a_leader(3).await;
        world.add().await;
        world.settle().await;
        for at in 0..3 {
            world.lose_disk(at);
            world.network.cut(3, at);
        }
        for (at, pause_ms) in [(0, 0), (1, 5000), (2, 350)] {
            world.start(at).await;
            sleep(Duration::from_millis(pause_ms)).await;
        }
        assert!((0..3).all(|at| world.term(at) == Some(0)), "{:?}", world.statuses());
    });
}

#[test]
fn a_stale_file_of_empty_nodes_bootstraps_no_group_beside_a_survivor() {
    executor::run(QUIET, async {
        let (world, _) = with_a_leader(3).await;
        world.add().await;
        world.settle().await;
        (0..3).for_each(|at| world.lose_disk(at));
        sleep(Duration::from_secs(5)).await;
        // Only the others hear from the survivor.
        world.network.cut(3, 0);
        for at in 0..3 {
            world.start(at).await;
        }
        sleep(Duration::from_secs(10)).await;
        assert!((0..3).all(|at| world.term(at) == Some(0)), "{:?}", world.statuses());
    });
}

#[test]
fn the_survivor_of_a_lost_majority_points_to_recovery() {
    for behind_leader in 0..3 {
        executor::run(QUIET, async move {
            let (world, leader) = with_a_leader(3).await;
            let [survivor, wiped @ ..] = [0, 1, 2].map(|next| (leader + behind_leader + next) % 3);
            wiped.into_iter().for_each(|at| world.lose_disk(at));
            for at in wiped {
                world.start(at).await;
            }
            sleep(Duration::from_secs(5)).await;
            let why = world.handle(survivor).unwrap().status().not_ready_because;
            assert!(why.is_some_and(|why| why.contains("lost their disks")), "{:?}", world.statuses());
            assert!((0..3).all(|at| !world.leads(at)), "{:?}", world.statuses());
        });
    }
}
