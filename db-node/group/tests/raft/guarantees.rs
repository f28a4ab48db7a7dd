//! The Raft group's guarantees under crashes and restarts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_group::{Failure, GroupHandle};
use agora_machine::TableId;
use futures::future::join_all;

use super::group::{Group, Written, add_one, eventually, write};
use crate::support::{LOCAL_NOW, SLOW, add, is_now};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_on_any_member_is_visible_on_all() {
    let group = Group::start(3).await;
    // The bounds are equal unless an outcome was unknown.
    let (mut least, mut most) = (0, 0);
    for _ in 0..20 {
        for writer in 0..3 {
            let Written { value, attempts } = write(&[group.handle(writer)], add("a", 1)).await;
            most += attempts;
            assert!((least + 1..=most).contains(&value), "{value} by {writer} after {least}, at most {most}");
            least = value;
            for reader in 0..3 {
                let value = group.value(reader, "a").await;
                assert!((least..=most).contains(&value), "{value} at {reader} after {least} by {writer}");
                least = value;
            }
        }
    }
    let refused = group.handle(0).execute("nonsense".into()).await;
    assert!(matches!(refused, Err(Failure::Malformed(_))), "{refused:?}");
    let refused = group.query(1, vec![0xff]).await;
    assert!(matches!(refused, Err(Failure::Malformed(_))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_see_the_current_time_in_an_idle_group() {
    let group = Group::start(3).await;
    for member in 0..3 {
        assert!(is_now(group.value(member, LOCAL_NOW).await));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_commands_are_batched_and_get_distinct_responses() {
    let group = Group::start(3).await;
    let callers = (0..300).map(|caller| {
        let handle = group.handle(caller % 3);
        tokio::spawn(async move { write(&[handle], add("shared", 1)).await })
    });
    let (mut seen, mut most) = (Vec::new(), 0);
    for caller in callers.collect::<Vec<_>>() {
        let Written { value, attempts } = caller.await.unwrap();
        seen.push(value);
        most += attempts;
    }
    seen.sort_unstable();
    // If no outcome was unknown these are all the numbers up to 300.
    assert!(seen.windows(2).all(|pair| pair[0] < pair[1]), "one answer was given twice: {seen:?}");
    assert!(seen[0] >= 1 && seen[299] <= most, "{seen:?} in {most} attempts");
    let last = group.handle(0).status().last;
    assert!(last < 250, "{last} entries for 300 commands: they were not batched");
}

/// Enough queries to cover all three paths: speculative, inline and on blocking threads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_slow_queries_at_once_each_get_their_own_response() {
    const COUNTERS: u64 = 7;
    let group = Group::start(3).await;
    let name = |caller: u64| format!("{SLOW}-{}", caller % COUNTERS);
    let mut values = Vec::new();
    for counter in 0..COUNTERS {
        values.push(write(&[group.handle(0)], add(&name(counter), 1000 + counter)).await.value);
    }
    for member in 0..3 {
        let (group, name) = (&group, &name);
        let found = join_all((0..700).map(|caller| async move { group.value(member, &name(caller)).await }));
        let found = tokio::task::unconstrained(found).await;
        assert!(found.chunks(values.len()).all(|found| found == values), "at {member}: {found:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost_when_leaders_die_under_load() {
    let mut group = Group::start(3).await;
    let (acknowledged, attempted) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    for round in 0..3 {
        let leader = group.leader().await;
        let survivors: Vec<GroupHandle> =
            group.alive().filter(|at| *at != leader).map(|at| group.handle(at)).collect();
        let stop = Arc::new(AtomicBool::new(false));
        let writers: Vec<_> = (0..16)
            .map(|_| {
                let (handles, stop) = (survivors.clone(), Arc::clone(&stop));
                let (acknowledged, attempted) = (Arc::clone(&acknowledged), Arc::clone(&attempted));
                tokio::spawn(async move {
                    while !stop.load(Ordering::Relaxed) {
                        attempted.fetch_add(add_one(&handles, "a").await, Ordering::Relaxed);
                        acknowledged.fetch_add(1, Ordering::Relaxed);
                    }
                })
            })
            .collect();
        drop(survivors);
        let goal = acknowledged.load(Ordering::Relaxed) + 100;
        eventually("writes", async || (acknowledged.load(Ordering::Relaxed) >= goal).then_some(())).await;
        group.kill(leader).await;
        let goal = acknowledged.load(Ordering::Relaxed) + 100;
        eventually("writes after the leader's death", async || {
            (acknowledged.load(Ordering::Relaxed) >= goal).then_some(())
        })
        .await;
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.unwrap();
        }
        group.restart(leader).await;
        for member in 0..3 {
            let value = group.value(member, "a").await;
            let bounds = acknowledged.load(Ordering::Relaxed)..=attempted.load(Ordering::Relaxed);
            assert!(
                bounds.contains(&value),
                "round {round}: member {member} has {value}, not one of {bounds:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_full_restart() {
    let mut group = Group::start(3).await;
    let mut attempts = 0;
    for round in 1..=3_u64 {
        for _ in 0..10 {
            attempts += add_one(&[group.handle(1)], "a").await;
        }
        for member in 0..3 {
            match round {
                2 => group.stop(member).await,
                _ => group.kill(member).await,
            }
        }
        for member in 0..3 {
            group.restart(member).await;
        }
        let (value, possible) = (group.value(2, "a").await, round * 10..=attempts);
        assert!(possible.contains(&value), "{value} is not one of {possible:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_member_catches_up_to_the_same_checksum() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let away = (leader + 1) % 3;
    group.kill(away).await;
    for at in 0..50 {
        add_one(&[group.handle(leader)], &format!("n{at}")).await;
    }
    group.restart(away).await;
    assert!(group.value(away, "n49").await > 0);
    let sums = async || {
        let mut sums = Vec::new();
        for member in 0..3 {
            sums.push(group.handle(member).checksum().await.unwrap());
        }
        sums.windows(2).all(|pair| pair[0] == pair[1]).then_some(())
    };
    eventually("equal checksums at equal positions", sums).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_behind_the_purged_log_gets_a_durable_snapshot() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let away = (leader + 1) % 3;
    group.kill(away).await;
    // Several snapshot chunks of records.
    let names: Vec<String> = (0..3000).map(|at| format!("{at:0>300}")).collect();
    let handles = [group.handle(leader)];
    futures::future::join_all(names.iter().map(|name| add_one(&handles, name))).await;
    drop(handles);
    for member in [leader, (leader + 2) % 3] {
        group.running[member].as_ref().unwrap().running.compact().await.unwrap();
        eventually("a shortened log", async || (group.handle(member).status().first > 0).then_some(())).await;
    }
    group.restart(away).await;
    assert!(group.value(away, &names[2999]).await > 0);
    eventually("a log that begins with the snapshot", async || {
        (group.handle(away).status().first > 0).then_some(())
    })
    .await;
    add_one(&[group.handle(away)], "after").await;
    let after = group.value(away, "after").await;
    assert!(after > 0, "and now it is applied there, too");
    // A restart adds markers to the log, and so changes the checksum.
    let counters = |group: &Group| Vec::from_iter(group.handle(away).snapshot().unwrap().1.table(TableId(1)));
    let before = counters(&group);
    assert_eq!(before.len(), names.len() + 1);
    // Both the installed snapshot and the purged logs survive a restart.
    for member in 0..3 {
        group.kill(member).await;
    }
    for member in 0..3 {
        group.restart(member).await;
    }
    assert_eq!(group.value(away, "after").await, after);
    assert!(counters(&group) == before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_minority_is_unavailable() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await;
    let handle = group.handle(leader);
    add_one(std::slice::from_ref(&handle), "a").await;
    group.kill((leader + 1) % 3).await;
    group.kill((leader + 2) % 3).await;
    let read = handle.query("a".into()).await;
    assert!(matches!(read, Err(Failure::Unavailable(_))), "{read:?}");
    let write = handle.execute(add("a", 1)).await;
    assert!(matches!(write, Err(Failure::OutcomeUnknown(_) | Failure::Unavailable(_))), "{write:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn maintenance_that_is_due_is_proposed() {
    let group = Group::start(3).await;
    write(&[group.handle(0)], add("wants-maintenance", 2)).await;
    // A new leader may propose it once more.
    eventually("maintenance", async || (group.value(1, "maintained").await >= 2).then_some(())).await;
}
