//! Single RPCs to one peer, with their replies validated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use agora_group_replica::peer::{Lane, LinkError, Links};
use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use futures::future::BoxFuture;
use openraft::raft::AppendError;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::log::store::LogStore;
use crate::rpc::{self, Rpc};
use crate::types::{AppendRequest, AppendResult, LogId, NodeId, Vote, VoteRequest, VoteResponse};
use crate::wire;

/// Only for a peer that stays connected and never replies. Long, because a resent request would queue behind the first.
const RPC_TIMEOUT: Duration = Duration::from_secs(30);

/// Shared by all clients of this node.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) me: NodeId,
    pub(crate) links: Links,
    pub(crate) log: LogStore,
    pub(crate) followers: Arc<Followers>,
    /// Set when a peer reports that this node was removed.
    pub(crate) removed: Arc<AtomicBool>,
}

impl Network {
    /// Sends a pre-vote whose result is ignored, except if it says that this node was removed.
    pub(crate) async fn ask_if_removed(&self, target: NodeId, request: &VoteRequest) {
        let peer = Peer { network: self.clone(), target, follower: Arc::default(), lane: Lane::Control };
        let _ = peer.pre_vote(request).await;
    }
}

pub(super) struct Peer {
    pub(super) network: Network,
    pub(super) target: NodeId,
    pub(super) follower: Arc<Follower>,
    /// The lane for appends.
    pub(super) lane: Lane,
}

impl Peer {
    pub(super) async fn request(&self, request: Request) -> Result<Reply, LinkError> {
        timeout(RPC_TIMEOUT, self.network.links.request(self.target, request))
            .await
            .map_err(|_| LinkError::Broken)?
    }

    /// Sends an append at once, and returns a future of the reply.
    pub(super) fn append(
        &self,
        request: &AppendRequest,
    ) -> Result<BoxFuture<'_, Result<AppendResult, LinkError>>, LinkError> {
        let Network { links, log, followers, .. } = &self.network;
        // openraft would keep committing through the followers, and the unwritten log would fill the memory.
        let is_stalled = log.health().is_stalled();
        // openraft purges nothing that an open stream needs, so a slow follower would let the log grow without bound.
        let retained_from = followers.retained_from.load(Ordering::Relaxed);
        if is_stalled || request.entries.first().is_some_and(|entry| entry.log_id.index < retained_from) {
            return Err(LinkError::Down);
        }
        self.check_not_rolled_back()?;
        let (vote, prev) = (request.vote, request.prev_log_id);
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        let prev_was_acknowledged = *self.follower.acknowledged.lock() >= Some((vote, prev));
        let reply = timeout(
            RPC_TIMEOUT,
            links.call(self.target, self.lane, rpc::encode(Request::Append(wire::append_to_pb(request))))?,
        );
        Ok(Box::pin(async move {
            let Reply::Append(reply) = rpc::decode(reply.await.map_err(|_| LinkError::Broken)??)? else {
                return Err(LinkError::unexpected_reply());
            };
            let result = wire::append_reply(reply, prev, last)?;
            let mut acknowledged = self.follower.acknowledged.lock();
            match &result {
                Ok(_) if *acknowledged < Some((vote, last)) => {
                    *acknowledged = Some((vote, last));
                    *self.follower.advanced_at.lock() = Some(Instant::now());
                }
                Err(AppendError::HigherVote(higher)) => self.check_vote(*higher)?,
                Err(AppendError::Conflict { .. }) if prev_was_acknowledged && acknowledged.is_some() => {
                    *acknowledged = None;
                    followers.rolled_back.lock().insert(self.target);
                    tracing::error!(peer = %self.target, "a follower lost entries that it had acknowledged, and rejoins as a learner. Was an old copy of its \
                     data restored? `agora replace-node` moves its directory aside");
                }
                _ => {}
            }
            Ok(result)
        }))
    }

    /// It may also have forgotten a vote for a later leader, so its acknowledgements must not make a quorum.
    pub(super) fn check_not_rolled_back(&self) -> Result<(), LinkError> {
        if self.network.followers.rolled_back.lock().contains(&self.target) {
            Err(LinkError::Down)
        } else {
            Ok(())
        }
    }

    pub(super) async fn vote(&self, request: &VoteRequest) -> Result<VoteResponse, LinkError> {
        match self.request(Request::Vote(wire::vote_request_to_pb(request))).await? {
            Reply::Vote(reply) => self.vote_reply(reply),
            _ => Err(LinkError::unexpected_reply()),
        }
    }

    pub(super) async fn pre_vote(&self, request: &VoteRequest) -> Result<VoteResponse, LinkError> {
        let Reply::PreVote(reply) = self.request(Request::PreVote(wire::vote_request_to_pb(request))).await?
        else {
            return Err(LinkError::unexpected_reply());
        };
        if reply.removed && !self.network.removed.swap(true, Ordering::Relaxed) {
            tracing::warn!(node = %self.network.me, "this node was removed from the group, or another node has its member id");
        }
        self.vote_reply(reply.reply.ok_or_else(|| LinkError::Failed("it abstains".into()))?)
    }

    fn vote_reply(&self, reply: pb::VoteReply) -> Result<VoteResponse, LinkError> {
        let reply = wire::vote_reply(reply)?;
        self.check_vote(reply.vote).map(|()| reply)
    }

    /// No correct peer holds a vote for this node that this node has not cast first.
    pub(super) fn check_vote(&self, vote: Vote) -> Result<(), LinkError> {
        let own = self.network.log.vote().map(|own| own.leader_id);
        match vote.leader_id.node_id == self.network.me && Some(vote.leader_id) > own {
            true => Err(LinkError::Failed(format!("it has the vote {vote}, which this node never cast"))),
            false => Ok(()),
        }
    }
}

