//! The broadcast group's guarantees under restarts and lossy links.

use std::time::Duration;

use agora_broadcast::Bounds;
use agora_group::{Failure, GroupStatus, LinkFaults, Protocol, Timing};
use bytes::Bytes;

use super::group::{Group, add_once, query, value};
use crate::support::{BUG, LOCAL_NOW, TIMEOUT, add, is_now};

/// Runs clients that increment a shared counter, and check each write by a read on another member. Returns
/// the number of writes.
async fn busy_clients(group: &Group, clients: usize, rounds: u64) -> u64 {
    let members: Vec<_> = group.running().map(|index| group.handle(index)).collect();
    let client = |client: usize| {
        let (here, there) =
            (members[client % members.len()].clone(), members[(client + 1) % members.len()].clone());
        tokio::spawn(async move {
            for _ in 0..rounds {
                let after = add_once(&here, "shared", 1).await;
                assert!(value(&there, "shared").await >= after, "a read missed what was acknowledged before");
            }
        })
    };
    for client in (0..clients).map(client).collect::<Vec<_>>() {
        client.await.unwrap();
    }
    clients as u64 * rounds
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_through_any_member_are_applied_once_and_seen_by_all() {
    for members in [1, 3, 5] {
        let group = Group::start(members).await;
        busy_clients(&group, 12, 20).await;
        for index in 0..members {
            assert_eq!(group.value(index, "shared").await, 240);
        }
        group.agree().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_calls_are_rejected_without_effect() {
    let group = Group::start(3).await;
    for member in 0..3 {
        assert_eq!(group.value(member, "a").await, 0, "each has joined the group");
    }
    let malformed = |result| matches!(result, Err(Failure::Malformed(_)));
    assert!(malformed(group.handle(0).execute(Bytes::from_static(b"\xff")).await));
    assert!(malformed(query(&group.handle(1), Bytes::from_static(b"\xff")).await));
    assert_eq!(group.add(2, "a", 1).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_see_the_current_time_in_an_idle_group() {
    let group = Group::start(3).await;
    group.add(0, "a", 1).await;
    for member in 0..3 {
        assert!(is_now(group.value(member, LOCAL_NOW).await));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_group_tolerates_loss_duplication_and_delay() {
    let seed =
        std::env::var("AGORA_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(rand::random);
    println!("AGORA_SEED={seed}");
    let faults = LinkFaults { loss: 0.2, duplication: 0.1, delay_ms_max: 3, seed };
    let group = Group::start_with(5, faults, Bounds::default()).await;
    busy_clients(&group, 10, 10).await;
    assert_eq!(group.value(4, "shared").await, 100);
    group.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_a_full_restart() {
    let mut group = Group::start(5).await;
    let mut acknowledged = 0;
    for _ in 0..3 {
        acknowledged += busy_clients(&group, 10, 10).await;
        for index in 0..5 {
            group.stop(index).await;
        }
        for index in 0..5 {
            group.restart(index).await;
        }
        assert_eq!(group.value(3, "shared").await, acknowledged);
    }
    group.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_minority_can_stop_and_catch_up() {
    let mut group = Group::start(5).await;
    let mut sum = busy_clients(&group, 10, 5).await;
    for pair in [[0, 1], [2, 3], [4, 0]] {
        for index in pair {
            group.stop(index).await;
        }
        sum += busy_clients(&group, 9, 5).await;
        for index in pair {
            group.restart(index).await;
        }
        for index in pair {
            assert_eq!(group.value(index, "shared").await, sum, "a read through a member that is back");
        }
    }
    group.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_excluded_for_its_closed_connections_without_any_timeout() {
    let timing = Timing { failure_timeout: Some(10 * TIMEOUT), ..Timing::default() };
    let mut group = Group::start_timed(3, LinkFaults::default(), Bounds::default(), timing).await;
    // All have heard the bootstrap initiator. A member that was never heard is suspected only after the timeout.
    let has_initiator = |status: &GroupStatus| match &status.protocol {
        Some(Protocol::Broadcast { roster, .. }) => roster.contains(&0),
        _ => false,
    };
    group.until(1, "in a roster with the initiator", has_initiator).await;
    group.stop(0).await;
    group.until(1, "rid of the initiator", |status| !has_initiator(status)).await;
    assert_eq!(group.add(1, "a", 1).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_quorum_is_unavailable() {
    let mut group = Group::start(3).await;
    assert_eq!(group.add(0, "a", 1).await, 1);
    group.stop(1).await;
    group.stop(2).await;
    group.until(0, "cut off", |status| status.not_ready_because.is_some()).await;
    let query = group.handle(0).query(Bytes::from_static(b"a")).await;
    assert!(matches!(query, Err(Failure::Unavailable(_))), "{query:?}");
    group.restart(1).await;
    assert_eq!(group.value(0, "a").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_behind_the_purged_log_gets_a_snapshot() {
    let bounds = Bounds { keep_log_slots: 20, keep_log_bytes: 4096, ..Bounds::default() };
    let mut group = Group::start_with(3, LinkFaults::default(), bounds).await;
    assert_eq!(group.add(0, "a", 1).await, 1);
    group.stop(2).await;
    let away_since = group.handle(0).status().applied;
    // Write until both peers have purged entries that the stopped member needs.
    let mut sum = 1;
    while (0..2).any(|index| group.handle(index).status().first <= away_since + 1) {
        for _ in 0..10 {
            sum += 1;
            assert_eq!(group.add(1, "a", 1).await, sum);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    group.restart(2).await;
    assert_eq!(group.value(2, "a").await, sum);
    group.agree().await;
    assert_eq!(group.add(2, "a", 1).await, sum + 1);
}

/// The unit tests of `maintenance` check that only one member proposes it.
#[tokio::test(flavor = "multi_thread")]
async fn maintenance_that_is_due_is_proposed() {
    let group = Group::start(3).await;
    assert_eq!(group.add(1, "wants-maintenance", 2).await, 2);
    let maintained = async {
        while group.value(2, "maintained").await < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, maintained).await.unwrap();
}

/// Uses one member. In a larger group, the first may exit before the others learn of the commit, which leaves
/// them waiting for a quorum.
#[tokio::test(flavor = "multi_thread")]
async fn a_state_machine_panic_stops_the_node_and_ends_all_calls() {
    let mut group = Group::start(1).await;
    assert_eq!(group.add(0, "a", 1).await, 1);
    let callers = (0..30).map(|caller| {
        let handle = group.handle(0);
        tokio::spawn(async move {
            match caller {
                7 => handle.execute(add(BUG, 1)).await,
                _ if caller % 2 == 0 => handle.execute(add("a", 1)).await,
                _ => handle.query(Bytes::from_static(b"a")).await,
            }
        })
    });
    for caller in callers.collect::<Vec<_>>() {
        // Any outcome will do, as long as the call returns.
        let _ = tokio::time::timeout(TIMEOUT, caller).await.unwrap().unwrap();
    }
    let why = group.failed(0).await;
    let by_the_applier = why.contains("panicked") && why.contains("a bug in the state machine");
    // A reader may hit the poisoned state before the applier reports the panic.
    let by_a_reader = why.contains("the state machine panicked while applying commands");
    // Or the applier stalls before it can report.
    let is_unreported = why == "a thread of the group ended";
    assert!(by_the_applier || by_a_reader || is_unreported, "{why}");
    group.stop(0).await;
}
