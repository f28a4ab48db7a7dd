//! What a node does for its peers: the other end of their links.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use agora_proto::raft as pb;
use agora_proto::raft::forward_reply::Outcome;
use agora_proto::raft::raft_peer_server::{RaftPeer, RaftPeerServer};
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use bytes::Bytes;
use futures::future::FutureExt;
use futures::stream::{Stream, StreamExt};
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::unconstrained;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request as Call, Response, Status, Streaming};

use super::election::timer::ElectionTimer;
use super::group_name;
use super::log::store::LogStore;
use super::membership::change;
use super::membership::roster::Roster;
use super::requests::commands::{BATCH_COMMANDS, DEADLINE};
use super::requests::proposer::{Proposed, Proposer};
use super::requests::read_index::ReadIndex;
use super::snapshot::receiver::SnapshotReceiver;
use super::transport::complaints::Complaints;
use super::types::NodeId;
use super::validate;
use super::view::View;
use super::wire;
use crate::rules;
use crate::runtime;

/// The service that peers' links end at, to be mounted beside a node's other services.
pub type RaftPeerService = RaftPeerServer<PeerService>;

/// Who has not said by then who it is takes a place, and what it has sent takes memory.
const GREETS_WITHIN: Duration = Duration::from_secs(5);
/// Requests of one peer that are handled at a time; while there are more, no further ones are read.
const IN_FLIGHT: usize = 512;
/// More than any peer forwards at a time: what enters the log has to fit into a message to each follower.
const FORWARD_BYTES_MAX: usize = 1 << 20;
/// Replies that wait to be written to the stream.
const OUTGOING: usize = 256;

/// Handles the requests of peers. Cheap to clone.
#[derive(Clone)]
pub struct PeerService {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) cluster: String,
    pub(crate) rules: u32,
    pub(crate) view: View,
    pub(crate) log: LogStore,
    pub(crate) election: ElectionTimer,
    pub(crate) roster: Roster,
    pub(crate) proposer: Proposer,
    pub(crate) read_index: ReadIndex,
    pub(crate) snapshots: SnapshotReceiver,
    pub(crate) history: validate::History,
    pub(crate) stop: CancellationToken,
}

impl std::fmt::Debug for PeerService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PeerService of node {}", self.inner.view.me)
    }
}

#[tonic::async_trait]
impl RaftPeer for PeerService {
    type LinkStream = Pin<Box<dyn Stream<Item = Result<pb::RaftReply, Status>> + Send>>;

    async fn link(
        &self,
        call: Call<Streaming<pb::RaftRequest>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let replies = self.answer(call.into_inner());
        Ok(Response::new(Box::pin(ReceiverStream::new(replies))))
    }
}

impl PeerService {
    /// Answers a stream of requests, until it ends or this node stops.
    pub(crate) fn answer(
        &self,
        requests: impl Stream<Item = Result<pb::RaftRequest, Status>> + Send + Unpin + 'static,
    ) -> mpsc::Receiver<Result<pb::RaftReply, Status>> {
        let (replies, outgoing) = mpsc::channel(OUTGOING);
        let service = self.clone();
        runtime::spawn(async move {
            let stop = service.inner.stop.clone();
            runtime::select! {
                () = stop.cancelled() => {},
                () = service.serve(requests, replies) => {},
            }
        });
        outgoing
    }

    async fn serve(
        &self,
        mut requests: impl Stream<Item = Result<pb::RaftRequest, Status>> + Send + Unpin,
        replies: mpsc::Sender<Result<pb::RaftReply, Status>>,
    ) {
        let greeted = timeout(GREETS_WITHIN, self.greet(&mut requests, &replies)).await;
        let from = match greeted.unwrap_or_else(|_| Err("a peer did not identify itself".into())) {
            Ok(from) => from,
            Err(why) => {
                // The peer says so as well, and once; this end is asked again and again.
                tracing::debug!(why, "refused a peer");
                return;
            }
        };
        let _incoming = self.inner.view.links.incoming(from);
        let in_flight = Arc::new(Semaphore::new(IN_FLIGHT));
        let complaints = Arc::new(Mutex::new(Complaints::default()));
        loop {
            let request = match requests.next().await {
                Some(Ok(request)) => request,
                None => return,
                Some(Err(status)) => {
                    tracing::debug!(peer = %from, %status, "the link from a peer broke");
                    return;
                }
            };
            let Ok(permit) = Arc::clone(&in_flight).acquire_owned().await else { return };
            let (inner, replies, stop) = (Arc::clone(&self.inner), replies.clone(), self.inner.stop.clone());
            let complaints = Arc::clone(&complaints);
            let mut respond = Box::pin(async move {
                let id = request.id;
                let handled = runtime::select! {
                    () = stop.cancelled() => return,
                    handled = inner.handle(from, request) => handled,
                };
                let body = handled.unwrap_or_else(|why| {
                    if complaints.lock().is_news(&why) {
                        tracing::warn!(peer = %from, why, "a peer's request failed");
                    }
                    Reply::Failed(why)
                });
                // If it fails, the link is broken, and the peer knows.
                let _ = replies.send(Ok(reply(id, body))).await;
                drop(permit);
            });
            // The first poll queues the request with openraft, which keeps pipelined appends in order. In the rare case that it has to
            // wait before that, the next append is answered with a conflict and resent.
            if unconstrained(&mut respond).now_or_never().is_none() {
                runtime::spawn(respond);
            }
        }
    }

