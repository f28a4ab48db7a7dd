//! Tests of a replica on a real store.

use agora_storage::{Directory, Identity};
use tokio::sync::oneshot;

use super::*;
use crate::support::{Counters, add, number};

fn counters(root: &std::path::Path) -> Replica {
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    let store = Directory::open(root, &identity).unwrap().state();
    Replica::open(MachineKind::of::<Counters>(), store).unwrap()
}

#[test]
fn a_checksum_waits_for_the_requested_index_unless_it_has_passed() {
    let root = tempfile::tempdir().unwrap();
    let replica = counters(root.path());
    let index_of: IndexOf = |position| position.map_or(0, |position| position[0].into());
    let sum_after = |index| {
        replica.apply(&[(Timestamp(1), add("c", 1))], vec![index]).unwrap();
        replica.checksum().1
    };
    std::thread::scope(|scope| {
        let asked = scope.spawn(|| replica.checksum_at(2, index_of));
        while replica.awaited().is_none() && !asked.is_finished() {
            std::thread::yield_now();
        }
        let [_, second, third] = [1, 2, 3].map(sum_after);
        assert_ne!(second, third);
        assert_eq!((asked.join().unwrap(), replica.awaited()), ((2, second), None));
        assert_eq!(replica.checksum_at(2, index_of), (3, third));
    });
}

#[test]
fn the_size_of_a_snapshot_is_estimated_again_as_soon_as_it_may_not_fit() {
    let root = tempfile::tempdir().unwrap();
    let replica = counters(root.path());
    for round in 1..4 {
        let room = replica.snapshot_bytes() + 500;
        let commands = Vec::from_iter((0..100).map(|n| (Timestamp(1), add(&format!("c{round}-{n}"), 1))));
        replica.apply(&commands, vec![round]).unwrap();
        replica.sync().unwrap();
        assert!(crate::handle::Stores::snapshot_bytes(&replica, &|bytes| bytes <= room) > room);
    }
}

#[test]
fn what_may_take_long_never_runs_inline() {
    use agora_proto::v1::product::{
        Command, GetTotals, ListSold, Query as Question, Sweep, TextSearch, command, query,
    };
    use prost::Message;

    let root = tempfile::tempdir().unwrap();
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    let store = Directory::open(root.path(), &identity).unwrap().state();
    let replica = Replica::open(MachineKind::of::<agora_product::ProductDb>(), store).unwrap();
    let sweep =
        Command { idempotency: None, body: Some(command::Body::Sweep(Sweep {})) }.encode_to_vec().into();
    let is_applied = |batch: &[Bytes]| replica.lock_inline(batch.iter()).is_some();
    assert!(is_applied(&[Bytes::new()]) && !is_applied(&[Bytes::new(), sweep]));
    let is_answered = |body| {
        let query = Query {
            query: Question { body: Some(body) }.encode_to_vec().into(),
            answer: oneshot::channel().0,
        };
        replica.try_query(Timestamp(1), &[query]).is_some()
    };
    assert!(is_answered(query::Body::GetTotals(GetTotals {})));
    assert!(!is_answered(query::Body::ListSold(ListSold { limit: 1 })));
    assert!(!is_answered(query::Body::TextSearch(TextSearch::default())));
}

#[test]
fn responses_match_their_queries_when_the_time_budget_runs_out() {
    let root = tempfile::tempdir().unwrap();
    let replica = counters(root.path());
    let all = 0..4 * QUERY_CHUNK as u64 + 3;
    let commands: Vec<_> = all.clone().map(|n| (Timestamp(1), add(&format!("c{n}"), n))).collect();
    replica.apply(&commands, vec![1]).unwrap();
    let ask = |n| {
        let (answer, answered) = oneshot::channel();
        (Query { query: format!("c{n}").into(), answer }, answered)
    };
    let (queries, answered): (Vec<_>, Vec<_>) = all.clone().map(ask).unzip();
    let mut turns = 0..2;
    let left = replica.answer_now(Timestamp(1), queries, || turns.next().is_some());
    assert_eq!(left.len(), 2 * QUERY_CHUNK + 3);
    replica.answer(Timestamp(1), left);
    assert!(answered.into_iter().map(|mut answered| number(&answered.try_recv().unwrap().unwrap())).eq(all));
}
