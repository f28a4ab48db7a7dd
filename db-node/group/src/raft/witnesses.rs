//! Gets a follower the index for its reads in one round trip.
//!
//! The leader would ask peers whether it still leads, and answer then (see `read_index`). So the follower asks them itself, at the
//! same time as the leader, and names them in its question. The index counts only if all of these witnesses have confirmed. Whether
//! they make a majority is for the leader to say, whose members may be others by now: if not, it asks as it would have anyway.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use futures::future::{Either, join_all, select};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::log_store::LogStore;
use super::thrift::{SPARES_WAIT, rest_of_majority};
use super::types::{NodeId, Vote};
use super::view::View;
use super::wire;

/// When a witness has failed, the leader is left to find others for so long.
const DOUBT: Duration = Duration::from_secs(1);

/// Asks the leader, and witnesses beside it. All clones are the same.
#[derive(Clone)]
pub(crate) struct Witnesses {
    view: View,
    log: LogStore,
    in_doubt_until: Arc<Mutex<Option<Instant>>>,
}

impl Witnesses {
    pub(crate) fn new(view: View, log: LogStore) -> Witnesses {
        Witnesses { view, log, in_doubt_until: Arc::default() }
    }

    /// The index up to which this node's state must be applied to answer a read that began before this call. None if that node
    /// does not lead, or can't make sure that it does.
    pub(crate) async fn read_index(&self, leader: NodeId) -> Option<u64> {
        let (vote, witnesses) = (self.log.vote(), self.choose(leader));
        let Some(vote) = vote.filter(|_| !witnesses.is_empty()) else {
            return self.ask_leader(leader, vote, &[]).await;
        };
        let index = pin!(self.ask_leader(leader, Some(vote), &witnesses));
        let confirmations = pin!(join_all(witnesses.iter().map(|witness| self.confirms(*witness, vote))));
        let (index, confirmations) = match select(index, confirmations).await {
            Either::Left((index, confirmations)) => (index?, timeout(SPARES_WAIT, confirmations).await.ok()),
            Either::Right((confirmations, index)) => (index.await?, Some(confirmations)),
        };
        if confirmations.is_some_and(|confirmations| !confirmations.contains(&false)) {
            return Some(index);
        }
        *self.in_doubt_until.lock() = Some(Instant::now() + DOUBT);
        self.ask_leader(leader, Some(vote), &[]).await
    }

    /// Those that get the leader's entries first, so that they are awake.
    fn choose(&self, leader: NodeId) -> Vec<NodeId> {
        if self.in_doubt_until.lock().is_some_and(|until| Instant::now() < until) {
            return Vec::new();
        }
        let (view, metrics) = (&self.view, self.view.metrics());
        let membership = metrics.membership_config.membership();
        rest_of_majority(membership, leader, Some(view.me), |node| view.links.is_up(node)).unwrap_or_default()
    }

    async fn ask_leader(&self, leader: NodeId, vote: Option<Vote>, witnesses: &[NodeId]) -> Option<u64> {
        let witnesses = witnesses.iter().map(|witness| witness.to_bits()).collect();
        let question = pb::ReadIndex { vote: vote.map(wire::vote_to_pb), witnesses };
        match self.view.links.request(leader, Request::ReadIndex(question)).await {
            Ok(Reply::ReadIndex(reply)) => reply.index,
            _ => None,
        }
    }

    /// Whether a peer has taken part in nothing newer than this vote.
    async fn confirms(&self, witness: NodeId, vote: Vote) -> bool {
        let question = Request::ConfirmLeader(pb::ConfirmLeader { vote: Some(wire::vote_to_pb(vote)) });
        matches!(self.view.links.request(witness, question).await, Ok(Reply::ConfirmLeader(reply)) if reply.confirmed)
    }
}
