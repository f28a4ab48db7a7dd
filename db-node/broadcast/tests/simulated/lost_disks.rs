//! Two disk losses among three members.

use std::time::Duration;

use agora_broadcast::MemberId;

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