    /// Lets in a peer of the same group that means this node.
    async fn greet(
        &self,
        requests: &mut (impl Stream<Item = Result<pb::RaftRequest, Status>> + Send + Unpin),
        replies: &mpsc::Sender<Result<pb::RaftReply, Status>>,
    ) -> Result<NodeId, String> {
        let first = requests.next().await.transpose().map_err(|status| status.to_string())?;
        let Some(pb::RaftRequest { id, body: Some(Request::Hello(hello)) }) = first else {
            let _ = replies.send(Err(Status::failed_precondition("the first request must be a hello"))).await;
            return Err("a peer did not begin with a hello".into());
        };
        let refused_because = self.inner.refusal(&hello);
        let body = Reply::Hello(pb::HelloReply {
            refused_because: refused_because.clone(),
            node: self.inner.view.me.to_bits(),
        });
        replies.send(Ok(reply(id, body))).await.map_err(|_| "it disconnected".to_string())?;
        if refused_because.is_empty() { Ok(NodeId::from(hello.from)) } else { Err(refused_because) }
    }
}

fn reply(id: u64, body: Reply) -> pb::RaftReply {
    pb::RaftReply { id, body: Some(body), clock_ms: crate::runtime::wall_clock_ms() }
}

impl Inner {
    /// Why a peer can't be let in; empty if it can.
    fn refusal(&self, hello: &pb::Hello) -> String {
        let (me, from) = (self.view.me.seat(), NodeId::from(hello.from).seat());
        if hello.cluster != self.cluster {
            return format!("this node belongs to cluster {:?}, not {:?}", self.cluster, hello.cluster);
        }
        if hello.rules != self.rules {
            return rules::refusal(self.rules, hello.rules);
        }
        if hello.to != me as u64 {
            return format!("this node is member {me}, not {}: the cluster files differ", hello.to);
        }
        // Any other may be a member that this node has not heard of yet.
        if from == me {
            return format!("this node has member id {me} itself: the cluster files differ");
        }
        if group_name::differ(self.view.links.group(), hello.group) {
            return "the two nodes hold data of different groups that were bootstrapped under the same name: give \
             the node with the wrong data directory its correct one, or an empty one with `agora \
             replace-node`".into();
        }
        String::new()
    }

