//! Partial connectivity: a member that reaches a quorum makes progress, and so do its neighbours.

use std::time::Duration;

use agora_broadcast::MemberId;
use bytes::Bytes;

use crate::world::World;

const SEED: u64 = 11;

/// Writes at a fixed rate, and periodically syncs all state stores.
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
fn a_bare_quorum_commits_with_one_link_cut() {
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
fn a_member_with_one_neighbour_purges_its_log() {
    const KEPT: u64 = 200;
    let mut world = World::new(5, SEED, |config| config.bounds.keep_log_slots = KEPT);
    world.run_for(Duration::from_millis(500));
    let apart = MemberId(4);
    for other in 1..4 {
        cut_off(&mut world, apart, MemberId(other));
    }
    write(&mut world, MemberId(0), 1_500, 10);
    assert_eq!(world.snapshots_installed, 0, "a snapshot would purge the log anyway");
    let status = world.node(apart).member.as_ref().unwrap().status();
    assert!(status.last.0 > 5 * KEPT, "it follows: {status:?}");
    assert!(status.last.0 - status.base.0 < 2 * KEPT, "{status:?}");
}
