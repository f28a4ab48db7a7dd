//! Partitions and leadership transfers: a connected majority keeps committing, and no read is stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_group::{Failure, GroupHandle};
use tokio::task::JoinHandle;

use super::group::{Group, add_one, eventually};
use crate::support::number;

/// Continuous writes, and reads that check for staleness.
struct Load {
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Load {
    fn start(writers: &[GroupHandle], readers: &[GroupHandle]) -> Load {
        let (acknowledged, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let mut tasks = Vec::new();
        let (handles, count, until) = (writers.to_vec(), Arc::clone(&acknowledged), Arc::clone(&stop));
        tasks.push(tokio::spawn(async move {
            while !until.load(Ordering::Relaxed) {
                add_one(&handles, "a").await;
                count.fetch_add(1, Ordering::SeqCst);
            }
        }));
        for reader in readers {
            let (reader, count, until) = (reader.clone(), Arc::clone(&acknowledged), Arc::clone(&stop));
            tasks.push(tokio::spawn(async move {
                while !until.load(Ordering::Relaxed) {
                    let before = count.load(Ordering::SeqCst);
                    match reader.query("a".into()).await {
                        Ok(value) => {
                            let value = number(&value);
                            assert!(value >= before, "read {value} after {before} were acknowledged");
                        }
                        Err(Failure::Unavailable(_)) => {}
                        Err(error) => panic!("{error}"),
                    }
                    tokio::task::yield_now().await;
                }
            }));
        }
        Load { acknowledged, stop, tasks }
    }

    async fn some_more(&self) {
        let goal = self.acknowledged.load(Ordering::SeqCst) + 20;
        eventually("more writes", async || (self.acknowledged.load(Ordering::SeqCst) >= goal).then_some(()))
            .await;
    }

    async fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
    }
}

/// The direction in which the leader's links are cut.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cut {
    Outgoing,
    Incoming,
    Both,
}

async fn a_cut_off_leader_is_replaced(cut: Cut) {
    let (group, network) = Group::start_relayed(3).await;
    let leader = group.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let load = Load::start(&others.map(|at| group.handle(at)), &[0, 1, 2].map(|member| group.handle(member)));
    load.some_more().await;
    for other in others {
        if cut != Cut::Incoming {
            network.cut(leader, other);
        }
        if cut != Cut::Outgoing {
            network.cut(other, leader);
        }
    }
    load.some_more().await;
    network.heal();
    load.some_more().await;
    load.finish().await;
    let value = group.value(others[0], "a").await;
    assert_eq!(group.value(leader, "a").await, value, "the old leader has rejoined");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_leader_is_replaced_without_stale_reads() {
    a_cut_off_leader_is_replaced(Cut::Both).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_send_is_replaced_without_stale_reads() {
    a_cut_off_leader_is_replaced(Cut::Outgoing).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_receive_is_replaced_without_stale_reads() {
    a_cut_off_leader_is_replaced(Cut::Incoming).await;
}

/// Only the simulation checks that no election follows, since a stall of the test machine could cause one
/// here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_follower_catches_up() {
    let (group, network) = Group::start_relayed(3).await;
    let leader = group.leader().await;
    let away = (leader + 1) % 3;
    add_one(&[group.handle(leader)], "a").await;
    for other in [leader, (leader + 2) % 3] {
        network.cut(other, away);
        network.cut(away, other);
    }
    // The read times out without a leader, after seconds of pre-votes.
    let read = group.handle(away).query("a".into()).await;
    assert!(matches!(read, Err(Failure::Unavailable(_))), "{read:?}");
    network.heal();
    add_one(&[group.handle(leader)], "a").await;
    assert!(group.value(away, "a").await >= 2, "it missed what was written");
}

/// Only the simulation checks that no command fails meanwhile, since a real leader can be deposed at any time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_transferred_under_load_without_stale_reads() {
    let group = Group::start(3).await;
    let handles = [0, 1, 2].map(|member| group.handle(member));
    let load = Load::start(&handles, &handles);
    for _ in 0..3 {
        let leader = group.leader().await;
        eventually("another leader", async || {
            group.running[leader].as_ref().unwrap().running.transfer_leadership().await;
            (group.leader().await != leader).then_some(())
        })
        .await;
        load.some_more().await;
    }
    load.finish().await;
}
