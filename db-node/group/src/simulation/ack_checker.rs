//! Checks on the wire that no follower reports a conflict at an entry that it has acknowledged to the same
//! leader.
//!
//! Production tolerates this, since an operator may restore an old disk. In a simulation it reveals an
//! acknowledgement before the fsync, even if no client notices.

use std::collections::BTreeMap;

use agora_group_replica::peer::framing::{ECHO, Reassembler};
use agora_proto::peer::Packet;
use agora_proto::peer::packet::Body;
use agora_proto::raft as pb;
use agora_proto::raft::append_reply::Outcome;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use bytes::Bytes;
use prost::Message;

/// A leader's term and id.
type Leader = (u64, u64);

/// Shared by all streams.
#[derive(Default)]
pub(super) struct AckChecker {
    /// The highest acknowledged index, by follower and leader.
    acknowledged: BTreeMap<(u64, Leader), u64>,
    /// The first violation.
    pub(super) violation: Option<String>,
}

/// Observes one stream.
#[derive(Default)]
pub(super) struct Tap {
    follower: u64,
    in_flight: BTreeMap<u64, Append>,
    requests: Reassembler,
    replies: Reassembler,
}

/// The Raft message that this packet completes, if any.
fn message(reassembler: &mut Reassembler, packet: &Packet) -> Option<Bytes> {
    let Some(Body::Payload(part)) = &packet.body else { return None };
    reassembler.push(packet.id, part.clone()).unwrap().filter(|_| packet.id != ECHO)
}

struct Append {
    leader: Leader,
    last: Option<u64>,
    /// The previous log index, if it was already acknowledged when this append was sent.
    acknowledged_prev: Option<u64>,
}

impl Tap {
    pub(super) fn request(&mut self, request: &Packet, ack_checker: &AckChecker) {
        let Some(payload) = message(&mut self.requests, request) else { return };
        let Some(Request::Append(append)) = pb::RaftRequest::decode(payload).unwrap().body else {
            return;
        };
        let leader = append.vote.map(|vote| (vote.term, vote.node)).unwrap();
        let prev = append.prev.map(|id| id.index);
        let last = append.entries.last().and_then(|entry| entry.log_id).map(|id| id.index).or(prev);
        let acknowledged = ack_checker.acknowledged.get(&(self.follower, leader));
        let acknowledged_prev = prev.filter(|prev| Some(prev) <= acknowledged);
        self.in_flight.insert(request.id, Append { leader, last, acknowledged_prev });
    }

    pub(super) fn reply(&mut self, reply: &Packet, ack_checker: &mut AckChecker) {
        let body = match &reply.body {
            Some(Body::HelloReply(welcome)) => return self.follower = welcome.node,
            _ => {
                message(&mut self.replies, reply).and_then(|whole| pb::RaftReply::decode(whole).unwrap().body)
            }
        };
        if let (Some(Reply::Append(reply)), Some(in_flight)) = (body, self.in_flight.remove(&reply.id)) {
            match (&reply.outcome, in_flight) {
                (Some(Outcome::Success(_)), Append { leader, last: Some(last), .. }) => {
                    let acknowledged = ack_checker.acknowledged.entry((self.follower, leader)).or_default();
                    *acknowledged = last.max(*acknowledged);
                }
                (Some(Outcome::Conflict(_)), Append { leader, acknowledged_prev: Some(index), .. }) => {
                    let (follower, term) = (self.follower, leader.0);
                    let lost =
                        || format!("{follower:x} lacks entry {index}, which it acknowledged in term {term}");
                    ack_checker.violation.get_or_insert_with(lost);
                }
                _ => {}
            }
        }
    }
}
