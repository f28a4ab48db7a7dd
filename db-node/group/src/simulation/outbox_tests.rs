//! Live state and history agree at one log position after a crash at any step.

use std::sync::Arc;

use agora_group_replica::replica::disk::StateDisk;
use agora_machine::{Record, StateMachine, Timestamp};
use agora_product::ProductDb;
use bytes::Bytes;

use super::disks::MemoryState;
use super::executor;
use super::workload::{Workload, newest_version};
use crate::{Replica, ReplicaError};

const ENTRIES: u8 = 60;
const UPGRADE: u8 = 15;
const INSTALL: u8 = 40;

/// Keys come again after they have expired, so that rows are written, removed and written again.
fn entry(index: u8) -> [(Timestamp, Bytes); 1] {
    let command = Workload::Product.increment("c", u64::from(index % 5));
    // After the upgrade, a long gap would count as an outage.
    let time = Timestamp(u64::from(index.min(UPGRADE)) * 6 * 3_600_000 + u64::from(index));
    let fresh = Workload::Product.increment("c", index.into());
    [(
        time,
        if index == UPGRADE {
            newest_version()
        } else if index < UPGRADE || index.is_multiple_of(4) {
            command
        } else {
            fresh
        },
    )]
}

/// The response to each entry and the state after it, from a machine that has everything in RAM.
fn reference() -> Vec<(Vec<Bytes>, Vec<Record>)> {
    let mut db = ProductDb::default();
    (0..ENTRIES).map(|index| (db.apply_all(&entry(index)), db.records().collect())).collect()
}

fn open(disk: &MemoryState) -> Result<Replica, ReplicaError> {
    Replica::over(Workload::Product.kind(), Arc::new(disk.clone()))
}

/// Starts a replica, checks its state and applies the rest of the log, of which a snapshot replaces a part.
fn run(disk: &MemoryState, expected: &[(Vec<Bytes>, Vec<Record>)], upto: u8) -> Result<(), ReplicaError> {
    let replica = open(disk)?;
    let next = replica.position().map_or(0, |position| position[0] + 1);
    let assert_state_after = |index: u8| {
        assert!(replica.snapshot().1.records().eq(expected[usize::from(index)].1.clone()), "{index}")
    };
    next.checked_sub(1).into_iter().for_each(assert_state_after);
    for index in next..upto {
        let (responses, records) = &expected[usize::from(index)];
        if index == INSTALL {
            replica.install(records.iter().cloned(), vec![index])?;
        } else {
            assert_eq!(replica.apply(&entry(index), vec![index])?, *responses, "{index}");
        }
        assert_state_after(index);
    }
    replica.sync().map(drop)
}

#[test]
fn a_crash_at_any_step_and_another_during_recovery_lose_nothing() {
    let (crashes, _) = executor::run(rand::random(), async {
        println!("AGORA_SEED={:?}", executor::seed());
        let expected = reference();
        let crashes_after = |steps: &u32| {
            let disk = MemoryState::default();
            let crashed = [*steps, steps % 7].map(|steps| {
                disk.fail_after(steps);
                let outcome = run(&disk, &expected, ENTRIES);
                disk.crash();
                outcome.is_err()
            });
            run(&disk, &expected, ENTRIES).unwrap();
            crashed[0]
        };
        (0..).take_while(crashes_after).count()
    });
    assert!(crashes > 80, "{crashes}");
}

#[test]
fn history_leaves_the_state_store_only_with_the_cluster_version() {
    executor::run(1, async {
        let (disk, expected) = (MemoryState::default(), reference());
        let stored = || {
            let records = disk.blocks().flat_map(|block| block.unwrap().into_records());
            records.map(|(key, value)| Record { key, value }).collect::<Vec<_>>()
        };
        run(&disk, &expected, UPGRADE).unwrap();
        assert!(
            ProductDb::load(stored().into_iter())
                .unwrap()
                .records()
                .eq(expected[usize::from(UPGRADE) - 1].1.clone())
        );
        run(&disk, &expected, ENTRIES).unwrap();
        let in_table = |id| stored().iter().filter(|record| record.key[0] == id).count();
        assert_eq!(in_table(7), 0, "the deduplication table");
        assert!((1..10).contains(&in_table(0)), "the outbox is drained: {}", in_table(0));
    });
}

#[test]
fn stores_of_different_ages_are_refused() {
    executor::run(1, async {
        let (disk, expected) = (MemoryState::default(), reference());
        run(&disk, &expected, UPGRADE + 5).unwrap();
        let older = disk.copy();
        run(&disk, &expected, INSTALL).unwrap();
        for (state, history, why) in [(&older, &disk, "is ahead"), (&disk, &older, "has lost rows")] {
            let refused = open(&state.with_histories_of(history)).unwrap_err().to_string();
            assert!(refused.contains(why) && refused.contains("replace-node"), "{refused}");
        }
    });
}
