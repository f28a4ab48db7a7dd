//! Members that are added to a group and removed from it, while it goes on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_group::raft::{Changed, SeatChange};
use agora_group::{Failure, GroupHandle, Protocol};
use tokio::task::JoinHandle;

use super::group::{Group, add_one, eventually};
use crate::support;

/// Waits until a member has its seat for certain.
async fn serves(group: &Group, member: usize) {
    eventually("the member votes", async || {
        let status = group.handle(member).status();
        let votes = matches!(status.protocol, Some(Protocol::Raft { role: "leader" | "follower", .. }));
        (status.not_ready_because.is_none() && votes).then_some(())
    })
    .await;
}

/// What becomes of a change in the end. It is asked for again while it can't be made yet; and when too few have answered, as happens
/// when they all stand still for a moment.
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

/// Has a new one added.
async fn add(group: &Group, via: usize, seat: usize) {
    let added = decided(|| group.ask_to_add(via, seat)).await;
    // If it takes long to say that it learns, it may have learned everything by then.
    assert!(matches!(added, Changed::Learning | Changed::Done), "{added:?}");
}

async fn remove(group: &Group, via: usize, seat: usize) {
    assert_eq!(decided(|| group.ask_to_remove(via, seat)).await, Changed::Done);
}

/// Who votes, and who learns, as a member knows.
fn seats(group: &Group, member: usize) -> (Vec<usize>, Vec<usize>) {
    match group.handle(member).status().protocol {
        Some(Protocol::Raft { voters, learners, .. }) => (voters, learners),
        other => panic!("{other:?}"),
    }
}

async fn all_know(group: &Group, members: &[usize]) {
    eventually("all know who the members are", async || {
        members.iter().all(|at| seats(group, *at) == (members.to_vec(), vec![])).then_some(())
    })
    .await;
}