/// Follower state shared by replication, log compaction and membership changes.
#[derive(Debug, Default)]
pub(crate) struct Followers {
    by_id: Mutex<BTreeMap<NodeId, Arc<Follower>>>,
    /// Entries below this index will be purged even if a follower needs them.
    pub(crate) retained_from: AtomicU64,
    /// Voters that lost entries they had acknowledged. They are sent nothing until they are learners.
    pub(crate) rolled_back: Mutex<BTreeSet<NodeId>>,
}

#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The last entry that it has acknowledged, and to which leader.
    pub(super) acknowledged: Mutex<Option<(Vote, Option<LogId>)>>,
    /// When that was.
    advanced_at: Mutex<Option<Instant>>,
    /// Ends the delay of its next append.
    pub(super) hurry: Notify,
    pub(super) refuses_snapshots: AtomicBool,
}

impl Follower {
    /// Higher for a follower that has acknowledged more, or the same earlier.
    fn rank(&self) -> impl Ord + use<> {
        let acknowledged = *self.acknowledged.lock();
        (acknowledged.map(|(vote, last)| (vote.leader_id, last)), std::cmp::Reverse(*self.advanced_at.lock()))
    }
}

impl Followers {
    /// Shared by all clients of that node, and forgotten after the last one.
    pub(super) fn get(&self, node: NodeId) -> Arc<Follower> {
        let mut by_id = self.by_id.lock();
        by_id.retain(|_, follower| Arc::strong_count(follower) > 1);
        Arc::clone(by_id.entry(node).or_default())
    }

    /// Whether the leader and the followers that are ahead of this one are a majority. It counts learners too, so it
    /// can be wrong during a membership change. An entry then commits up to 25 ms later.
    pub(super) fn is_spare(&self, follower: &Follower) -> bool {
        let (by_id, rank) = (self.by_id.lock(), follower.rank());
        let others = || by_id.values().filter(|other| Arc::strong_count(other) > 1);
        others().filter(|other| other.rank() > rank).count() >= others().count().div_ceil(2)
    }

    /// Sends a follower what it lacks at once.
    pub(crate) fn hurry(&self, node: NodeId) {
        self.by_id.lock().get(&node).inspect(|follower| follower.hurry.notify_one());
    }

    pub(crate) fn hurry_all(&self) {
        self.by_id.lock().values().for_each(|follower| follower.hurry.notify_one());
    }

    /// Whether the leader is backing off from a node that has refused a snapshot.
    pub(crate) fn refuses_snapshots(&self, node: NodeId) -> bool {
        self.by_id
            .lock()
            .get(&node)
            .is_some_and(|follower| follower.refuses_snapshots.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_followers_that_are_furthest_and_got_there_first_make_the_quorum() {
        let (followers, now) = (Followers::default(), Instant::now());
        let all = [1, 2, 3, 4].map(|member| followers.get(NodeId::new(member, 1)));
        let spares = || all.each_ref().map(|follower| followers.is_spare(follower));
        let acknowledge = |follower: usize, index, after_ms| {
            let last = wire::log_id(pb::LogId { index, ..pb::LogId::default() });
            *all[follower].acknowledged.lock() = Some((wire::vote(pb::Vote::default()), Some(last)));
            *all[follower].advanced_at.lock() = Some(now + Duration::from_millis(after_ms));
        };
        assert_eq!(spares(), [false; 4]);
        [(3, 1), (1, 2), (0, 3), (2, 4)].into_iter().for_each(|(follower, ms)| acknowledge(follower, 7, ms));
        assert_eq!(spares(), [true, false, true, false]);
        // The fastest one has died.
        [(1, 10), (2, 16)].into_iter().for_each(|(follower, ms)| acknowledge(follower, 8, ms));
        assert_eq!(spares(), [true, false, false, true]);
    }
}
