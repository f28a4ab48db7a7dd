//! Online membership changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_group::{Action, Changed, Failure, GroupHandle, MembershipChange, Protocol};
use tokio::task::JoinHandle;

use super::group::{Group, add_one, eventually};
use crate::support;

/// Waits until a member serves as a voter.
async fn serves(group: &Group, member: usize) {
    eventually("the member votes", async || {
        let status = group.handle(member).status();
        let votes = matches!(status.protocol, Some(Protocol::Raft { role: "leader" | "follower", .. }));
        (status.not_ready_because.is_none() && votes).then_some(())
    })
    .await;
}

/// Retries a change until its outcome is final. "No majority" is retried too, since a stall of the test
/// machine can cause it.
async fn decided<F: Future<Output = Changed>>(mut ask: impl FnMut() -> F) -> Changed {
    eventually("the change is decided", || {
        let asked = ask();
        async move {
            match asked.await {
                Changed::NotNow(_) => None,
                Changed::Refused(why) if why.contains("no majority") => None,
                decided => Some(decided),
            }
        }
    })
    .await
}

async fn add(group: &Group, via: usize, id: usize) {
    let added = decided(|| group.ask_to_add(via, id)).await;
    // The learner may already be promoted when a slow request returns.
    assert!(matches!(added, Changed::Learning | Changed::Done), "{added:?}");
}

async fn remove(group: &Group, via: usize, id: usize) {
    assert_eq!(decided(|| group.ask_to_remove(via, id)).await, Changed::Done);
}

/// The voters and learners, as `member` sees them.
fn membership(group: &Group, member: usize) -> (Vec<usize>, Vec<usize>) {
    match group.handle(member).status().protocol {
        Some(Protocol::Raft { voters, learners, .. }) => (voters, learners),
        other => panic!("{other:?}"),
    }
}

async fn all_know(group: &Group, members: &[usize]) {
    eventually("all nodes know the membership", async || {
        members.iter().all(|at| membership(group, *at) == (members.to_vec(), vec![])).then_some(())
    })
    .await;
}

/// A background client that writes to the given members.
struct Writer {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    task: JoinHandle<u64>,
}

