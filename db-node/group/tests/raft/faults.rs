//! Partitions and leadership transfers: a connected majority keeps committing, and no read is stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_group::{Failure, GroupHandle};
use tokio::task::JoinHandle;

use super::group::{Group, add_one, eventually};
use crate::support::{add, number};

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

/// Writes to a member until `stop` is set or a command fails.
fn write_at(handle: GroupHandle, stop: &Arc<AtomicBool>) -> JoinHandle<Result<(), Failure>> {
    let stop = Arc::clone(stop);
    tokio::spawn(async move {
        while !stop.load(Ordering::Relaxed) {
            handle.execute(add("a", 1)).await?;
        }
        Ok(())
    })
}

/// Tolerates a few unknown outcomes, because a stall of the test machine can depose a leader first. A broken
/// transfer would cause them almost every time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_fails_no_command() {
    let group = Group::start(3).await;
    let (mut good, mut bad) = (0, Vec::new());
    while good < 10 {
        let leader = group.leader().await;
        let stop = Arc::new(AtomicBool::new(false));
        let writers = [0, 1, 2].map(|member| write_at(group.handle(member), &stop));
        eventually("another leader", async || {
            group.running[leader].as_ref().unwrap().running.hand_over().await;
            (group.leader().await != leader).then_some(())
        })
        .await;
        stop.store(true, Ordering::Relaxed);
        let mut outcome = Ok(());
        for writer in writers {
            outcome = outcome.and(writer.await.unwrap());
        }
        match outcome {
            Ok(()) => good += 1,
            Err(failure) => bad.push(failure),
        }
        assert!(bad.len() < 5, "{good} clean transfers, and these failures: {bad:?}");
    }
}
