//! Durability of a replica across reopening, compaction and snapshot installs, and what it serves meanwhile.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::support::{Counters, ENDLESS, INDEX_BUILT, MEETING, NEEDS_INDEX, TIMEOUT, add, number};
use agora_group::{Failure, MachineKind, Query, Replica, ReplicaError};
use agora_machine::{Record, StateMachine, Timestamp};
use agora_storage::{Compaction, Directory, Identity, StateStore};
use tokio::sync::oneshot;

fn state(path: &Path) -> StateStore {
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    Directory::open(path, &identity).unwrap().state()
}

fn open(path: &Path) -> Replica {
    Replica::open(MachineKind::of::<Counters>(), state(path)).unwrap()
}

fn value(replica: &Replica, name: &str) -> u64 {
    let (answer, mut answered) = oneshot::channel();
    replica.answer(Timestamp(0), vec![Query { query: name.to_owned().into(), answer }]);
    number(&answered.try_recv().unwrap().unwrap())
}

#[test]
fn a_reopened_replica_is_where_it_was_synced() {
    let root = tempfile::tempdir().unwrap();
    let checksum = {
        let replica = open(root.path());
        assert_eq!(replica.position(), None);
        let batch: Vec<_> =
            (0..3000_u64).map(|at| (Timestamp(at), add(&format!("c{}", at % 1500), at))).collect();
        let responses = replica.apply(&batch, b"p1".to_vec()).unwrap();
        assert_eq!(number(&responses[2999]), 1499 + 2999);
        replica.apply(&[(Timestamp(9000), add("c0", 1))], b"p2".to_vec()).unwrap();
        assert_eq!(replica.sync().unwrap().as_deref(), Some(&b"p2"[..]));
        replica.checksum()
    };
    let replica = open(root.path());
    assert_eq!(replica.position().as_deref(), Some(&b"p2"[..]));
    assert_eq!(value(&replica, "c0"), 1501);
    assert_eq!(replica.checksum(), checksum);
}

#[test]
fn background_saves_fall_on_batch_boundaries() {
    let root = tempfile::tempdir().unwrap();
    let saved = state(root.path());
    let replica = Replica::open(MachineKind::of::<Counters>(), saved.clone()).unwrap();
    for at in 1.. {
        let batch = [(Timestamp(at), add("a", 1)), (Timestamp(at), add("b", 1))];
        replica.apply(&batch, at.to_be_bytes().to_vec()).unwrap();
        if saved.position().is_some() {
            break;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    saved.sync().unwrap();
    drop((replica, saved));
    let store = open(root.path());
    let position = u64::from_be_bytes(store.position().unwrap().try_into().unwrap());
    assert_eq!((value(&store, "a"), value(&store, "b")), (position, position));
}

#[test]
fn an_install_replaces_the_state_durably() {
    let root = tempfile::tempdir().unwrap();
    let mut other = Counters::default();
    for at in 0..5000 {
        other.apply(Timestamp(at), &add(&format!("n{at}"), at));
    }
    {
        let replica = open(root.path());
        replica.apply(&[(Timestamp(1), add("old", 1))], b"p1".to_vec()).unwrap();
        replica.install(other.records(), b"p7".to_vec()).unwrap();
        assert_eq!(value(&replica, "old"), 0);
        replica.apply(&[(Timestamp(9000), add("n7", 1))], b"p8".to_vec()).unwrap();
        replica.sync().unwrap();
    }
    let replica = open(root.path());
    assert_eq!(replica.position().as_deref(), Some(&b"p8"[..]));
    assert_eq!((value(&replica, "n7"), value(&replica, "n4999")), (8, 4999));
}

#[test]
fn concurrent_compaction_loses_no_command() {
    let root = tempfile::tempdir().unwrap();
    let checksum = {
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let store = Directory::open(root.path(), &identity).unwrap().state();
        let replica = Replica::open(MachineKind::of::<Counters>(), store.clone()).unwrap();
        let compactions = AtomicU64::new(0);
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let compactor = scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    let compacted = store.compact(&mut || true);
                    assert!(matches!(compacted, Ok(Compaction::Done { .. })), "{compacted:?}");
                    compactions.fetch_add(1, Ordering::Relaxed);
                }
            });
            let mut at = 0;
            while at < 200 || (compactions.load(Ordering::Relaxed) < 5 && !compactor.is_finished()) {
                at += 1;
                let command = |n: u64| (Timestamp(at), add(&format!("c{}", (at * 7919 + n) % 3000), n));
                let batch: Vec<_> = (0..50).map(command).collect();
                replica.apply(&batch, at.to_be_bytes().to_vec()).unwrap();
                if at % 3 == 0 {
                    replica.sync().unwrap();
                }
                if at > 200 {
                    // Throttled, or the background compactor would run too.
                    std::thread::sleep(Duration::from_millis(1));
                }
            }
            over.store(true, Ordering::Relaxed);
        });
        replica.sync().unwrap();
        replica.checksum()
    };
    let replica = open(root.path());
    assert_eq!(replica.checksum(), checksum);
}

