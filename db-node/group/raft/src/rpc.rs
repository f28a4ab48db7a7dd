//! Raft's requests and replies over the links.

use std::time::Duration;

use agora_group_replica::lists::{List, MEMBERS_MAX, check_lists};
use agora_group_replica::peer::{Lane, LinkError, Links, NodeId};
use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use bytes::Bytes;
use prost::Message;
use tokio::time::timeout;

/// The most commands that a node forwards in one request.
pub(crate) const BATCH_COMMANDS: usize = 1024;

/// Every list in a `RaftRequest`. An append is cut at 64 KiB of entries, which keeps it far below these limits.
const REQUEST_LISTS: &[List] = &[
    List::new("entries", &[3, 4], 1 << 14),
    List::new("commands", &[3, 4, 3, 2], 1 << 17),
    List::new("voter sets", &[3, 4, 4, 1], 1 << 16),
    List::packed("voters", &[3, 4, 4, 1, 1], 1 << 16),
    List::new("members", &[3, 4, 4, 2], 1 << 16),
    List::new("voter sets", &[5, 3, 2, 2, 1], MEMBERS_MAX),
    List::packed("voters", &[5, 3, 2, 2, 1, 1], MEMBERS_MAX),
    List::new("members", &[5, 3, 2, 2, 2], MEMBERS_MAX),
    // A snapshot's position repeats its membership.
    List::new("voter sets", &[5, 3, 3, 2, 2, 1], MEMBERS_MAX),
    List::packed("voters", &[5, 3, 3, 2, 2, 1, 1], MEMBERS_MAX),
    List::new("members", &[5, 3, 3, 2, 2, 2], MEMBERS_MAX),
    List::new("commands", &[6, 1], BATCH_COMMANDS),
];
/// Every list in a `RaftReply`.
const REPLY_LISTS: &[List] =
    &[List::new("log ids", &[3, 3, 1], 1024), List::new("responses", &[6, 2], BATCH_COMMANDS)];

pub(crate) fn decode_request(request: Bytes) -> Result<pb::RaftRequest, String> {
    check_lists(&request, REQUEST_LISTS)?;
    pb::RaftRequest::decode(request).map_err(|error| error.to_string())
}

pub(crate) fn encode(request: Request) -> Bytes {
    pb::RaftRequest { body: Some(request) }.encode_to_vec().into()
}

pub(crate) fn decode(reply: Bytes) -> Result<Reply, LinkError> {
    check_lists(&reply, REPLY_LISTS).map_err(LinkError::Failed)?;
    pb::RaftReply::decode(reply).ok().and_then(|reply| reply.body).ok_or_else(LinkError::unexpected_reply)
}

pub(crate) trait Rpc {
    /// Sends a request, and waits for its reply without a timeout.
    async fn request(&self, node: NodeId, request: Request) -> Result<Reply, LinkError>;
    /// Whether openraft on this node answers within a round trip and this time.
    async fn responds(&self, node: NodeId, within: Duration) -> bool;
}

impl Rpc for Links {
    async fn request(&self, node: NodeId, request: Request) -> Result<Reply, LinkError> {
        let lane = if matches!(request, Request::Forward(_) | Request::Snapshot(_)) {
            Lane::Bulk
        } else {
            Lane::Control
        };
        decode(self.call(node, lane, encode(request))?.await?)
    }

    async fn responds(&self, node: NodeId, within: Duration) -> bool {
        let probe = self.request(node, Request::Probe(pb::Probe {}));
        matches!(timeout(within + self.timers().rtt, probe).await, Ok(Ok(Reply::Probe(_))))
    }
}

#[cfg(test)]
#[path = "../../tests/support/schema.rs"]
mod schema;

#[test]
fn every_list_in_the_schema_has_a_limit() {
    schema::assert_limited("raft.RaftRequest", &[], REQUEST_LISTS);
    schema::assert_limited("raft.AppliedPosition", &[5, 3, 3], REQUEST_LISTS);
    schema::assert_limited("raft.RaftReply", &[], REPLY_LISTS);
}
