//! Members that change their address. Peers find them despite stale cluster files, and old instances are
//! harmless.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use agora_group::{GroupStatus, Protocol};

use super::group::Group;
use crate::support::TIMEOUT;

/// A member's address and move count in this status.
fn location(status: &GroupStatus, member: usize) -> Option<(SocketAddr, u32)> {
    let Some(Protocol::Broadcast { moved, .. }) = &status.protocol else { return None };
    moved
        .iter()
        .find(|moved| moved.member == member)
        .map(|moved| (moved.address.to_string().parse().unwrap(), moved.moves))
}

/// Waits until a member serves as a voter.
async fn until_it_serves(group: &Group, index: usize) {
    let is_voter = |status: &GroupStatus| match &status.protocol {
        Some(Protocol::Broadcast { disk, seats, .. }) => seats.get(index) == Some(&Some(disk.clone())),
        _ => false,
    };
    group.until(index, "serving", |status| status.not_ready_because.is_none() && is_voter(status)).await;
}

/// Waits until the members in `by` know the current address of `member`.
async fn until_known(group: &Group, member: usize, by: &[usize]) {
    let now = Some((group.members[member].1, group.moves[&member]));
    for index in by {
        group.until(*index, "aware of the move", |status| location(status, member) == now).await;
    }
}

async fn write(group: &Group, at: &[usize], sum: &mut u64) {
    for index in at {
        *sum += 1;
        assert_eq!(group.add(*index, "a", 1).await, *sum);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_member_counts_in_quorums_despite_stale_cluster_files() {
    let mut group = Group::start(5).await;
    let before = group.members.clone();
    let mut sum = 0;
    write(&group, &[0, 1, 2, 3, 4], &mut sum).await;
    group.stop(1).await;
    let left = group.relocate(1);
    write(&group, &[0, 2], &mut sum).await;
    group.restart(1).await;
    until_it_serves(&group, 1).await;
    until_known(&group, 1, &[0, 2, 3, 4]).await;
    // The quorum now needs the moved member.
    group.stop(3).await;
    group.stop(4).await;
    write(&group, &[0, 1, 2], &mut sum).await;
    // One of the remaining three restarts with the old address.
    group.stop(2).await;
    group.restart_with_members(2, &before).await;
    until_known(&group, 1, &[2]).await;
    write(&group, &[0, 1, 2], &mut sum).await;
    // The old instance returns. A peer that dials it still learns the new address.
    let left = group.start_old_instance(1, &before, left).await;
    group.stop(0).await;
    group.restart_with_members(0, &before).await;
    until_known(&group, 1, &[0, 2]).await;
    write(&group, &[0, 1, 2], &mut sum).await;
    let deadline = Instant::now() + TIMEOUT;
    while !left.status().not_ready_because.is_some_and(|why| why.contains("it was moved to")) {
        assert!(Instant::now() < deadline, "the old instance is unaware of the move: {:?}", left.status());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    group.restart_with_members(3, &before).await;
    group.restart_with_members(4, &before).await;
    until_known(&group, 1, &[0, 1, 2, 3, 4]).await;
    for index in 0..5 {
        until_it_serves(&group, index).await;
    }
    write(&group, &[0, 1, 2, 3, 4], &mut sum).await;
    assert_eq!(location(&left.status(), 1), Some((group.members[1].1, 1)));
    drop(left);
    group.agree().await;
    assert_eq!(group.value(1, "a").await, sum);
}

#[tokio::test(flavor = "multi_thread")]
async fn independently_moved_members_find_each_other_by_gossip() {
    let mut group = Group::start(5).await;
    let before = group.members.clone();
    let mut sum = 0;
    write(&group, &[0], &mut sum).await;
    group.stop(1).await;
    group.relocate(1);
    group.restart(1).await;
    until_it_serves(&group, 1).await;
    // This member's cluster file lacks the first move.
    group.stop(2).await;
    group.relocate(2);
    let (now, moves) = (group.members.clone(), group.moves.clone());
    group.members[1] = before[1].clone();
    group.moves.remove(&1);
    group.restart(2).await;
    (group.members, group.moves) = (now, moves);
    until_it_serves(&group, 2).await;
    until_known(&group, 1, &[0, 2, 3, 4]).await;
    until_known(&group, 2, &[0, 1, 3, 4]).await;
    // A second move of the same member.
    group.stop(1).await;
    group.relocate(1);
    group.restart(1).await;
    until_it_serves(&group, 1).await;
    until_known(&group, 1, &[0, 2, 3, 4]).await;
    group.stop(3).await;
    group.stop(4).await;
    write(&group, &[0, 1, 2], &mut sum).await;
    assert_eq!(group.value(2, "a").await, sum);
}
