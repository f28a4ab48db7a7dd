//! Members that move to another address while the group serves: the others follow them, whatever cluster files they were started with,
//! and what was left of them where they were does no harm.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use agora_group::{GroupStatus, Protocol};

use super::group::{Group, Outcome, PATIENCE};

/// Where a member is, as another one knows.
fn place(status: &GroupStatus, member: usize) -> Option<(SocketAddr, u32)> {
    let Some(Protocol::Broadcast { moved, .. }) = &status.protocol else { return None };
    moved.iter().find(|moved| moved.member == member).map(|moved| (moved.address, moved.moves))
}

/// Waits until a member serves from its own disk's seat.
async fn until_it_serves(group: &Group, index: usize) {
    let has_seat = |status: &GroupStatus| match &status.protocol {
        Some(Protocol::Broadcast { disk, seats, .. }) => seats.get(index) == Some(&Some(disk.clone())),
        _ => false,
    };
    group.until(index, "serving", |status| status.not_ready_because.is_none() && has_seat(status)).await;
}

/// Waits until these know where a member is now.
async fn until_known(group: &Group, member: usize, by: &[usize]) {
    let now = Some((group.members[member].1, group.moves[&member]));
    for index in by {
        group.until(*index, "told who has moved", |status| place(status, member) == now).await;
    }
}

async fn write(group: &Group, at: &[usize], sum: &mut u64) {
    for index in at {
        *sum += 1;
        assert_eq!(group.add(*index, "a", 1).await, Outcome::Done(*sum));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_moves_is_followed_and_then_counts_also_with_peers_that_start_with_old_files() {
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
    // Of the five any three do: so it is needed now.
    group.stop(3).await;
    group.stop(4).await;
    write(&group, &[0, 1, 2], &mut sum).await;
    // Of the three that are left, one has forgotten that it moved.
    group.stop(2).await;
    group.restart_as_before(2, &before).await;
    until_known(&group, 1, &[2]).await;
    write(&group, &[0, 1, 2], &mut sum).await;
    // What was left of it is back where it was, and a member that looks for it there is shown the way.
    let left = group.left_over(1, &before, left).await;
    group.stop(0).await;
    group.restart_as_before(0, &before).await;
    until_known(&group, 1, &[0, 2]).await;
    write(&group, &[0, 1, 2], &mut sum).await;
    let deadline = Instant::now() + PATIENCE;
    while !left.status().not_ready_because.is_some_and(|why| why.contains("it was moved to")) {
        assert!(Instant::now() < deadline, "it does not know what it is: {:?}", left.status());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    group.restart_as_before(3, &before).await;
    group.restart_as_before(4, &before).await;
    until_known(&group, 1, &[0, 1, 2, 3, 4]).await;
    for index in 0..5 {
        until_it_serves(&group, index).await;
    }
    write(&group, &[0, 1, 2, 3, 4], &mut sum).await;
    assert_eq!(place(&left.status(), 1), Some((group.members[1].1, 1)));
    drop(left);
    group.agree().await;
    assert_eq!(group.value(1, "a").await, sum);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_moved_without_knowing_of_each_other_find_each_other_through_a_third() {
    let mut group = Group::start(5).await;
    let before = group.members.clone();
    let mut sum = 0;
    write(&group, &[0], &mut sum).await;
    group.stop(1).await;
    group.relocate(1);
    group.restart(1).await;
    until_it_serves(&group, 1).await;
    // Whoever moves this one knows nothing of the first.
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
    // And once more, to a third address.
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
