//! Followers that are behind and hard to help: slow ones, and those that take no snapshot or only a part of one.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agora_proto::peer::packet::Body;
use agora_proto::raft::RaftReply;
use agora_proto::raft::raft_reply::Body as Reply;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::executor;
use super::tests::{PATIENCE, QUIET, is_written, with_a_leader};
use super::world::World;

/// Gives a follower an empty disk when the leader's log is purged, and has it seem to refuse each first piece of a snapshot. Counts them.
async fn refuses_snapshots(world: &Rc<World>, leader: usize) -> Arc<AtomicUsize> {
    let (follower, refused) = ((leader + 1) % 3, Arc::new(AtomicUsize::new(0)));
    world.compact(leader);
    sleep(Duration::from_secs(1)).await;
    let counts = Arc::clone(&refused);
    let no_room = move |reply: &mut Body| {
        if let Body::Payload(payload) = reply
            && let Some(Reply::Snapshot(_)) = RaftReply::decode(payload.clone()).unwrap().body
        {
            *reply = Body::Failed("no room".into());
            counts.fetch_add(1, Ordering::Relaxed);
        }
    };
    world.network.forge_packets(follower, no_room);
    world.lose_disk(follower);
    world.start(follower).await;
    refused
}

#[test]
fn a_follower_with_a_slow_disk_keeps_up_with_one_small_write_after_the_other() {
    const SYNC_TAKES: Duration = Duration::from_secs(1);
    const WRITES: u32 = 1000;
    executor::run(QUIET, async {
        let (world, _) = with_a_leader(3).await;
        world.has_whole_messages.set(true);
        for at in 0..3 {
            world.stop(at).await;
            world.start(at).await;
        }
        world.settle().await;
        let leader = (0..3).find(|at| world.leads(*at)).unwrap();
        let (slow, begun) = ((leader + 1) % 3, Instant::now());
        world.slow_down(slow, SYNC_TAKES);
        for _ in 0..WRITES {
            is_written(&world, leader, PATIENCE).await;
        }
        let [all, has] = [leader, slow].map(|at| world.handle(at).unwrap().status().last);
        let behind = begun.elapsed() / WRITES * u32::try_from(all - has).unwrap();
        assert!(behind < SYNC_TAKES * 2, "it lacks the writes of {behind:?}, of {:?}", begun.elapsed());
    });
}

/// For each one the leader copies its state.
#[test]
fn a_follower_that_refuses_snapshots_is_seldom_sent_one_and_no_log_is_kept_for_it() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let refused = refuses_snapshots(&world, leader).await;
        let (begun, first) = (Instant::now(), || world.handle(leader).unwrap().status().first);
        let before = first();
        // Enough for a snapshot, and for more than stays behind one.
        for _ in 0..1150 {
            is_written(&world, leader, PATIENCE).await;
        }
        // Until nobody waits for its predecessor any more.
        sleep(Duration::from_secs(35)).await;
        assert!(first() > before, "{:?}", world.statuses());
        let refused = refused.load(Ordering::Relaxed) as u64;
        assert!(
            (2..10 + begun.elapsed().as_secs() / 5).contains(&refused),
            "{refused} in {:?}",
            begun.elapsed()
        );
        world.network.forge((leader + 1) % 3, None);
        world.settle().await;
    });
}

#[test]
fn a_part_of_a_snapshot_whose_rest_does_not_come_is_removed() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let files = || world.scratch.path().read_dir().unwrap().count();
        refuses_snapshots(&world, leader).await;
        sleep(Duration::from_secs(2)).await;
        [leader, (leader + 2) % 3].into_iter().for_each(|at| world.kill(at));
        sleep(Duration::from_secs(30)).await;
        assert_eq!(files(), 1);
        sleep(Duration::from_secs(35)).await;
        assert_eq!(files(), 0);
    });
}
