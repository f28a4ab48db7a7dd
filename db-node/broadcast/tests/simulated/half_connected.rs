//! Members that do not all hear each other. Whoever talks to a majority goes on, and so do those whom it talks to.

use std::time::Duration;

use agora_broadcast::MemberId;
use bytes::Bytes;

use crate::world::World;

const SEED: u64 = 11;

/// One of them writes so often, with such pauses, and all get their states to disk now and then.
fn write(world: &mut World, writer: MemberId, rounds: u64, every_ms: u64) {
    for round in 0..rounds {
        world.propose(writer, vec![Bytes::copy_from_slice(&round.to_be_bytes())]);
        world.run_for(Duration::from_millis(every_ms));
        if round % 50 == 0 {
            world.members().for_each(|id| world.sync_state(id));
        }
    }
}

fn cut_off(world: &mut World, one: MemberId, other: MemberId) {
    world.network.cut(one, other);
    world.network.cut(other, one);
}

#[test]
fn a_bare_majority_goes_on_though_two_of_it_do_not_hear_each_other() {
    const UNCOMMITTED: u64 = 16;
    let mut world = World::new(5, SEED, |config| config.bounds.max_uncommitted_slots = UNCOMMITTED);
    world.run_for(Duration::from_millis(500));
    world.crash(MemberId(3));
    world.crash(MemberId(4));
    write(&mut world, MemberId(0), 1_000, 2);
    cut_off(&mut world, MemberId(1), MemberId(2));
    write(&mut world, MemberId(0), 500, 2);
    let before = world.checker.last_delivered().0;
    write(&mut world, MemberId(0), 1_500, 2);
    let after = world.checker.last_delivered().0;
    assert!(after > before + 4 * UNCOMMITTED, "{before} slots before, {after} three seconds later");
}

#[test]
fn a_member_that_hears_one_other_only_drops_its_log_as_all_do() {
    const KEPT: u64 = 200;
    let mut world = World::new(5, SEED, |config| config.bounds.keep_log_slots = KEPT);
    world.run_for(Duration::from_millis(500));
    let apart = MemberId(4);
    for other in 1..4 {
        cut_off(&mut world, apart, MemberId(other));
    }
    write(&mut world, MemberId(0), 1_500, 10);
    assert_eq!(world.snapshots_installed, 0, "a snapshot drops the log whatever is known of it");
    let status = world.node(apart).member.as_ref().unwrap().status();
    assert!(status.last.0 > 5 * KEPT, "it follows: {status:?}");
    assert!(status.last.0 - status.base.0 < 2 * KEPT, "{status:?}");
}
