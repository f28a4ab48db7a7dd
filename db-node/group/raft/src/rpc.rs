//! Raft's requests and replies over the links.

use std::time::Duration;

use agora_group_replica::peer::{Lane, LinkError, Links, NodeId};
use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use bytes::Bytes;
use prost::Message;
use tokio::time::timeout;

pub(crate) fn encode(request: Request) -> Bytes {
    pb::RaftRequest { body: Some(request) }.encode_to_vec().into()
}

pub(crate) fn decode(reply: Bytes) -> Result<Reply, LinkError> {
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
