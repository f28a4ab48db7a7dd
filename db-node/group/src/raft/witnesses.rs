//! Gets a follower the index for its reads in one round trip.
//!
//! The leader would ask peers whether it still leads, and answer then (see `read_index`). So the follower asks them itself, at the
//! same time as the leader, and names them in its question. The index counts only if all of these witnesses have confirmed. Whether
//! they make a majority is for the leader to say, whose members may be others by now: if not, it asks as it would have anyway.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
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
use super::thrift::SPARES_WAIT;
use super::types::{Membership, NodeId, Vote};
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

    fn choose(&self, leader: NodeId) -> Vec<NodeId> {
        if self.in_doubt_until.lock().is_some_and(|until| Instant::now() < until) {
            return Vec::new();
        }
        let (view, metrics) = (&self.view, self.view.metrics());
        choose(metrics.membership_config.membership(), view.me, leader, |node| view.links.is_up(node))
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

/// The next voters behind the leader that are there, as many as make a majority with it and this node: they get its entries first, so
/// they are awake. None where it takes more than one majority, or where there are too few.
fn choose(
    membership: &Membership,
    me: NodeId,
    leader: NodeId,
    is_up: impl Fn(NodeId) -> bool,
) -> Vec<NodeId> {
    let [voters] = membership.get_joint_config().as_slice() else { return Vec::new() };
    let needed =
        (voters.len() / 2 + 1).saturating_sub(voters.intersection(&BTreeSet::from([me, leader])).count());
    let behind = voters.range((Excluded(leader), Unbounded)).chain(voters.range(..leader)).copied();
    let chosen: Vec<NodeId> = behind.filter(|voter| *voter != me && is_up(*voter)).take(needed).collect();
    if chosen.len() < needed { Vec::new() } else { chosen }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::types::Member;
    use super::*;

    /// Whom the node in a seat asks besides the leader, which has the seat 3.
    fn chosen(configs: &[&[usize]], me: usize, down: &[usize]) -> Vec<usize> {
        let node = |seat| NodeId::new(seat, 7);
        let configs = configs.iter().map(|seats| seats.iter().copied().map(node).collect()).collect();
        let nodes: BTreeMap<_, _> = (0..6).map(|seat| (node(seat), Member::default())).collect();
        let is_up = |node: NodeId| !down.contains(&node.seat());
        choose(&Membership::new(configs, nodes), node(me), node(3), is_up)
            .into_iter()
            .map(NodeId::seat)
            .collect()
    }

    #[test]
    fn as_many_are_chosen_as_a_majority_lacks() {
        let five: &[&[usize]] = &[&[0, 1, 2, 3, 4]];
        assert_eq!(chosen(five, 1, &[]), [4]);
        assert_eq!(chosen(five, 4, &[]), [0]);
        assert_eq!(chosen(five, 1, &[4, 0]), [2]);
        assert_eq!(chosen(five, 5, &[]), [4, 0], "a learner");
        assert!(chosen(&[&[1, 2, 3]], 1, &[]).is_empty());
    }

    #[test]
    fn none_are_chosen_if_they_would_not_be_enough() {
        assert!(chosen(&[&[0, 1, 2, 3, 4]], 5, &[0, 1, 2]).is_empty());
        assert!(chosen(&[&[0, 1, 2, 3, 4], &[1, 2, 3, 4, 5]], 1, &[]).is_empty());
    }
}