#[test]
fn a_corrupt_store_is_rewritten_from_memory() {
    let root = tempfile::tempdir().unwrap();
    let checksum = {
        let replica = open(root.path());
        replica.apply(&[(Timestamp(1), add("first", 1))], b"p".to_vec()).unwrap();
        replica.install(replica.snapshot().1.records(), b"p".to_vec()).unwrap();
        let base = root.path().join("state-2/base-0");
        std::fs::write(&base, vec![0; std::fs::read(&base).unwrap().len()]).unwrap();
        // Enough garbage to trigger a compaction, which reads the corrupt file.
        let name = "n".repeat(1 << 20);
        for at in 0..50_u8 {
            replica.apply(&[(Timestamp(1), add(&name, 1))], vec![at]).unwrap();
            replica.sync().unwrap();
        }
        for at in 0_u64.. {
            replica
                .apply(&[(Timestamp(2), add(&format!("c{}", at % 7), at))], at.to_be_bytes().into())
                .unwrap();
            if !base.exists() {
                break;
            }
            assert!(at < 6000, "the store was not rewritten");
            std::thread::sleep(Duration::from_millis(10));
        }
        replica.sync().unwrap();
        replica.checksum()
    };
    assert_eq!(open(root.path()).checksum(), checksum);
}

#[test]
fn a_failed_installation_leaves_the_old_state() {
    let root = tempfile::tempdir().unwrap();
    {
        let replica = open(root.path());
        replica.apply(&[(Timestamp(1), add("old", 1))], b"p1".to_vec()).unwrap();
        let foreign = Record { key: vec![77].into(), value: vec![1].into() };
        let good: Vec<_> = Counters::default().records().collect();
        assert!(replica.install(good.iter().cloned().chain([foreign]), b"p2".to_vec()).is_err());
        let cut_off = good.into_iter().map(Ok).chain([Err("cut off")]);
        assert!(replica.try_install(cut_off, b"p2".to_vec()).is_err());
        assert_eq!(value(&replica, "old"), 1);
        replica.sync().unwrap();
    }
    let replica = open(root.path());
    assert_eq!(replica.position().as_deref(), Some(&b"p1"[..]));
    assert_eq!(value(&replica, "old"), 1);
}

#[test]
fn an_early_load_error_does_not_deadlock_the_reader() {
    let root = tempfile::tempdir().unwrap();
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    let store = Directory::open(root.path(), &identity).unwrap().state();
    let mut foreign = store.stage().unwrap();
    for n in 0..20_000_u16 {
        foreign.put(&[&[77], &n.to_be_bytes()[..]].concat(), b"1").unwrap();
    }
    foreign.install(b"p1").unwrap();
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(Replica::open(MachineKind::of::<Counters>(), store).map(drop)));
    let opened = receiver.recv_timeout(TIMEOUT).unwrap();
    assert!(matches!(opened, Err(ReplicaError::Corrupt(_))), "{opened:?}");
}

