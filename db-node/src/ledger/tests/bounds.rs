//! Ids that are too long for the history store.

use agora_ledger::{Loader, requests};
use agora_machine::{Record, Timestamp, encode};
use agora_proto::ledger::{Response, response};
use prost::Message;

use super::*;

#[test]
fn an_oversized_id_is_refused_in_a_query_a_log_entry_a_snapshot_and_a_restore() {
    let root = tempfile::tempdir().unwrap();
    drop(format2_ledger(root.path(), 3));
    let (replica, id) = (migrated(root.path()).unwrap(), "x".repeat(65_530));
    // Without its first record it is not marked as migrated, and so looks a witness up.
    replica.install(replica.snapshot().1.records().skip(1), vec![0]).unwrap();
    let commands = [requests::void(id.clone()), requests::refund("t-2".into(), id.clone(), 1)];
    let mut responses =
        replica.apply(&commands.map(|it| (Timestamp(1), it.encode_to_vec().into())), vec![1]).unwrap();
    let witness =
        agora_proto::ledger::Query::from(agora_proto::ledger::query::Body::VerifyWitness(id.clone()));
    let (answer, mut answered) = tokio::sync::oneshot::channel();
    replica.answer(Timestamp(1), vec![agora_group::Query { query: witness.encode_to_vec().into(), answer }]);
    responses.push(answered.try_recv().unwrap().unwrap());
    for response in responses {
        assert!(matches!(Response::decode(response).unwrap().body, Some(response::Body::Refusal(_))));
    }
    for length in [id.len() as u64, u64::MAX] {
        let key = [&[2][..], &length.to_be_bytes(), id.as_bytes()].concat().into();
        let value = encode(&(0_u64, State::Voided, None::<String>, None::<[u8; 4]>));
        assert!(replica.install([Record { key, value }].into_iter(), vec![2]).is_err());
    }
    assert!(Loader::new(&agora_machine::History::default()).add(Entry::voided_unseen(id)).is_err());
}
