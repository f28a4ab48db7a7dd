//! Links that are cut, and leaders that leave: while a majority can talk, commands are carried out, and no member ever answers
//! a read from before a write that was acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_group::{Failure, GroupHandle};
use tokio::task::JoinHandle;

use super::group::{Group, add_one, eventually};
use crate::support::{add, number};

/// Writes and reads that go on all the time, and check each other.
struct Load {
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Load {
    /// Writes through these members, reads through those.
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

/// Which of a leader's links are cut, seen from it.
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
    network.mend();
    load.some_more().await;
    load.finish().await;
    let value = group.value(others[0], "a").await;
    assert_eq!(group.value(leader, "a").await, value, "who was cut off is there again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_is_replaced_and_answers_nothing_old() {
    a_cut_off_leader_is_replaced(Cut::Both).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_nobody_hears_is_replaced_and_answers_nothing_old() {
    a_cut_off_leader_is_replaced(Cut::Outgoing).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_hears_nobody_is_replaced_and_answers_nothing_old() {
    a_cut_off_leader_is_replaced(Cut::Incoming).await;
}

/// That it disturbs nobody is shown by the simulation, where no machine stands still: here somebody else may be elected for
/// other reasons.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_was_cut_off_is_up_to_date_again_when_it_is_back() {
    let (group, network) = Group::start_relayed(3).await;
    let leader = group.leader().await;
    let away = (leader + 1) % 3;
    add_one(&[group.handle(leader)], "a").await;
    for other in [leader, (leader + 2) % 3] {
        network.cut(other, away);
        network.cut(away, other);
    }
    // A read there fails for want of a leader, after which it has asked for elections for seconds.
    let read = group.handle(away).query("a".into()).await;
    assert!(matches!(read, Err(Failure::Unavailable(_))), "{read:?}");
    network.mend();
    add_one(&[group.handle(leader)], "a").await;
    assert!(group.value(away, "a").await >= 2, "it missed what was written");
}

/// Writes at a member until it is told to stop, or does not know what became of a command.
fn write_at(handle: GroupHandle, stop: &Arc<AtomicBool>) -> JoinHandle<Result<(), Failure>> {
    let stop = Arc::clone(stop);
    tokio::spawn(async move {
        while !stop.load(Ordering::Relaxed) {
            handle.execute(add("a", 1)).await?;
        }
        Ok(())
    })
}

/// If the machine stands still, a leader may be replaced before it has handed over, and nobody knows what became of what was under
/// way. That happens now and then. If handing over were no better, it would happen nearly each time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_hands_over_leaves_nobody_without_an_answer() {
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
        assert!(bad.len() < 5, "handed over {good} times without failures, and with these: {bad:?}");
    }
}
