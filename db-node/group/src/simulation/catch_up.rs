//! Catch-up of followers that are slow, reject snapshots, or receive only part of one.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agora_proto::peer::packet::Body;
use agora_proto::raft::RaftReply;
use agora_proto::raft::raft_reply::Body as Reply;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::executor::{self, QUIET};
use super::scenario::{TIMEOUT, with_a_leader, write_within};
use super::world::World;

/// Purges the leader's log, wipes a follower, and makes it appear to reject every snapshot. Returns the count
/// of rejections.
async fn refuses_snapshots(world: &Rc<World>, leader: usize) -> Arc<AtomicUsize> {
    let (follower, refused) = ((leader + 1) % 3, Arc::new(AtomicUsize::new(0)));
    world.compact(leader);
    sleep(Duration::from_secs(1)).await;
    let counts = Arc::clone(&refused);
    let disk_full = move |reply: &mut Body| {
        if let Body::Payload(payload) = reply
            && let Some(Reply::Snapshot(_)) = RaftReply::decode(payload.clone()).unwrap().body
        {
            *reply = Body::Failed("disk full".into());
            counts.fetch_add(1, Ordering::Relaxed);
        }
    };
    world.network.forge_packets(follower, disk_full);
    world.lose_disk(follower);
    world.start(follower).await;
    refused
}

#[test]
fn a_follower_with_a_slow_disk_keeps_up_with_sequential_writes() {
    const SYNC_LATENCY: Duration = Duration::from_secs(1);
    const WRITES: u32 = 1000;
    executor::run(QUIET, async {
        let (world, _) = with_a_leader(3).await;
        world.has_full_size_messages.set(true);
        for at in 0..3 {
            world.stop(at).await;
            world.start(at).await;
        }
        world.settle().await;
        let leader = (0..3).find(|at| world.leads(*at)).unwrap();
        let (slow, begun) = ((leader + 1) % 3, Instant::now());
        world.slow_down(slow, SYNC_LATENCY);
        for _ in 0..WRITES {
            write_within(&world, leader, TIMEOUT).await;
        }
        let [all, has] = [leader, slow].map(|at| world.handle(at).unwrap().status().last);
        let behind = begun.elapsed() / WRITES * u32::try_from(all - has).unwrap();
        assert!(behind < SYNC_LATENCY * 2, "it lacks the writes of {behind:?}, of {:?}", begun.elapsed());
    });
}

/// Each attempt costs the leader a copy of its state.
#[test]
#[ignore = "slow"]
fn rejected_snapshots_back_off_and_retain_no_log() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let refused = refuses_snapshots(&world, leader).await;
        let (begun, first) = (Instant::now(), || world.handle(leader).unwrap().status().first);
        let before = first();
        // Enough to trigger a snapshot and exceed the retained entries.
        for _ in 0..1150 {
            write_within(&world, leader, TIMEOUT).await;
        }
        // Until the log retention for its predecessor expires.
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
fn an_abandoned_partial_snapshot_is_deleted() {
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

#[test]
fn a_snapshot_takes_far_fewer_round_trips_than_it_has_chunks() {
    const CHUNKS: u32 = 300;
    const LATENCY: Duration = Duration::from_millis(20);
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let (follower, handle) = ((leader + 1) % 3, world.handle(leader).unwrap());
        for number in 0..CHUNKS {
            handle.execute(super::machine::add(&format!("{number:01024}"), 1)).await.unwrap();
        }
        world.compact(leader);
        sleep(Duration::from_secs(1)).await;
        world.network.set_latency(LATENCY);
        world.lose_disk(follower);
        world.start(follower).await;
        let (begun, applied) = (Instant::now(), handle.status().applied);
        while world.handle(follower).unwrap().status().applied < applied {
            assert!(begun.elapsed() < 2 * LATENCY * CHUNKS / 2, "{:?}", world.statuses());
            sleep(LATENCY).await;
        }
    });
}

#[test]
#[ignore = "slow"]
fn all_nodes_keep_the_log_for_an_absent_follower_while_they_have_a_budget() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let keepers = [leader, (leader + 1) % 3].map(|at| world.handle(at).unwrap());
        keepers.iter().for_each(|keeper| keeper.retention().set_budget(1 << 20));
        world.kill((leader + 2) % 3);
        let lacked = keepers[0].status().last + 1;
        for _ in 0..1150 {
            write_within(&world, leader, TIMEOUT).await;
        }
        sleep(Duration::from_secs(40)).await;
        assert!(keepers.iter().all(|keeper| keeper.status().first <= lacked), "{:?}", world.statuses());
        keepers.iter().for_each(|keeper| keeper.retention().set_budget(0));
        sleep(Duration::from_secs(2)).await;
        assert!(keepers.iter().all(|keeper| keeper.status().first > lacked), "{:?}", world.statuses());
    });
}

#[test]
fn an_idle_group_purges_on_request_once_it_has_waited_for_an_absent_follower() {
    const PATIENCE: Duration = Duration::from_secs(6);
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let (keepers, absent) =
            ([leader, (leader + 1) % 3].map(|at| world.handle(at).unwrap()), (leader + 2) % 3);
        world.kill(absent);
        write_within(&world, leader, TIMEOUT).await;
        sleep(Duration::from_secs(1)).await;
        let end = keepers[0].status().last + 1;
        keepers.iter().for_each(|keeper| keeper.purge_log(end, PATIENCE));
        for first in [0, end] {
            sleep(PATIENCE * 3 / 4).await;
            assert_eq!(keepers.each_ref().map(|keeper| keeper.status().first), [first; 2]);
        }
        world.start(absent).await;
        world.settle().await;
    });
}
