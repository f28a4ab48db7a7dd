//! Gray failures: writes resume whenever a majority can talk, and a slow link is left alone.

use std::time::Duration;

use agora_group_replica::peer::Lane;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use super::executor::{self, QUIET};
use super::machine::add;
use super::scenario::{number_from_environment, with_a_leader};
use super::world::World;

const GAP_MAX: Duration = Duration::from_secs(5);
/// As long as the database client waits before it asks another node.
const ATTEMPT: Duration = Duration::from_secs(1);

/// Writes commands above the MTU at these members, failing over between them. Returns the longest gap.
async fn longest_gap(world: &World, members: &[usize]) -> Duration {
    let (begun, mut last, mut longest) = (Instant::now(), Instant::now(), Duration::ZERO);
    let mut failures = 0;
    while begun.elapsed() < 2 * GAP_MAX {
        let handle = world.handle(members[failures % members.len()]).unwrap();
        let written = timeout(ATTEMPT, handle.execute(add(&"x".repeat(2000), 1))).await;
        longest = longest.max(last.elapsed());
        match written {
            Ok(Ok(_)) => last = Instant::now(),
            _ => failures += 1,
        }
        sleep(Duration::from_millis(100)).await;
    }
    longest
}

#[test]
fn a_leader_behind_a_black_hole_is_replaced() {
    for (outgoing, incoming) in [(true, true), (true, false), (false, true)] {
        executor::run(QUIET, async move {
            let (world, leader) = with_a_leader(3).await;
            let followers = [1, 2].map(|next| (leader + next) % 3);
            followers.iter().filter(|_| outgoing).for_each(|at| world.network.black_hole(leader, *at));
            followers.iter().filter(|_| incoming).for_each(|at| world.network.black_hole(*at, leader));
            let gap = longest_gap(&world, &followers).await;
            assert!(gap < GAP_MAX, "{gap:?}, outgoing: {outgoing}, incoming: {incoming}");
            world.network.heal();
            world.settle().await;
        });
    }
}

#[test]
fn stalled_connections_that_the_quorum_needs_are_replaced() {
    for lanes in [&[Lane::Bulk][..], &[Lane::Control], &[Lane::Bulk, Lane::Control]] {
        executor::run(QUIET, async move {
            let (world, leader) = with_a_leader(3).await;
            world.kill((leader + 2) % 3);
            lanes.iter().for_each(|lane| world.network.stall(leader, (leader + 1) % 3, *lane));
            let gap = longest_gap(&world, &[leader]).await;
            assert!(gap < GAP_MAX, "{gap:?} with {lanes:?}");
        });
    }
}

#[test]
fn a_slow_link_that_makes_progress_is_not_reconnected() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let (slow, dials, begun) = ((leader + 1) % 3, world.network.dials(), Instant::now());
        world.network.throttle(slow, 8000);
        world.handle(leader).unwrap().execute(add(&"x".repeat(60_000), 1)).await.unwrap();
        while world.handle(slow).unwrap().query("a".into()).await.is_err() {
            assert!(begun.elapsed() < 4 * GAP_MAX);
        }
        assert!(begun.elapsed() > GAP_MAX, "the link was not slow");
        assert_eq!(world.network.dials(), dials);
    });
}

#[test]
#[ignore = "slow"]
fn a_connected_majority_writes_whatever_the_other_links_do() {
    for seed in 0..number_from_environment("AGORA_SEEDS").unwrap_or(12) {
        executor::run(QUIET, async move {
            let (world, _) = with_a_leader(5).await;
            let (mut random, mut members) = (StdRng::seed_from_u64(seed), [0, 1, 2, 3, 4]);
            members.shuffle(&mut random);
            let majority = &members[..3];
            for (from, to) in members.iter().flat_map(|from| members.map(|to| (*from, to))) {
                match random.random_range(0..6) {
                    _ if majority.contains(&from) && majority.contains(&to) => {}
                    0 => world.network.cut(from, to),
                    1 => world.network.black_hole(from, to),
                    2 => world.network.stall(from, to, Lane::Bulk),
                    _ => {}
                }
            }
            let gap = longest_gap(&world, &members).await;
            assert!(gap < GAP_MAX, "{gap:?} with seed {seed}: {:?}", world.statuses());
            world.network.heal();
            world.settle().await;
        });
    }
}
