//! Members are added and removed online.

use std::time::{Duration, Instant};

use agora_broadcast::Bounds;
use agora_group::{Action, Changed, Failure, GroupStatus, LinkFaults, MembershipChange, Protocol};
use tokio::time::sleep;

use super::group::Group;
use crate::support::{TIMEOUT, add};

fn addition(group: &Group, seat: usize) -> MembershipChange {
    let (name, address) = group.members[seat].clone();
    MembershipChange { id: seat, name, action: Action::Add(address.into()) }
}

fn removal(group: &Group, seat: usize) -> MembershipChange {
    let (name, address) = group.members[seat].clone();
    MembershipChange { id: seat, name, action: Action::Remove(Some(address.into())) }
}

/// Repeats a request until it is decided.
async fn request(group: &Group, at: usize, change: MembershipChange) -> Changed {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match group.handle(at).change_members(change.clone()).await {
            Changed::NotNow(why) => assert!(Instant::now() < deadline, "{why}"),
            decided => return decided,
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Repeats a request until it is done. A stall of the machine may look like a lost quorum.
async fn complete(group: &Group, at: usize, change: MembershipChange) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match request(group, at, change.clone()).await {
            Changed::Done => return,
            Changed::Refused(why) => {
                assert!(why.contains("no majority") && Instant::now() < deadline, "{why}")
            }
            other => assert!(Instant::now() < deadline, "{other:?}"),
        }
        sleep(Duration::from_millis(50)).await;
    }
}

async fn add_member(group: &Group, at: usize, id: usize) {
    complete(group, at, addition(group, id)).await;
    until_serving(group, id).await;
}

async fn until_serving(group: &Group, id: usize) {
    group.until(id, "serving", |status| status.not_ready_because.is_none()).await;
}

fn says(text: &str) -> impl Fn(&GroupStatus) -> bool {
    move |status| status.not_ready_because.as_ref().is_some_and(|why| why.contains(text))
}

fn assert_refused(changed: Changed, expected: &str) {
    assert!(matches!(&changed, Changed::Refused(why) if why.contains(expected)), "{changed:?}");
}

