//! Listens to what followers tell their leaders: none may say that it lacks an entry for which it has given that leader a receipt.
//!
//! Members bear that, since somebody may put back an old copy of a disk. Here it would be an entry that was acknowledged before it was
//! durable, whether or not a client comes to miss it.

use std::collections::BTreeMap;

use agora_proto::peer::Packet;
use agora_proto::peer::packet::Body;
use agora_proto::raft as pb;
use agora_proto::raft::append_reply::Outcome;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use bytes::Bytes;
use prost::Message;

use crate::peer::framing::{ECHO, Reassembler};

/// A leader's term and id.
type Leader = (u64, u64);

/// What was heard on all streams.
#[derive(Default)]
pub(super) struct Receipts {
    /// Up to which index a follower, by its id, has told a leader that it has its log.
    given: BTreeMap<(u64, Leader), u64>,
    /// The first time that one lacked such an entry.
    pub(super) broken: Option<String>,
}

/// What was heard on one stream.
#[derive(Default)]
pub(super) struct Tap {
    follower: u64,
    asked: BTreeMap<u64, Append>,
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
    /// The index that its entries follow, if there was a receipt for that when it was sent.
    follows_receipt: Option<u64>,
}

impl Tap {
    pub(super) fn request(&mut self, request: &Packet, receipts: &Receipts) {
        let Some(payload) = message(&mut self.requests, request) else { return };
        let Some(Request::Append(append)) = pb::RaftRequest::decode(payload).unwrap().body else {
            return;
        };
        let leader = append.vote.map(|vote| (vote.term, vote.node)).unwrap();
        let prev = append.prev.map(|id| id.index);
        let last = append.entries.last().and_then(|entry| entry.log_id).map(|id| id.index).or(prev);
        let given = receipts.given.get(&(self.follower, leader));
        let follows_receipt = prev.filter(|prev| Some(prev) <= given);
        self.asked.insert(request.id, Append { leader, last, follows_receipt });
    }

    pub(super) fn reply(&mut self, reply: &Packet, receipts: &mut Receipts) {
        let body = match &reply.body {
            Some(Body::HelloReply(welcome)) => return self.follower = welcome.node,
            _ => {
                message(&mut self.replies, reply).and_then(|whole| pb::RaftReply::decode(whole).unwrap().body)
            }
        };
        if let (Some(Reply::Append(reply)), Some(asked)) = (body, self.asked.remove(&reply.id)) {
            match (&reply.outcome, asked) {
                (Some(Outcome::Success(_)), Append { leader, last: Some(last), .. }) => {
                    let given = receipts.given.entry((self.follower, leader)).or_default();
                    *given = last.max(*given);
                }
                (Some(Outcome::Conflict(_)), Append { leader, follows_receipt: Some(index), .. }) => {
                    let (follower, term) = (self.follower, leader.0);
                    let lost =
                        || format!("{follower:x} lacks entry {index}, which it acknowledged in term {term}");
                    receipts.broken.get_or_insert_with(lost);
                }
                _ => {}
            }
        }
    }
}