#[test]
fn a_snapshot_is_isolated_from_later_commands() {
    let root = tempfile::tempdir().unwrap();
    let replica = open(root.path());
    replica.apply(&[(Timestamp(1), add("a", 1))], b"p1".to_vec()).unwrap();
    let (before, (position, state)) = (replica.checksum(), replica.snapshot());
    replica.apply(&[(Timestamp(2), add("a", 1))], b"p2".to_vec()).unwrap();
    assert_eq!((position, state.checksum()), before);
    assert_ne!(replica.checksum().1, before.1);
    assert_eq!(value(&replica, "a"), 2);
}

#[test]
fn while_an_index_is_built_only_the_queries_that_need_it_are_unavailable() {
    let root = tempfile::tempdir().unwrap();
    let replica = open(root.path());
    // The values of one batch of queries, with `None` for an unavailable one.
    let ask = |names: [&'static str; 3]| {
        let mut queries = Vec::new();
        let answers = names.map(|name| {
            let (answer, answered) = oneshot::channel();
            queries.push(Query { query: name.into(), answer });
            answered
        });
        replica.answer(Timestamp(0), queries);
        answers.map(|mut answered| match answered.try_recv().unwrap() {
            Ok(response) => Some(number(&response)),
            Err(Failure::Unavailable(_)) => None,
            Err(failure) => panic!("{failure}"),
        })
    };
    assert_eq!(ask(["a", NEEDS_INDEX, "b"]), [Some(0), None, Some(0)]);
    let writes = [add("a", 1), add(NEEDS_INDEX, 2), add("b", 3)].map(|command| (Timestamp(1), command));
    replica.apply(&writes, b"p1".to_vec()).unwrap();
    assert_eq!(ask(["a", NEEDS_INDEX, "b"]), [Some(1), None, Some(3)]);
    replica.apply(&[(Timestamp(2), add(INDEX_BUILT, 1))], b"p2".to_vec()).unwrap();
    assert_eq!(ask(["a", NEEDS_INDEX, "b"]), [Some(1), Some(2), Some(3)]);
}

#[test]
fn a_long_query_holds_up_neither_a_write_nor_a_later_query_and_sees_the_state_at_its_start() {
    let root = tempfile::tempdir().unwrap();
    let replica = open(root.path());
    replica.apply(&[(Timestamp(1), add(ENDLESS, 1))], b"p1".to_vec()).unwrap();
    let [(long, mut of_long), (short, mut of_short)] = [ENDLESS, "a"].map(|name| {
        let (answer, answered) = oneshot::channel();
        (Query { query: name.into(), answer }, answered)
    });
    let (is_written, is_answered) = std::thread::scope(|scope| {
        scope.spawn(|| replica.answer(Timestamp(0), vec![long, short]));
        MEETING.wait();
        let (done, is_done) = std::sync::mpsc::channel();
        let replica = &replica;
        scope.spawn(move || done.send(replica.apply(&[(Timestamp(2), add(ENDLESS, 1))], b"p2".to_vec())));
        let written = is_done.recv_timeout(TIMEOUT).ok().and_then(Result::ok);
        let answered = of_short.try_recv();
        MEETING.wait();
        (written.is_some(), answered.is_ok())
    });
    assert!(is_written && is_answered);
    assert_eq!(number(&of_long.try_recv().unwrap().unwrap()), 1);
}

#[test]
fn a_poisoned_state_is_neither_read_nor_saved() {
    let root = tempfile::tempdir().unwrap();
    {
        let replica = open(root.path());
        replica.apply(&[(Timestamp(1), add("a", 1))], b"p1".to_vec()).unwrap();
        let half = [(Timestamp(2), add("a", 1)), (Timestamp(2), add(crate::support::BUG, 1))];
        let applied = catch_unwind(AssertUnwindSafe(|| replica.apply(&half, b"p2".to_vec())));
        assert!(applied.is_err());
        assert!(matches!(replica.sync(), Err(ReplicaError::Torn)));
        assert!(matches!(replica.apply(&half[..1], b"p2".to_vec()), Err(ReplicaError::Torn)));
        assert!(catch_unwind(AssertUnwindSafe(|| value(&replica, "a"))).is_err());
    }
    let replica = open(root.path());
    let position = replica.position();
    let saved = (position.as_deref(), value(&replica, "a"));
    assert!(saved == (Some(&b"p1"[..]), 1) || saved == (None, 0), "{saved:?}");
}
