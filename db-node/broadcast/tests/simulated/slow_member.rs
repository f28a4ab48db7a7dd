//! A member whose messages are late delays its own writes, and few of the others'.

use std::time::Duration;

use agora_broadcast::MemberId;

use super::broken_rules::{ms, propose};
use crate::world::World;

const SLOW: MemberId = MemberId(1);
const DEAD: MemberId = MemberId(3);
const WRITES: usize = 51;

fn median_write_latency(world: &mut World, at: MemberId) -> Duration {
    let mut latencies = Vec::new();
    for _ in 0..WRITES {
        let began = world.now;
        propose(world, at, "x");
        assert_eq!(world.node(at).refused, 0);
        while !world.node(at).unanswered.is_empty() {
            assert!(world.now - began < ms(5000), "a write at {at} is never answered");
            world.run_for(Duration::from_micros(100));
        }
        latencies.push(world.now - began);
        world.run_for(ms(20));
    }
    latencies.sort();
    latencies[WRITES / 2]
}

#[test]
fn a_slow_member_delays_few_writes_of_the_others_while_one_is_dead() {
    for seed in 0..10 {
        let mut world = World::new(5, seed, |_| {});
        world.crash(DEAD);
        world.run_for(ms(2000));
        let usual = median_write_latency(&mut world, SLOW);
        world.network.late[usize::from(SLOW.0)] = ms(25);
        for at in world.members().filter(|at| *at != DEAD) {
            let median = median_write_latency(&mut world, at);
            let is_delayed = median > usual + ms(5);
            assert_eq!(is_delayed, at == SLOW, "seed {seed}: {median:?} at {at}, usually {usual:?}");
        }
    }
}
