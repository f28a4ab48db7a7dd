//! Wiped members lose their vote, and rejoin automatically as new nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_group::{Failure, Protocol};

use super::group::{Group, add_one, eventually};

/// Waits until a member serves as a voter.
async fn until_voter(group: &Group, member: usize) {
    eventually("the new member votes", async || {
        let status = group.handle(member).status();
        let role = match &status.protocol {
            Some(Protocol::Raft { role, .. }) => *role,
            _ => "unknown",
        };
        (status.not_ready_because.is_none() && matches!(role, "leader" | "follower")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_wiped_member_cannot_help_elect_a_stale_leader() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let (lost, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut attempts = add_one(&[group.handle(leader)], "a").await;
    group.kill(behind).await;
    // Durable at the leader and at the one whose disk is about to be lost.
    attempts += add_one(&[group.handle(leader)], "a").await;
    group.kill(leader).await;
    group.lose_disk(lost).await;

    // Two of three run, but the wiped one does not count towards a quorum.
    group.restart(behind).await;
    group.restart(lost).await;
    let read = group.handle(behind).query("a".into()).await;
    assert!(matches!(read, Err(Failure::Unavailable(_))), "{read:?}");
    let read = group.handle(lost).query("a".into()).await;
    assert!(matches!(read, Err(Failure::Unavailable(_))), "{read:?}");

    group.restart(leader).await;
    until_voter(&group, lost).await;
    for member in 0..3 {
        let value = group.value(member, "a").await;
        assert!((2..=attempts).contains(&value), "member {member} has {value}");
    }
}

/// As when all nodes started before their disks were mounted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_from_an_earlier_bootstrap_is_rejected() {
    let mut group = Group::start(3).await;
    add_one(&[group.handle(0)], "earlier").await;
    // Ensures that the disk that will return has applied it.
    group.value(2, "earlier").await;
    for member in 0..3 {
        group.stop(member).await;
    }
    let aside = group.path(2).with_extension("aside");
    std::fs::rename(group.path(2), &aside).unwrap();
    for member in 0..3 {
        if member != 2 {
            group.delete_data(member);
        }
        group.restart(member).await;
    }
    add_one(&[group.handle(0)], "later").await;
    group.lose_disk(2).await;
    std::fs::rename(&aside, group.path(2)).unwrap();
    group.restart(2).await;
    eventually("it reports the cause", async || {
        let why = group.handle(2).status().not_ready_because?;
        let mentions = ["different groups", &group.path(2).display().to_string(), "`agora health`"]
            .map(|part| why.contains(part));
        (mentions == [true; 3]).then_some(())
    })
    .await;
    for member in 0..2 {
        assert_eq!(group.value(member, "earlier").await, 0);
        assert!(group.value(member, "later").await > 0);
    }
    let read = group.handle(2).query("later".into()).await;
    assert!(matches!(read, Err(Failure::Unavailable(_))), "{read:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_disks_are_replaced_in_turn_under_load() {
    let mut group = Group::start(3).await;
    let (acknowledged, attempted) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    // The leader's disk first.
    let first = group.leader().await;
    for turn in 0..3 {
        let lost = (first + turn) % 3;
        let survivors: Vec<_> = group.alive().filter(|at| *at != lost).map(|at| group.handle(at)).collect();
        let stop = Arc::new(AtomicBool::new(false));
        let writer = {
            let stop = Arc::clone(&stop);
            let (acknowledged, attempted) = (Arc::clone(&acknowledged), Arc::clone(&attempted));
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    attempted.fetch_add(add_one(&survivors, "a").await, Ordering::Relaxed);
                    acknowledged.fetch_add(1, Ordering::Relaxed);
                }
            })
        };
        group.lose_disk(lost).await;
        group.restart(lost).await;
        until_voter(&group, lost).await;
        stop.store(true, Ordering::Relaxed);
        writer.await.unwrap();
    }
    // Every original disk has been replaced, and no write is lost.
    let bounds = acknowledged.load(Ordering::Relaxed)..=attempted.load(Ordering::Relaxed);
    for member in 0..3 {
        let value = group.value(member, "a").await;
        assert!(bounds.contains(&value), "member {member} has {value}, not one of {bounds:?}");
    }
    // The new members vote: any two of them are a majority.
    group.kill(group.leader().await).await;
    let alive: Vec<_> = group.alive().map(|at| group.handle(at)).collect();
    add_one(&alive, "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_member_gets_a_snapshot_if_the_logs_are_purged() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let lost = (leader + 1) % 3;
    for at in 0..200 {
        add_one(&[group.handle(leader)], &format!("n{at}")).await;
    }
    for member in [leader, (leader + 2) % 3] {
        group.running[member].as_ref().unwrap().running.compact().await.unwrap();
    }
    group.lose_disk(lost).await;
    group.restart(lost).await;
    until_voter(&group, lost).await;
    assert!(group.value(lost, "n199").await > 0);
    let sums = async || {
        let mut sums = Vec::new();
        for member in 0..3 {
            sums.push(group.handle(member).checksum().await.unwrap());
        }
        sums.windows(2).all(|pair| pair[0] == pair[1]).then_some(())
    };
    eventually("equal checksums at equal positions", sums).await;
}