/// Writes at these members, one after the other, until it is told to stop.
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

    /// Waits until it has written something more.
    async fn goes_on(&self) {
        let before = self.acknowledged.load(Ordering::Relaxed);
        eventually("writes go on", async || {
            (self.acknowledged.load(Ordering::Relaxed) > before + 1).then_some(())
        })
        .await;
    }

    /// Stops it, and checks the counter where it is to be read.
    async fn ends_well(self, group: &Group, at: &[usize]) {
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
async fn two_are_added_under_load_and_hold_the_group_when_two_old_ones_die() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let (other, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let writer = Writer::at(vec![group.handle(other)]);
    for (via, seat) in [(other, 3), (leader, 4)] {
        assert_eq!(group.start_new().await, seat);
        // Nobody has asked for it: it is nobody's, whatever its file says.
        assert!(group.handle(seat).status().not_ready_because.is_some());
        add(&group, via, seat).await;
        serves(&group, seat).await;
        assert_eq!(decided(|| group.ask_to_add(via, seat)).await, Changed::Done);
        writer.goes_on().await;
    }
    all_know(&group, &[0, 1, 2, 3, 4]).await;
    // Three of the five voters are left, and two of them are new.
    group.kill(leader).await;
    group.kill(third).await;
    writer.goes_on().await;
    writer.ends_well(&group, &[other, 3, 4]).await;
    // One that was away comes back with the file of the old days, and finds the new ones by its log, or is found by them.
    group.restart(leader).await;
    serves(&group, leader).await;
    add_one(&[group.handle(leader)], "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_is_removed_under_load_and_knows_it_also_when_it_is_back() {
    let mut group = Group::start(4).await;
    let leader = group.leader().await;
    let staying: Vec<usize> = (0..4).filter(|at| *at != leader).collect();
    let writer = Writer::at(staying.iter().map(|at| group.handle(*at)).collect());
    writer.goes_on().await;
    remove(&group, staying[0], leader).await;
    remove(&group, staying[1], leader).await;
    writer.goes_on().await;
    all_know(&group, &staying).await;
    removed(&group, leader).await;
    let read = group.handle(leader).query("a".into()).await;
    let write = group.handle(leader).execute(support::add("a", 1)).await;
    for refused in [read, write] {
        assert!(matches!(&refused, Err(Failure::Unavailable(why)) if why.contains("removed")), "{refused:?}");
    }

    // It turns up again with its old disk and its old file. That nobody is elected for it is shown by the simulation.
    group.stop(leader).await;
    group.restart(leader).await;
    removed(&group, leader).await;
    writer.goes_on().await;
    writer.ends_well(&group, &staying).await;
}

async fn removed(group: &Group, member: usize) {
    eventually("it knows that it was removed", async || {
        group.handle(member).status().not_ready_because.filter(|why| why.contains("was removed"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_would_leave_a_group_that_can_not_go_on_is_refused() {
    let mut group = Group::start(4).await;
    let leader = group.leader().await;
    let others: Vec<usize> = (0..4).filter(|at| *at != leader).collect();
    let attempts = add_one(&[group.handle(leader)], "a").await;
    group.kill(others[2]).await;
    // Of the four three are there. Without one of these, two of three are left: enough.
    remove(&group, leader, others[1]).await;
    let refused = decided(|| group.ask_to_remove(leader, others[2])).await;
    assert!(
        matches!(&refused, Changed::Refused(why) if why.contains("2 voters would be left")),
        "{refused:?}"
    );

    // A new one is needed first; then the dead one may go, and it need not be asked for that.
    let new = group.start_new().await;
    let wrong = group.address(others[0]);
    add(&group, others[0], new).await;
    serves(&group, new).await;
    let taken = SeatChange::Add { seat: 9, name: "x".into(), address: wrong };
    let refused = decided(|| group.ask(leader, taken.clone())).await;
    assert!(
        matches!(&refused, Changed::Refused(why) if why.contains("already has member id")),
        "{refused:?}"
    );
    // Somebody takes one of those that vote for one of his own, which never got that seat.
    let mistaken = SeatChange::Remove { seat: new, name: "spare".into(), address: None };
    let refused = decided(|| group.ask(others[0], mistaken.clone())).await;
    assert!(matches!(&refused, Changed::Refused(why) if why.contains("belongs to")), "{refused:?}");
    remove(&group, leader, others[2]).await;
    let mut left = vec![leader, others[0], new];
    left.sort_unstable();
    all_know(&group, &left).await;
    assert!((1..=attempts).contains(&group.value(new, "a").await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_is_refused_while_most_of_those_that_would_be_left_do_not_answer() {
    let mut group = Group::start(5).await;
    let leader = group.leader().await;
    let others: Vec<usize> = (0..5).filter(|at| *at != leader).collect();
    group.kill(others[0]).await;
    group.kill(others[1]).await;
    let refused = eventually("it is refused", async || match group.ask_to_remove(leader, others[2]).await {
        Changed::NotNow(_) => None,
        // The other one that lives took its time.
        Changed::Refused(why) if why.contains("only 1 answer") => None,
        decided => Some(decided),
    })
    .await;
    assert!(matches!(&refused, Changed::Refused(why) if why.contains("only 2 answer")), "{refused:?}");
    // Nothing has happened: three of five still are a majority.
    add_one(&[group.handle(others[3])], "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_that_was_the_leader_does_not_say_what_is_true_no_more() {
    let (group, network) = Group::start_relayed(4).await;
    let old = group.leader().await;
    let others: Vec<usize> = (0..4).filter(|at| *at != old).collect();
    for other in &others {
        network.cut(old, *other);
        network.cut(*other, old);
    }
    // By all that it knows, that one has its seat, so that nobody can be added there.
    let asked = group.ask_to_add(old, others[2]);
    let meanwhile = async {
        eventually("the others remove it", async || {
            (group.ask_to_remove(others[0], others[2]).await == Changed::Done).then_some(())
        })
        .await;
        network.mend();
    };
    let (asked, ()) = tokio::join!(asked, meanwhile);
    if asked == Changed::Done {
        // That is true only if it was taken in again, and the first answer to that was lost.
        eventually("it has its seat again", async || {
            seats(&group, others[0]).0.contains(&others[2]).then_some(())
        })
        .await;
    } else {
        assert!(matches!(asked, Changed::Learning | Changed::NotNow(_)), "{asked:?}");
    }
}

#[tokio::test]
async fn who_asks_for_too_much_at_once_is_told_so() {
    let group = Group::start(3).await;
    group.leader().await;
    let asked = (0..100).map(|_| group.ask_to_remove(0, 1));
    let changed = futures::future::join_all(asked).await;
    let overloaded = changed.iter().filter(|changed| **changed == Changed::Overloaded).count();
    assert_eq!(overloaded, 100 - 8, "{changed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_one_catches_up_from_a_snapshot() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let mut attempts = 0;
    for _ in 0..20 {
        attempts += add_one(&[group.handle(leader)], "a").await;
    }
    // Whoever leads when the new one comes has no log from the beginning.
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
