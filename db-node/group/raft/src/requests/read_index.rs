//! ReadIndex (Ongaro's dissertation, 6.4): how far a state must be applied to serve the reads that began before the call.
//!
//! The index always comes from openraft's linearizer. openraft can also confirm the leadership, but it keeps one heartbeat in flight to
//! each follower, and a follower's read would take a second round trip. So the reader asks the voters itself, while it asks the leader:
//! if a quorum has no vote above the leader's, no later leader had committed anything when the reads began. No clock is involved.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use agora_group_replica::runtime;
use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use futures::future::join;
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::{LinearizerOption, ReadPolicy};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::log::store::LogStore;
use crate::network::Followers;
use crate::rpc::Rpc;
use crate::types::{LogId, Membership, NodeId, Vote};
use crate::view::{View, is_majority};
use crate::wire;

/// All voters are asked once the last quorum is this much later than a round trip.
const WIDEN_AFTER: Duration = Duration::from_millis(5);
/// After this time the leader is also asked to confirm: it may reach voters that the reader does not.
const HEDGE_AFTER: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(crate) struct ReadIndex {
    view: View,
    log: LogStore,
    followers: Arc<Followers>,
    /// The voters that confirmed the last round. The next one asks only them at first.
    last_quorum: Arc<Mutex<BTreeSet<NodeId>>>,
}

impl ReadIndex {
    pub(crate) fn new(view: View, log: LogStore, followers: Arc<Followers>) -> Self {
        ReadIndex { view, log, followers, last_quorum: Arc::default() }
    }

    /// The read index, on any node. `None` if no leader is confirmed.
    pub(crate) async fn get(&self) -> Option<u64> {
        let vote = self.log.vote().filter(|vote| vote.committed)?;
        let (leader, stored) = (vote.leader_id.node_id, self.view.metrics().membership_config.clone());
        let request = pb::ReadIndex {
            leader: Some(wire::vote_to_pb(vote)),
            membership: stored.log_id().map(wire::log_id_to_pb),
        };
        let direct = async {
            match join(self.ask_leader(leader, request), self.ask_voters(vote, stored.membership())).await {
                (index, Some(is_confirmed)) => index.filter(|_| is_confirmed),
                (_, None) => self.ask_leader(leader, pb::ReadIndex::default()).await,
            }
        };
        let hedged = async {
            sleep(HEDGE_AFTER + self.view.links.timers().rtt).await;
            self.ask_leader(leader, pb::ReadIndex::default()).await
        };
        runtime::select! {
            index = direct => index,
            Some(index) = hedged => Some(index),
        }
    }

    async fn ask_leader(&self, leader: NodeId, request: pb::ReadIndex) -> Option<u64> {
        if leader == self.view.me {
            return self.index_for(request).await;
        }
        match self.view.links.request(leader, Request::ReadIndex(request)).await {
            Ok(Reply::ReadIndex(reply)) => reply.index,
            _ => None,
        }
    }

    /// Whether a quorum confirms the leader. `None` if that depends on voters that are not connected.
    async fn ask_voters(&self, vote: Vote, membership: &Membership) -> Option<bool> {
        // The vote is this node's own, and the leader confirms by giving an index.
        let mut confirmed = BTreeSet::from([self.view.me, vote.leader_id.node_id]);
        let request = pb::ConfirmLeader { vote: Some(wire::vote_to_pb(vote)) };
        let preferred = &self.connected_last_quorum(membership);
        let ask = |voter| async move {
            if preferred.as_ref().is_some_and(|quorum| !quorum.contains(&voter)) {
                sleep(WIDEN_AFTER + self.view.links.timers().rtt).await;
            }
            (voter, self.view.links.request(voter, Request::ConfirmLeader(request)).await)
        };
        let mut replies: FuturesUnordered<_> =
            membership.voter_ids().filter(|voter| !confirmed.contains(voter)).map(ask).collect();
        // A failed candidate denies a leader that all others follow, so one denial decides nothing.
        let mut possible: BTreeSet<NodeId> = membership.voter_ids().collect();
        while !is_majority(membership, &confirmed) {
            if let (voter, Ok(Reply::ConfirmLeader(reply))) = replies.next().await? {
                if reply.confirmed {
                    confirmed.insert(voter);
                } else if possible.remove(&voter) && !is_majority(membership, &possible) {
                    return Some(false);
                }
            }
        }
        *self.last_quorum.lock() = confirmed;
        Some(true)
    }

    fn connected_last_quorum(&self, membership: &Membership) -> Option<BTreeSet<NodeId>> {
        let mut quorum = self.last_quorum.lock().clone();
        quorum.retain(|voter| *voter == self.view.me || self.view.links.is_up(*voter));
        is_majority(membership, &quorum).then_some(quorum)
    }

    /// The index for a follower, which also gets at once what it lacks to reach it.
    pub(crate) async fn answer(&self, follower: NodeId, request: pb::ReadIndex) -> Option<u64> {
        let index = self.index_for(request).await;
        self.followers.hurry(follower);
        index
    }

    /// The index for a reader, if this node leads. The reader's own quorum counts only for this leadership and this membership.
    async fn index_for(&self, request: pb::ReadIndex) -> Option<u64> {
        // The reader would count a voter whose disk was rolled back.
        let are_all_intact = self.followers.rolled_back.lock().is_empty();
        if let Some(vote) = request.leader.map(wire::vote).filter(|_| are_all_intact) {
            let read = self.linearize(LinearizerOption::new(None, true)).await?;
            let membership = *self.view.metrics().membership_config.log_id();
            if read.leader_id == vote.leader_id && membership == request.membership.map(wire::log_id) {
                return Some(read.index);
            }
        }
        self.as_leader().await
    }

    /// The read index, if this node leads, confirmed by a round of openraft's heartbeats.
    pub(crate) async fn as_leader(&self) -> Option<u64> {
        self.linearize(ReadPolicy::ReadIndex.into()).await.map(|read| read.index)
    }

    async fn linearize(&self, option: LinearizerOption) -> Option<LogId> {
        Some(*self.view.raft.get_read_linearizer(option).await.ok()?.read_log_id().log_id())
    }

    /// Whether this node has no vote above this one.
    pub(crate) fn confirms(&self, vote: Vote) -> bool {
        self.log.vote() <= Some(vote)
    }
}
