//! Incoming RPCs: validates them, and passes them to openraft.

use std::sync::Arc;

use agora_group_replica::peer::{Handler, NodeId};
use agora_group_replica::snapshot::encode_reply;
use agora_proto::raft as pb;
use agora_proto::raft::forward_reply::Outcome;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::raft::TransferLeaderRequest;
use prost::Message;
use tokio::time::timeout;

use crate::election::timer::ElectionTimer;
use crate::log::store::LogStore;
use crate::membership::change;
use crate::membership::roster::Roster;
use crate::requests::commands::DEADLINE;
use crate::requests::proposer::{Proposed, Proposer};
use crate::requests::read_index::ReadIndex;
use crate::snapshot::SnapshotReceiver;
use crate::strangers::Strangers;
use crate::view::View;
use crate::{rpc, validate, wire};

/// Above any forwarded batch. It ensures that an entry fits into an append message.
const FORWARD_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Service {
    pub(crate) view: View,
    pub(crate) log: LogStore,
    pub(crate) election: ElectionTimer,
    pub(crate) roster: Roster,
    pub(crate) proposer: Proposer,
    pub(crate) read_index: ReadIndex,
    pub(crate) snapshots: SnapshotReceiver,
    pub(crate) history: validate::History,
    pub(crate) strangers: Arc<Strangers>,
}

impl Handler for Service {
    /// The first poll queues an append with openraft, which keeps pipelined appends in order. In the rare case that it has to wait
    /// before that, the next append is answered with a conflict and resent.
    fn request(&self, from: NodeId, payload: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let request = rpc::decode_request(payload)?;
            let reply = pb::RaftReply { body: Some(self.handle(from, request).await?) };
            Ok(match reply.body {
                Some(Reply::Snapshot(_)) => encode_reply(&reply),
                _ => reply.encode_to_vec().into(),
            })
        })
    }
}

impl Service {
    async fn handle(&self, from: NodeId, request: pb::RaftRequest) -> Result<Reply, String> {
        match request.body.ok_or("a request without a body")? {
            Request::Append(request) => self.append(from, request).await.map(Reply::Append),
            Request::Vote(request) => {
                let request = wire::vote_request(request).map_err(|malformed| malformed.0)?;
                validate::campaigns(from, &request)?;
                let reply = self.election.vote(request).await.map_err(|error| error.to_string())?;
                Ok(Reply::Vote(wire::vote_reply_to_pb(&reply)))
            }
            Request::Snapshot(chunk) => {
                let vote = wire::peers_vote(chunk.vote).map_err(|malformed| malformed.0)?;
                validate::leads(from, vote)?;
                let last = chunk.last.as_ref().and_then(|meta| meta.log_id).map(wire::log_id);
                self.history.check(vote, last.as_slice(), &self.log).await?;
                let vote = self.snapshots.receive(vote, chunk).await?.map(wire::vote_to_pb);
                Ok(Reply::Snapshot(pb::SnapshotReply { vote }))
            }
            Request::Forward(forward) => self.forwarded(forward).await.map(Reply::Forward),
            Request::ReadIndex(request) => {
                let index = self.read_index.answer(from, request).await;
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
                let changed = self.roster.handle_forwarded(&change::from_request(request)?).await;
                Ok(Reply::ChangeSeat(change::reply(changed)))
            }
            Request::Probe(_) => {
                // A vote alone does not count: its candidate may have lost the only copy of the first entry.
                let is_initialized =
                    self.view.raft.is_initialized().await.map_err(|error| error.to_string())?;
                let founded =
                    is_initialized && self.log.last().is_some() || !self.strangers.allow_bootstrap();
                Ok(Reply::Probe(pb::ProbeReply { founded, node: self.view.me.to_bits() }))
            }
        }
    }

    async fn append(&self, from: NodeId, request: pb::AppendEntries) -> Result<pb::AppendReply, String> {
        let mut request = wire::append(request).map_err(|malformed| malformed.0)?;
        let committed = request.leader_commit;
        validate::leads(from, request.vote)?;
        let known = validate::known_to(request.vote, &self.log, self.view.metrics().local_committed);
        validate::append(&mut request, known)?;
        let contact = self.view.leader_contact(request.vote);
        if let (Some(_), Some(committed)) = (&contact, committed) {
            self.view.note_committed(committed.index);
            self.election.note_committed(committed);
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
        self.election.note_transfer(from);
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
        // The sender has timed out by then.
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
