//! Building blocks of the scripted scenarios.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::disks::Disks;
use super::history::{Call, Outcome};
use super::world::World;

/// Generous, because unlucky disks and elections take seconds, and virtual time is free.
pub(super) const TIMEOUT: Duration = Duration::from_secs(50);

pub(super) fn number_from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

pub(super) async fn with_a_leader(count: usize) -> (Rc<World>, usize) {
    let world = World::new(count, Disks::Honest).await;
    world.settle().await;
    let leader = (0..count).find(|at| world.leads(*at)).unwrap();
    (world, leader)
}

/// Retries a write on a member, and asserts that it succeeds in time.
pub(super) async fn write_within(world: &World, at: usize, within: Duration) {
    let (handle, begun) = (world.handle(at).unwrap(), Instant::now());
    while !matches!(world.call(&handle, "a", Call::Add).await, Outcome::Answered(_)) {
        assert!(begun.elapsed() < within, "nothing is written: {:?}", world.statuses());
        sleep(Duration::from_millis(50)).await;
    }
}
