//! Leaders that have an alarm.

use std::time::Duration;

use agora_proto::alarm::Kind;
use tokio::time::sleep;

use super::executor::{self, QUIET};
use super::scenario::{TIMEOUT, with_a_leader, write_within};
use super::world::World;

const A_WHILE: Duration = Duration::from_secs(6);

fn raise(world: &World, at: usize, kind: Kind) {
    world.handle(at).unwrap().alarms().set(kind, Some("why".into()));
}

#[test]
fn leadership_goes_to_a_sound_voter_and_stays_if_there_is_none() {
    for kind in [Kind::Damaged, Kind::Stuck, Kind::Deleted, Kind::Foreign] {
        executor::run(QUIET, async move {
            let (world, leader) = with_a_leader(3).await;
            let sound = (leader + 1) % 3;
            [leader, (leader + 2) % 3].into_iter().for_each(|at| raise(&world, at, kind));
            sleep(A_WHILE).await;
            assert!(world.leads(sound), "{:?}", world.statuses());
            write_within(&world, sound, TIMEOUT).await;
            let term = world.term(sound);
            raise(&world, sound, kind);
            sleep(A_WHILE).await;
            assert_eq!(world.term(sound), term);
        });
    }
}

#[test]
fn a_replaced_node_gets_its_snapshot_only_from_a_node_without_the_damage_mark() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let [replaced, other] = [1, 2].map(|next| (leader + next) % 3);
        for at in [leader, other] {
            world.compact(at);
            raise(&world, at, Kind::Damaged);
        }
        world.lose_disk(replaced);
        sleep(Duration::from_secs(1)).await;
        world.start(replaced).await;
        sleep(A_WHILE).await;
        assert_eq!(world.handle(replaced).unwrap().status().applied, 0);
        world.handle(other).unwrap().alarms().set(Kind::Damaged, None);
        sleep(A_WHILE).await;
        assert_eq!(world.handle(replaced).unwrap().status().not_ready_because, None);
    });
}