    async fn handle(&self, from: NodeId, request: pb::RaftRequest) -> Result<Reply, String> {
        match request.body.ok_or("a request without a body")? {
            Request::Append(request) => self.append(from, request).await.map(Reply::Append),
            Request::Vote(request) => {
                let request = wire::vote_request(request).map_err(|malformed| malformed.0)?;
                validate::campaigns(from, &request)?;
                let reply = self.view.raft.vote(request).await.map_err(|error| error.to_string())?;
                Ok(Reply::Vote(wire::vote_reply_to_pb(&reply)))
            }
            Request::Snapshot(chunk) => {
                let vote = wire::peers_vote(chunk.vote).map_err(|malformed| malformed.0)?;
                validate::leads(from, vote)?;
                let last = chunk.last.as_ref().and_then(|meta| meta.log_id).map(wire::log_id);
                self.history.check(vote, last.as_slice(), &self.log).await?;
                self.snapshots.receive(&self.view, vote, chunk).await.map(Reply::Snapshot)
            }
            Request::Forward(forward) => self.forwarded(forward).await.map(Reply::Forward),
            Request::ReadIndex(request) => {
                let index = self.read_index.answer(request).await;
                Ok(Reply::ReadIndex(pb::ReadIndexReply { index }))
            }
            Request::ConfirmLeader(request) => {
                let vote = wire::peers_vote(request.vote).map_err(|malformed| malformed.0)?;
                let confirmed = self.read_index.confirms(vote);
                Ok(Reply::ConfirmLeader(pb::ConfirmLeaderReply { confirmed }))
            }
            Request::PreVote(request) => {
                let request = wire::vote_request(request).map_err(|malformed| malformed.0)?;
                validate::campaigns(from, &request)?;
                self.election.pre_vote(request).await.map(Reply::PreVote).map_err(|error| error.to_string())
            }
            Request::TransferLeader(request) => {
                self.transfer_leader(from, request).await.map(Reply::TransferLeader)
            }
            Request::ChangeSeat(request) => {
                let changed = self.roster.lead_for_peer(&change::from_request(request)?).await;
                Ok(Reply::ChangeSeat(change::reply(changed)))
            }
            Request::Probe(_) => {
                // A vote alone does not count: its candidate may have lost the only copy of the first entry.
                let is_initialized =
                    self.view.raft.is_initialized().await.map_err(|error| error.to_string())?;
                let founded = is_initialized && self.log.last().is_some();
                Ok(Reply::Probe(pb::ProbeReply { founded, node: self.view.me.to_bits() }))
            }
            Request::Hello(_) => Err("a second hello".into()),
        }
    }

    async fn append(&self, from: NodeId, request: pb::AppendEntries) -> Result<pb::AppendReply, String> {
        let mut request = wire::append(request).map_err(|malformed| malformed.0)?;
        let committed = request.leader_commit;
        validate::leads(from, request.vote)?;
        let known = validate::known_to(request.vote, &self.log, self.view.metrics().local_committed);
        validate::append(&mut request, known)?;
        let listening = self.view.listen(request.vote);
        if let (Some(_), Some(committed)) = (&listening, committed) {
            self.view.note_committed(committed.index);
        }
        // openraft acknowledges heartbeats without the disk, so CheckQuorum would count a follower that can commit nothing.
        if request.entries.is_empty() && self.log.health().is_stalled() {
            return Err("this node's disk is stalled".into());
        }
        validate::commit(&mut request, &self.log).await?;
        let (vote, committed) = (request.vote, request.leader_commit);
        let ids: Vec<_> =
            request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id)).collect();
        self.history.check(vote, &ids, &self.log).await?;
        let reply = self.view.raft.append_entries(request).await.map_err(|error| error.to_string())?;
        self.history.record(vote, reply.as_ref().ok().copied().flatten(), committed);
        Ok(wire::append_reply_to_pb(reply))
    }

    async fn transfer_leader(&self, from: NodeId, request: pb::TransferLeader) -> Result<pb::Blank, String> {
        let vote = wire::peers_vote(request.vote).map_err(|malformed| malformed.0)?;
        let last = wire::peers_log_id(request.last).map_err(|malformed| malformed.0)?;
        validate::leads(from, vote)?;
        let handled = self
            .view
            .raft
            .handle_transfer_leader(TransferLeaderRequest::new(vote, request.to.into(), last))
            .await;
        handled.map_err(|error| error.to_string())?.map(|()| pb::Blank {}).map_err(|error| error.to_string())
    }

    async fn forwarded(&self, forward: pb::Forward) -> Result<pb::ForwardReply, String> {
        if forward.commands.iter().map(Bytes::len).sum::<usize>() > FORWARD_BYTES_MAX {
            return Err(format!("commands of more than {FORWARD_BYTES_MAX} bytes at a time"));
        }
        // Empty ones take room, too.
        if forward.commands.len() > BATCH_COMMANDS {
            return Err(format!("more than {BATCH_COMMANDS} commands at a time"));
        }
        // Whoever has sent them waits no longer.
        let proposed = timeout(DEADLINE, self.proposer.propose(forward.commands)).await;
        let (outcome, responses) = match proposed {
            Ok(Proposed::Applied(responses)) => (Outcome::Applied, responses),
            Ok(Proposed::NotLeader) => (Outcome::NotLeader, Vec::new()),
            Ok(Proposed::Overloaded) => (Outcome::Overloaded, Vec::new()),
            Ok(Proposed::Unknown(_)) | Err(_) => (Outcome::Unknown, Vec::new()),
        };
        Ok(pb::ForwardReply { outcome: outcome.into(), responses })
    }
}
