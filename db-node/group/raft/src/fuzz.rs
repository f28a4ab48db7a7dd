//! Raft's part of the `peer` fuzz target: decoding, and the validation that needs no log store.

use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use bytes::Bytes;

use crate::types::{LogId, SnapshotMeta};
use crate::{rpc, state_machine, validate, wire};

/// Returns whether the payload is a valid append, vote or snapshot request. Also reads it as a reply.
/// Panics if a message does not round-trip, or if validation admits an append that contradicts itself.
pub fn fuzz_raft(payload: &[u8]) -> bool {
    check_reply(payload);
    match rpc::decode_request(Bytes::copy_from_slice(payload)).ok().and_then(|request| request.body) {
        Some(Request::Append(request)) => check_append(request).is_some(),
        Some(Request::Vote(request) | Request::PreVote(request)) => check_vote(request).is_some(),
        Some(Request::Snapshot(chunk)) => check_snapshot(chunk).is_some(),
        _ => false,
    }
}

/// The receiver's last committed entry.
fn committed() -> Option<LogId> {
    Some(wire::log_id(pb::LogId { term: 1, node: 1, index: 1 }))
}

fn check_append(request: pb::AppendEntries) -> Option<()> {
    let mut request = wire::append(request).ok()?;
    let read = wire::append(wire::append_to_pb(&request));
    assert_eq!(
        read.map(|it| (it.vote, it.prev_log_id, it.leader_commit, it.entries)),
        Ok((request.vote, request.prev_log_id, request.leader_commit, request.entries.clone()))
    );
    validate::leads(request.vote.leader_id.node_id, request.vote).ok()?;
    validate::append(&mut request, [committed(), None]).ok()?;
    let ids: Vec<LogId> =
        request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id)).collect();
    assert!(ids.is_sorted_by(|id, next| id < next && id.index + 1 == next.index), "{ids:?}");
    assert!(ids.iter().all(|id| id.leader_id <= request.vote.leader_id), "{ids:?}");
    assert!(request.leader_commit.map(|id| id.index) <= ids.last().map(|id| id.index), "{ids:?}");
    Some(())
}

fn check_vote(given: pb::VoteRequest) -> Option<()> {
    let request = wire::vote_request(given).ok()?;
    assert_eq!(wire::vote_request_to_pb(&request), given);
    validate::campaigns(request.vote.leader_id.node_id, &request).ok()
}

fn check_snapshot(chunk: pb::SnapshotChunk) -> Option<()> {
    let (vote, last) = (wire::peers_vote(chunk.vote).ok()?, chunk.last?);
    let meta = SnapshotMeta {
        last_log_id: wire::peers_log_id(last.log_id).ok()?,
        last_membership: wire::stored_membership(last.membership).ok()?,
    };
    // Validate first: the position repeats the metadata, so few mutations pass its check.
    validate::snapshot(vote, &meta, [committed(), None]).ok()?;
    state_machine::check(&meta, &last.position).ok()
}

fn check_reply(payload: &[u8]) -> Option<()> {
    match rpc::decode(Bytes::copy_from_slice(payload)).ok()? {
        Reply::Append(given) => {
            let reply = wire::append_reply(given.clone(), committed(), committed()).ok()?;
            assert_eq!(wire::append_reply_to_pb(reply), given);
        }
        Reply::Vote(given) => assert_eq!(wire::vote_reply_to_pb(&wire::vote_reply(given).ok()?), given),
        _ => {}
    }
    Some(())
}

#[test]
fn a_heartbeat_must_agree_with_the_committed_entry() {
    let is_valid = |index| {
        let vote = Some(pb::Vote { term: 2, node: 1, committed: true });
        let prev = Some(pb::LogId { term: 2, node: 1, index });
        let heartbeat = pb::AppendEntries { vote, prev, leader_commit: prev, entries: Vec::new() };
        fuzz_raft(&rpc::encode(Request::Append(heartbeat)))
    };
    assert_eq!([1, 2].map(is_valid), [false, true]);
}