impl Writer {
    fn at(handles: Vec<GroupHandle>) -> Writer {
        let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopped, counted) = (Arc::clone(&stop), Arc::clone(&acknowledged));
        let task = tokio::spawn(async move {
            let mut attempts = 0;
            while !stopped.load(Ordering::Relaxed) {
                attempts += add_one(&handles, "a").await;
                counted.fetch_add(1, Ordering::Relaxed);
            }
            attempts
        });
        Writer { stop, acknowledged, task }
    }

    /// Waits for further acknowledged writes.
    async fn makes_progress(&self) {
        let before = self.acknowledged.load(Ordering::Relaxed);
        eventually("writes continue", async || {
            (self.acknowledged.load(Ordering::Relaxed) > before + 1).then_some(())
        })
        .await;
    }

    /// Stops writing, and checks the counter on these members.
    async fn stop_and_check(self, group: &Group, at: &[usize]) {
        self.stop.store(true, Ordering::Relaxed);
        let (attempts, acknowledged) = (self.task.await.unwrap(), self.acknowledged.load(Ordering::Relaxed));
        for at in at {
            let value = group.value(*at, "a").await;
            let possible = acknowledged..=attempts;
            assert!(possible.contains(&value), "{value} at {at}, {acknowledged} of {attempts} acknowledged");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_members_added_under_load_keep_the_quorum_when_two_others_crash() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let (other, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let writer = Writer::at(vec![group.handle(other)]);
    for (via, id) in [(other, 3), (leader, 4)] {
        assert_eq!(group.start_new().await, id);
        // Its own cluster file does not make it a member.
        assert!(group.handle(id).status().not_ready_because.is_some());
        add(&group, via, id).await;
        serves(&group, id).await;
        assert_eq!(decided(|| group.ask_to_add(via, id)).await, Changed::Done);
        writer.makes_progress().await;
    }
    all_know(&group, &[0, 1, 2, 3, 4]).await;
    // Three of the five voters are left, and two of them are new.
    group.kill(leader).await;
    group.kill(third).await;
    writer.makes_progress().await;
    writer.stop_and_check(&group, &[other, 3, 4]).await;
    // A member with a stale cluster file connects to the new ones through its log, or they dial it.
    group.restart(leader).await;
    serves(&group, leader).await;
    add_one(&[group.handle(leader)], "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_removed_under_load_stays_removed_after_a_restart() {
    let mut group = Group::start(4).await;
    let leader = group.leader().await;
    let staying: Vec<usize> = (0..4).filter(|at| *at != leader).collect();
    let writer = Writer::at(staying.iter().map(|at| group.handle(*at)).collect());
    writer.makes_progress().await;
    remove(&group, staying[0], leader).await;
    remove(&group, staying[1], leader).await;
    writer.makes_progress().await;
    all_know(&group, &staying).await;
    removed(&group, leader).await;
    let read = group.handle(leader).query("a".into()).await;
    let write = group.handle(leader).execute(support::add("a", 1)).await;
    for refused in [read, write] {
        assert!(matches!(&refused, Err(Failure::Unavailable(why)) if why.contains("removed")), "{refused:?}");
    }

    // It restarts with its old disk and file. The simulation checks that this causes no election.
    group.stop(leader).await;
    group.restart(leader).await;
    removed(&group, leader).await;
    writer.makes_progress().await;
    writer.stop_and_check(&group, &staying).await;
}

async fn removed(group: &Group, member: usize) {
    eventually("it knows that it was removed", async || {
        group.handle(member).status().not_ready_because.filter(|why| why.contains("was removed"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsafe_and_conflicting_changes_are_rejected() {
    let mut group = Group::start(4).await;
    let leader = group.leader().await;
    let others: Vec<usize> = (0..4).filter(|at| *at != leader).collect();
    let attempts = add_one(&[group.handle(leader)], "a").await;
    group.kill(others[2]).await;
    // Three of four run. Removing one of them leaves a quorum, two of three.
    remove(&group, leader, others[1]).await;
    let refused = decided(|| group.ask_to_remove(leader, others[2])).await;
    assert!(
        matches!(&refused, Changed::Refused(why) if why.contains("2 voters would be left")),
        "{refused:?}"
    );

    // After an addition, the dead member can be removed without its cooperation.
    let new = group.start_new().await;
    let wrong = group.address(others[0]);
    add(&group, others[0], new).await;
    serves(&group, new).await;
    let taken = MembershipChange { id: 9, name: "x".into(), action: Action::Add(wrong.into()) };
    let refused = decided(|| group.ask(leader, taken.clone())).await;
    assert!(
        matches!(&refused, Changed::Refused(why) if why.contains("already has member id")),
        "{refused:?}"
    );
    // The id belongs to a voter with another name.
    let mistaken = MembershipChange { id: new, name: "spare".into(), action: Action::Remove(None) };
    let refused = decided(|| group.ask(others[0], mistaken.clone())).await;
    assert!(matches!(&refused, Changed::Refused(why) if why.contains("belongs to")), "{refused:?}");
    remove(&group, leader, others[2]).await;
    let mut left = vec![leader, others[0], new];
    left.sort_unstable();
    all_know(&group, &left).await;
    assert!((1..=attempts).contains(&group.value(new, "a").await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_that_leaves_no_live_quorum_is_rejected() {
    let mut group = Group::start(5).await;
    let leader = group.leader().await;
    let others: Vec<usize> = (0..5).filter(|at| *at != leader).collect();
    group.kill(others[0]).await;
    group.kill(others[1]).await;
    let refused = eventually("it is refused", async || match group.ask_to_remove(leader, others[2]).await {
        Changed::NotNow(_) => None,
        // The other live voter missed the probe.
        Changed::Refused(why) if why.contains("only 1 answer") => None,
        decided => Some(decided),
    })
    .await;
    assert!(matches!(&refused, Changed::Refused(why) if why.contains("only 2 answer")), "{refused:?}");
    // The membership is unchanged, so three of five are still a quorum.
    add_one(&[group.handle(others[3])], "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_does_not_answer_from_a_stale_membership() {
    let (group, network) = Group::start_relayed(4).await;
    let old = group.leader().await;
    let others: Vec<usize> = (0..4).filter(|at| *at != old).collect();
    for other in &others {
        network.cut(old, *other);
        network.cut(*other, old);
    }
    // In the old leader's stale membership, this addition is a no-op.
    let asked = group.ask_to_add(old, others[2]);
    let meanwhile = async {
        eventually("the others remove it", async || {
            (group.ask_to_remove(others[0], others[2]).await == Changed::Done).then_some(())
        })
        .await;
        network.heal();
    };
    let (asked, ()) = tokio::join!(asked, meanwhile);
    if asked == Changed::Done {
        // Correct only if the node was added again, and the first response was lost.
        eventually("it is a voter again", async || {
            membership(&group, others[0]).0.contains(&others[2]).then_some(())
        })
        .await;
    } else {
        assert!(matches!(asked, Changed::Learning | Changed::NotNow(_)), "{asked:?}");
    }
}

#[tokio::test]
async fn concurrent_change_requests_are_bounded() {
    let group = Group::start(3).await;
    group.leader().await;
    let asked = (0..100).map(|_| group.ask_to_remove(0, 1));
    let changed = futures::future::join_all(asked).await;
    let overloaded = changed.iter().filter(|changed| **changed == Changed::Overloaded).count();
    assert_eq!(overloaded, 100 - 8, "{changed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_catches_up_from_a_snapshot() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let mut attempts = 0;
    for _ in 0..20 {
        attempts += add_one(&[group.handle(leader)], "a").await;
    }
    // Purge all logs, since any member may be the leader by then.
    for member in 0..3 {
        assert!(group.value(member, "a").await >= 20);
        group.running[member].as_ref().unwrap().running.compact().await.unwrap();
    }
    let new = group.start_new().await;
    add(&group, leader, new).await;
    serves(&group, new).await;
    eventually("a log that begins with the snapshot", async || {
        (group.handle(new).status().first > 1).then_some(())
    })
    .await;
    assert!((20..=attempts).contains(&group.value(new, "a").await));
}
