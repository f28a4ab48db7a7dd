//! openraft's network traits.

use std::time::Duration;

use agora_group_replica::peer::{Lane, LinkError};
use agora_group_replica::runtime;
use agora_proto::raft as pb;
use agora_proto::raft::raft_request::Body as Request;
use futures::future::{BoxFuture, ready};
use futures::stream::{BoxStream, Stream, StreamExt, TryStreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;

use super::install::Installer;
use super::peer::{Network, Peer};
use super::pipeline;
use crate::types::{
    AppendRequest, AppendResult, Member, NodeId, Snapshot, SnapshotData, TypeConfig, Vote, VoteRequest,
    VoteResponse,
};
use crate::wire;

/// Constant, because an attempt on a link that is down costs nothing.
const BACKOFF: Duration = Duration::from_millis(50);

type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// openraft's client of one peer.
pub(crate) struct Client {
    peer: Peer,
    /// Never locked: the mutex only makes the client `Sync`.
    installer: Mutex<Installer>,
}

impl Client {
    fn new(network: &Network, target: NodeId, lane: Lane) -> Client {
        let peer = Peer { network: network.clone(), target, follower: network.followers.get(target), lane };
        Client { peer, installer: Mutex::default() }
    }
}

fn rpc_error(error: LinkError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: NodeId, _: &Member) -> Client {
        Client::new(self, target, Lane::Bulk)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, _: &Member) -> Client {
        Client::new(self, target, Lane::Control)
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendRequest, _: RPCOption) -> Rpc<AppendResult> {
        self.peer.append(&request).map_err(rpc_error)?.await.map_err(rpc_error)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult>>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        Box::pin(ready(Ok(pipeline::replies(&self.peer, requests.boxed()).map_err(rpc_error).boxed())))
    }

    async fn vote(&mut self, request: VoteRequest, _: RPCOption) -> Rpc<VoteResponse> {
        self.peer.vote(&request).await.map_err(rpc_error)
    }

    async fn pre_vote(&mut self, request: VoteRequest, _: RPCOption) -> Rpc<VoteResponse> {
        self.peer.pre_vote(&request).await.map_err(rpc_error)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        let request = pb::TransferLeader {
            vote: Some(wire::vote_to_pb(*request.from_leader())),
            to: request.to_node_id().to_bits(),
            last: request.last_log_id().copied().map(wire::log_id_to_pb),
        };
        self.peer.request(Request::TransferLeader(request)).await.map(|_| Ok(())).map_err(rpc_error)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        runtime::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.installer.get_mut().install(&self.peer, vote, snapshot) => {
                sent.map(SnapshotResponse::new).map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
            },
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}
