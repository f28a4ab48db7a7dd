//! Wiped members rejoin as learners, catch up and are promoted automatically.

use std::time::Duration;

use agora_broadcast::Bounds;
use agora_group::{GroupStatus, LinkFaults, Protocol};
use agora_proto::alarm::Kind;

use super::group::Group;

/// The member's disk id, and those of the voters.
fn disks(status: &GroupStatus) -> (String, Vec<Option<String>>) {
    match &status.protocol {
        Some(Protocol::Broadcast { disk, seats, .. }) => (disk.clone(), seats.clone()),
        _ => (String::new(), Vec::new()),
    }
}

/// Waits until a member serves, and asserts that it is a voter.
async fn until_it_serves(group: &Group, index: usize) {
    group.until(index, "serving", |status| status.not_ready_because.is_none()).await;
    let (disk, seats) = disks(&group.handle(index).status());
    assert_eq!(seats[index].as_ref(), Some(&disk));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_rejoins_and_counts_in_quorums() {
    let mut group = Group::start(5).await;
    let mut sum = 0;
    // Includes the bootstrap initiator, which has no special role afterwards.
    for lost in [3, 0] {
        let before = disks(&group.handle(lost).status()).0;
        group.stop(lost).await;
        group.delete(lost);
        for _ in 0..10 {
            sum += 1;
            assert_eq!(group.add(1, "a", 1).await, sum);
        }
        group.restart(lost).await;
        until_it_serves(&group, lost).await;
        assert_ne!(disks(&group.handle(lost).status()).0, before);
        assert_eq!(group.value(lost, "a").await, sum);
    }
    // The quorum now needs both rejoined members.
    group.stop(1).await;
    group.stop(2).await;
    assert_eq!(group.add(4, "a", 1).await, sum + 1);
    assert_eq!(group.add(0, "a", 1).await, sum + 2);
    group.restart(1).await;
    group.restart(2).await;
    group.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_gets_a_snapshot_if_the_logs_are_purged() {
    let bounds = Bounds { keep_log_slots: 20, keep_log_bytes: 4096, ..Bounds::default() };
    let mut group = Group::start_with(3, LinkFaults::default(), bounds).await;
    group.stop(1).await;
    group.delete(1);
    let mut sum = 0;
    while [0, 2].iter().any(|index| group.handle(*index).status().first <= 1) {
        sum += 1;
        assert_eq!(group.add(2, "a", 1).await, sum);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    group.restart(1).await;
    until_it_serves(&group, 1).await;
    group.stop(0).await;
    assert_eq!(group.add(1, "a", 1).await, sum + 1);
    group.restart(0).await;
    group.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_needs_all_members() {
    let mut group = Group::start(3).await;
    assert_eq!(group.add(0, "a", 1).await, 1);
    for index in 0..3 {
        group.stop(index).await;
    }
    // The remaining disk may be incomplete, but a new bootstrap must not discard it.
    group.delete(0);
    group.delete(1);
    group.restart(0).await;
    group.restart(1).await;
    let knows_of_none = |status: &GroupStatus| {
        status.not_ready_because.as_ref().is_some_and(|why| why.contains("has no group yet"))
    };
    for index in [0, 1] {
        group.until(index, "waiting for a group", knows_of_none).await;
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    for index in [0, 1] {
        let status = group.handle(index).status();
        assert!(disks(&status).1.is_empty(), "{status:?}");
        assert!(knows_of_none(&status), "{status:?}");
    }
    group.restart(2).await;
    let points_to_recovery = |status: &GroupStatus| {
        status.not_ready_because.as_ref().is_some_and(|why| why.contains("lost their disks"))
    };
    group.until(2, "pointing to recovery", points_to_recovery).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_kept_for_an_absent_member_until_a_purge_and_then_a_sound_donor_sends_a_snapshot() {
    let bounds = Bounds { keep_log_slots: 4, ..Bounds::default() };
    let mut group = Group::start_with(3, LinkFaults::default(), bounds).await;
    let [keeper, other] = [0, 1].map(|index| group.handle(index));
    keeper.retention().set_budget(1 << 20);
    group.stop(2).await;
    for sum in 1..=20 {
        assert_eq!(group.add(0, "a", 1).await, sum);
    }
    group.until(1, "purged", |status| status.first > 10).await;
    assert_eq!(keeper.status().first, 1);
    keeper.purge_log(20, Duration::ZERO);
    group.until(0, "purged", |status| status.first == 21).await;

    keeper.alarms().set(Kind::Damaged, Some("why".into()));
    other.alarms().set(Kind::Damaged, Some("why".into()));
    group.restart(2).await;
    group
        .until(2, "in need of a snapshot", |status| {
            status.not_ready_because.as_ref().is_some_and(|why| why.contains("fetching a snapshot"))
        })
        .await;
    for _ in 0..20 {
        let _ = keeper.execute_no_op().await;
    }
    assert_eq!(group.handle(2).status().applied, 0);
    other.alarms().set(Kind::Damaged, None);
    assert_eq!(group.value(2, "a").await, 20);
}
