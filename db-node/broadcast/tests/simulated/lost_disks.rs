//! Two disk losses in one group.

use std::time::Duration;

use agora_broadcast::{Body, MemberId};

use crate::world::World;

const SECOND: Duration = Duration::from_secs(1);

fn write(world: &mut World) {
    world.propose(MemberId(0), vec!["x".into()]);
    world.run_for(SECOND);
}

fn group(seed: u64) -> World {
    let mut world = World::new(3, seed, |_| {});
    world.run_for(SECOND);
    // Each member gets to own the next slot.
    (0..=seed % 3).for_each(|_| write(&mut world));
    world
}

#[test]
fn stale_news_of_a_lost_disk_does_not_remove_a_voter_that_the_quorum_needs() {
    for seed in 0..12 {
        let mut world = group(seed);
        world.node_mut(MemberId(0)).paused_until = world.now + 3 * SECOND;
        world.lose_disk(MemberId(2));
        world.run_for(SECOND);
        world.crash(MemberId(1));
        world.return_disk(MemberId(2));
        world.lose_disk(MemberId(1));
        world.run_for(10 * SECOND);
        let before = world.checker.last_delivered();
        write(&mut world);
        assert!(world.checker.last_delivered() > before, "seed {seed}");
        assert!(world.members().all(|member| world.is_voter(member)), "seed {seed}");
    }
}

#[test]
fn the_survivor_reports_a_lost_quorum_until_a_disk_returns() {
    let mut world = group(0);
    let has_lost_quorum = |world: &mut World| {
        world.run_for(5 * SECOND);
        world.node(MemberId(0)).member.as_ref().unwrap().has_lost_quorum()
    };
    world.crash(MemberId(1));
    world.crash(MemberId(2));
    assert!(!has_lost_quorum(&mut world));
    world.lose_disk(MemberId(1));
    assert!(!has_lost_quorum(&mut world));
    world.lose_disk(MemberId(2));
    assert!(has_lost_quorum(&mut world));
    world.return_disk(MemberId(1));
    assert!(!has_lost_quorum(&mut world));
    assert!(world.members().all(|member| world.is_voter(member)));
}

/// m1 and m2 join the group of m0. Its next disk binds m3 and m4, and crashes with an `AskEmpty` in flight.
fn interrupted_bootstrap() -> World {
    let [m0, m1, m3, m4] = [0, 1, 3, 4].map(MemberId);
    let mut world = World::empty(5, 1, |_| {});
    world.members().for_each(|id| world.start(id));
    // Heartbeats would reveal the group too.
    world.network.loses =
        Some(Box::new(move |_, to, body| to >= m3 && !matches!(body, Body::AskEmpty { .. })));
    world.run_for(SECOND / 50);
    assert_eq!(world.node(m1).disk.durable.accepted.counter, 1);

    // The new disk of m0 gets no reply, and the group stays in its first epoch.
    world.network.loses = Some(Box::new(|_, _, body| !matches!(body, Body::AskEmpty { .. })));
    world.run_for(SECOND);
    world.lose_disk(m0);
    world.run_for(SECOND / 50);
    for id in [m3, m4] {
        assert_eq!(world.node(id).disk.durable.bound, Some(world.node(m0).disk.durable.disk));
    }
    world.crash(m0);
    world
}

/// m3 and m4 need to see two other members in the group, so the new disk of m2 must not wait for them.
#[test]
fn a_new_disk_joins_ahead_of_members_bound_to_a_failed_bootstrap() {
    let mut world = interrupted_bootstrap();
    world.run_for(SECOND / 100);
    world.lose_disk(MemberId(2));
    world.network.loses = None;
    world.run_for(3 * SECOND);
    assert!(world.members().skip(1).all(|id| world.is_voter(id)));
}

#[test]
fn a_majority_bound_to_a_failed_bootstrap_joins_once_the_initiator_returns() {
    let mut world = interrupted_bootstrap();
    world.lose_disk(MemberId(2));
    world.network.loses = None;
    world.run_for(SECOND);
    assert!(world.node(MemberId(2)).disk.durable.bound.is_some());
    world.restart(MemberId(0));
    world.run_for(3 * SECOND);
    assert!(world.members().all(|id| world.is_voter(id)));
}