/// Asserts the ids, names and addresses that a member reports, once it has caught up.
async fn assert_members(group: &Group, at: usize, ids: &[usize]) {
    group.value(at, "a").await;
    let describe = |id: &usize| (*id, group.members[*id].0.clone(), group.members[*id].1.to_string(), true);
    let found =
        group.handle(at).members().members.into_iter().map(|it| (it.seat, it.name, it.address, it.votes));
    assert_eq!(found.collect::<Vec<_>>(), ids.iter().map(describe).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_grows_from_one_and_its_quorum_follows() {
    let mut group = Group::start(1).await;
    assert_eq!(group.add(0, "a", 1).await, 1);
    for at in 0..4 {
        let id = group.start_new().await;
        group.until(id, "waiting to be added", says("has to be added first")).await;
        add_member(&group, at, id).await;
    }
    assert_members(&group, 0, &[0, 1, 2, 3, 4]).await;
    group.stop(0).await;
    group.stop(1).await;
    assert_eq!(group.add(4, "a", 1).await, 2);
    group.stop(2).await;
    group.until(3, "cut off", says("majority")).await;
    assert!(matches!(group.handle(3).execute(add("a", 1)).await, Err(Failure::Unavailable(_))));
    // Its file lists only itself.
    group.unlisted = [1, 2, 3, 4].into();
    group.restart(0).await;
    assert_eq!(group.add(0, "a", 1).await, 3);
    assert_members(&group, 0, &[0, 1, 2, 3, 4]).await;
    group.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_members_find_out_and_their_ids_can_be_added_again() {
    let mut group = Group::start(5).await;
    assert_eq!(group.add(4, "a", 1).await, 1);
    // One is dead and returns later, and the other removes itself.
    group.stop(3).await;
    complete(&group, 0, removal(&group, 3)).await;
    complete(&group, 4, removal(&group, 4)).await;
    group.restart(3).await;
    for id in [3, 4] {
        group.until(id, "removed", says("this node was removed")).await;
        assert!(matches!(group.handle(id).execute(add("a", 1)).await, Err(Failure::Unavailable(_))));
        assert!(matches!(group.handle(id).query("a".into()).await, Err(Failure::Unavailable(_))));
    }
    assert_members(&group, 1, &[0, 1, 2]).await;
    assert_refused(request(&group, 1, removal(&group, 2)).await, "2 voters would be left");
    group.stop(2).await;
    assert_eq!(group.add(0, "a", 1).await, 2, "two of three are a quorum");
    group.restart(2).await;
    // One with its old disk, and the other with an empty one.
    add_member(&group, 1, 3).await;
    group.stop(4).await;
    group.delete(4);
    group.restart(4).await;
    add_member(&group, 3, 4).await;
    group.stop(0).await;
    group.stop(1).await;
    assert_eq!(group.add(4, "a", 1).await, 3);
    group.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_missed_the_changes_catches_up_from_members_that_its_file_lacks() {
    let bounds = Bounds { keep_log_slots: 20, keep_log_bytes: 4096, ..Bounds::default() };
    let mut group = Group::start_with(3, LinkFaults::default(), bounds).await;
    group.stop(0).await;
    for old in [1, 2] {
        let new = group.start_new().await;
        add_member(&group, old, new).await;
        complete(&group, new, removal(&group, old)).await;
        group.stop(old).await;
    }
    let mut sum = 0;
    while [3, 4].iter().any(|id| group.handle(*id).status().first <= group.handle(3).members().since) {
        sum += 1;
        assert_eq!(group.add(3, "a", 1).await, sum);
        sleep(Duration::from_millis(5)).await;
    }
    group.unlisted = [3, 4].into();
    group.restart(0).await;
    assert_eq!(group.value(0, "a").await, sum);
    // The names and addresses survive without the peers and the purged slots.
    for id in [0, 3, 4] {
        group.stop(id).await;
    }
    group.restart(0).await;
    let names: Vec<_> = group.handle(0).members().members.into_iter().map(|member| member.name).collect();
    assert_eq!(names, ["customer-1", "customer-4", "customer-5"]);
    // A recovery keeps the gaps in the ids.
    group.stop(0).await;
    group.recover(3, &[0, 3, 4]).await;
    group.unlisted = [1, 2].into();
    group.restart(3).await;
    group.restart(4).await;
    assert_eq!(group.add(4, "a", 1).await, sum + 1);
    assert_members(&group, 4, &[0, 3, 4]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_nodes_with_a_stale_file_join_the_group_that_dials_one_of_them() {
    let mut group = Group::start(3).await;
    for old in [0, 1] {
        let new = group.start_new().await;
        add_member(&group, old, new).await;
        complete(&group, new, removal(&group, old)).await;
    }
    assert_eq!(group.add(3, "a", 1).await, 1);
    let id = group.handle(3).members().group;
    for old in 0..3 {
        group.stop(old).await;
        group.delete(old);
    }
    group.unlisted = [3, 4].into();
    for old in [2, 1, 0] {
        group.restart(old).await;
    }
    assert_eq!(group.value(2, "a").await, 1);
    for old in [0, 1] {
        group.until(old, "unknown to the group", says("does not know this node")).await;
        assert_eq!((group.handle(old).members().group, group.handle(old).status().last), (id, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_nodes_bootstrap_with_gaps_in_their_ids() {
    let mut group = Group::start(4).await;
    for id in 0..4 {
        group.stop(id).await;
        assert!(!group.has_stored(id, "members").await, "it was never resized");
        group.delete(id);
    }
    group.unlisted = [0, 2].into();
    group.restart(1).await;
    group.restart(3).await;
    assert_eq!(group.add(3, "a", 1).await, 1);
    assert_members(&group, 1, &[1, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_change_nothing() {
    let mut group = Group::start(3).await;
    let new = group.start_new().await;
    let (name, address) = group.members[new].clone();
    let far = MembershipChange { id: 64, name: name.clone(), action: Action::Add(address.into()) };
    assert_refused(request(&group, 0, far).await, "ids are below 64");
    assert_refused(
        request(&group, 1, MembershipChange { id: 2, name, action: Action::Add(address.into()) }).await,
        "id 2 belongs to",
    );
    assert_eq!(request(&group, 2, removal(&group, new)).await, Changed::Done);
    assert_eq!(group.handle(0).members().since, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_is_refused_if_the_remaining_voters_have_no_quorum() {
    let mut group = Group::start(5).await;
    group.stop(3).await;
    group.stop(4).await;
    assert_eq!(group.add(0, "a", 1).await, 1);
    assert_refused(request(&group, 0, removal(&group, 1)).await, "of the 4 remaining voters, only");
    complete(&group, 0, removal(&group, 4)).await;
    assert_members(&group, 2, &[0, 1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_turns_forwards_a_request() {
    let mut group = Group::start(4).await;
    // It hears the others, who can't hear its messages. Its requests still reach them.
    group.stop(0).await;
    group.faults = LinkFaults { loss: 1.0, ..LinkFaults::default() };
    group.restart(0).await;
    let is_outside = |status: &GroupStatus| {
        matches!(&status.protocol, Some(Protocol::Broadcast { outside_because: Some(_), .. }))
    };
    group.until(0, "outside the roster", is_outside).await;
    complete(&group, 0, removal(&group, 0)).await;
    assert_members(&group, 1, &[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_bootstrapped_from_a_stale_file_stops_serving_once_its_group_calls() {
    let mut group = Group::start(1).await;
    let stale = group.members.clone();
    for _ in 0..2 {
        let new = group.start_new().await;
        add_member(&group, 0, new).await;
    }
    assert_eq!(group.add(1, "a", 1).await, 1);
    for index in 0..3 {
        group.stop(index).await;
    }
    group.delete(0);
    group.restart_with_members(0, &stale).await;
    assert_eq!(group.add(0, "a", 7).await, 7);
    // One caller has no quorum, and may be a mere leftover.
    group.restart(1).await;
    group.until(1, "refused", says("a peer refuses this node")).await;
    for sum in 8..20 {
        assert_eq!(group.add(0, "a", 1).await, sum);
    }
    group.restart(2).await;
    group.until(0, "known as a stray", says("another group has it as a member")).await;
    assert!(matches!(group.handle(0).query("a".into()).await, Err(Failure::Unavailable(_))));
    assert_eq!(group.add(2, "a", 1).await, 2);

    group.stop(0).await;
    group.delete(0);
    group.restart(0).await;
    assert_eq!(group.value(0, "a").await, 2);
}
