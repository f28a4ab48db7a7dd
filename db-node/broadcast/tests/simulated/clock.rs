//! The group's time follows the clocks that agree, and not one that was set wrong.

use std::time::Duration;

use agora_broadcast::{Body, MemberId};
use bytes::Bytes;

use crate::world::World;

const TEN_MINUTES_MS: i64 = 10 * 60 * 1000;

/// All start again at once, after a power failure, and one's clock is two hours ahead. Epochs change within milliseconds, and the first
/// heartbeats may be lost with connections that are not there yet.
#[test]
fn a_member_that_starts_with_a_wrong_clock_gives_no_slot_its_time() {
    for seed in 0..10_u16 {
        let (wrong, right) = (MemberId(seed % 5), MemberId((seed + 1) % 5));
        let mut world = World::new(5, seed.into(), |_| {});
        world.run_for(Duration::from_millis(200));
        let members: Vec<MemberId> = world.members().collect();
        members.iter().for_each(|id| world.crash(*id));
        world.node_mut(wrong).clock_offset_ms = 12 * TEN_MINUTES_MS;
        world.network.loses = Some(Box::new(|_, _, body| matches!(body, Body::Heartbeat { .. })));
        members.iter().for_each(|id| world.restart(*id));
        // Someone waits all the time, so whoever has the turn takes it.
        for round in 0..150_u64 {
            if round == 10 {
                world.network.loses = None;
            }
            for id in &members {
                world.propose(*id, vec![Bytes::copy_from_slice(&round.to_be_bytes())]);
            }
            world.run_for(Duration::from_millis(4));
        }
        assert!(world.checker.last_delivered().0 > 20, "it says little if nothing was written");
        let off = world.checker.last_time_ms().abs_diff(world.clock(right).wall_ms);
        assert!(off <= 1_500, "seed {seed}: the group's time is {off} ms off");
    }
}

#[test]
fn a_clock_that_was_set_wrong_takes_the_groups_time_nowhere() {
    for (wrong, ahead_ms) in [(0, TEN_MINUTES_MS), (2, TEN_MINUTES_MS), (4, -TEN_MINUTES_MS)] {
        let mut world = World::new(5, 7, |_| {});
        world.run_for(Duration::from_millis(500));
        let (wrong, right) = (MemberId(wrong), MemberId(1));
        world.node_mut(wrong).clock_offset_ms = ahead_ms;
        // The wrong one has turns until the others have noticed.
        for n in 0..500_u64 {
            for id in world.members() {
                world.propose(id, vec![Bytes::copy_from_slice(&n.to_be_bytes())]);
            }
            world.run_for(Duration::from_millis(1));
            if world.checker.last_delivered().0 == 0 {
                continue;
            }
            let off = world.checker.last_time_ms().abs_diff(world.clock(right).wall_ms);
            assert!(
                off <= 1_500,
                "{wrong}'s clock is {ahead_ms} ms ahead, and the group's {off} ms off, {n} ms later"
            );
        }
        assert!(world.checker.last_delivered().0 > 100, "it says little if nothing was written");
    }
}
