//! Log time follows the median clock, not an outlier.

use std::time::Duration;

use agora_broadcast::{Body, MemberId};
use bytes::Bytes;

use crate::world::World;

const TEN_MINUTES_MS: i64 = 10 * 60 * 1000;

/// All members restart after a power failure, one with its clock two hours ahead. The epoch changes within
/// milliseconds, while the first heartbeats may be lost because connections are not up yet.
#[test]
fn a_wrong_clock_at_startup_does_not_move_log_time() {
    for seed in 0..10_u16 {
        let (wrong, right) = (MemberId(seed % 5), MemberId((seed + 1) % 5));
        let mut world = World::new(5, seed.into(), |_| {});
        world.run_for(Duration::from_millis(200));
        let members: Vec<MemberId> = world.members().collect();
        members.iter().for_each(|id| world.crash(*id));
        world.node_mut(wrong).clock_offset_ms = 12 * TEN_MINUTES_MS;
        world.network.loses = Some(Box::new(|_, _, body| matches!(body, Body::Heartbeat { .. })));
        members.iter().for_each(|id| world.restart(*id));
        // Constant load makes every owner assign as soon as it can.
        for round in 0..150_u64 {
            if round == 10 {
                world.network.loses = None;
            }
            for id in &members {
                world.propose(*id, vec![Bytes::copy_from_slice(&round.to_be_bytes())]);
            }
            world.run_for(Duration::from_millis(4));
        }
        assert!(world.checker.last_delivered().0 > 20, "too few writes for a meaningful test");
        let off = world.checker.last_time_ms().abs_diff(world.clock(right).wall_ms);
        assert!(off <= 1_500, "seed {seed}: the group's time is {off} ms off");
    }
}

#[test]
fn a_clock_step_does_not_move_log_time() {
    for (wrong, ahead_ms) in [(0, TEN_MINUTES_MS), (2, TEN_MINUTES_MS), (4, -TEN_MINUTES_MS)] {
        let mut world = World::new(5, 7, |_| {});
        world.run_for(Duration::from_millis(500));
        let (wrong, right) = (MemberId(wrong), MemberId(1));
        world.node_mut(wrong).clock_offset_ms = ahead_ms;
        // The skewed member keeps sequencing until it is excluded.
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
        assert!(world.checker.last_delivered().0 > 100, "too few writes for a meaningful test");
    }
}
