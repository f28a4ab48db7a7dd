//! openraft's RPCs over the links.

use std::future::Future;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use futures::future::BoxFuture;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetwork, RaftNetworkFactory};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::adoption;
use super::complaints::Complaints;
use super::link::{LinkError, Links};
use super::log_cache::entry_bytes;
use super::log_store::LogStore;
use super::snapshot_sender;
use super::thrift::{Follower, SPARES_WAIT, Thrift};
use super::types::{LogId, Member, NodeId, Raft, Snapshot, TypeConfig, Vote};
use super::view::SILENCE;
use super::wire;
use crate::runtime;

/// How long replication leaves a peer alone that can't be reached.
const BACKOFF: Duration = Duration::from_millis(50);
/// A peer that refuses snapshots, as one does whose disk has no room, is left alone for twice as long each time, up to this.
const REFUSED_REST_MOST: Duration = Duration::from_secs(5);
/// How long a follower that nobody reads from may have entries without knowing that they are committed. Heartbeats are rarer.
const NEWS_WAIT: Duration = Duration::from_millis(20);
/// How long each message with entries may wait for a follower that is not needed.
const SPARED_MOST: Duration = Duration::from_millis(50);
/// A follower that lacks so many entries is to get them at once.
const BEHIND: u64 = 32;
/// So many bytes need not wait for more: many write at the same time, and each of them would wait.
const WORTH_A_MESSAGE: usize = 4 << 10;

/// Makes openraft's clients of peers.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) me: NodeId,
    pub(crate) links: Links,
    pub(crate) log: LogStore,
    /// Set as soon as there is one.
    pub(crate) raft: Arc<OnceLock<Raft>>,
    pub(crate) thrift: Thrift,
}

/// openraft's client of one peer, for one replication.
pub(crate) struct Peer {
    network: Network,
    target: NodeId,
    follower: Arc<Follower>,
    /// Up to where the peer has said that it has the log.
    acknowledged: Option<LogId>,
    /// Up to where openraft wants the peer to know its log to be committed.
    committed: Option<LogId>,
    /// Up to where it has confirmed to know that; none before it has answered.
    told: Option<Option<LogId>>,
    /// Others were not enough last time, so what comes next does not wait.
    needed: bool,
    /// Open while the peer is still to be told that more is committed. Dropping it cancels that.
    news: Option<oneshot::Sender<()>>,
    /// Never locked: it only lets this be shared between threads, as openraft wants it.
    under_way: Mutex<Option<UnderWay>>,
    complaints: Complaints,
    /// How long it is left alone if it refuses the next snapshot.
    rest: Duration,
}

/// An append as it was sent, and the reply.
type Exchange = (AppendEntriesRequest<TypeConfig>, AppendEntriesResponse<NodeId>);

/// Entries that were sent, and are not answered yet.
struct UnderWay {
    after: Option<LogId>,
    last: LogId,
    exchange: BoxFuture<'static, Result<Exchange, RpcError>>,
}

impl Network {
    /// Sends an append, unless nobody may hear this member as the leader any more. What has been committed since goes into the
    /// request. A higher vote that the peer has is dealt with here.
    async fn append(
        &self,
        target: NodeId,
        request: &mut AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<NodeId>, RpcError> {
        // Listened to before the vote is looked at, or one that is saved in between would be missed.
        let mut replications = self.log.replications();
        // Before the vote is, too: under another leader others may be committed.
        request.leader_commit = self.log.note_committed(request.leader_commit);
        // After a higher vote the log may have been written anew, so that the entries do not follow what the request says
        // they follow. The answer is the one that the peer would give, and ends the replication.
        if let Some(vote) = self.log.vote().filter(|vote| *vote > request.vote) {
            return Ok(AppendEntriesResponse::HigherVote(vote));
        }
        // A leader whose disk stands still must not be heard, though openraft itself goes on: it would lead on and commit nothing.
        if self.log.progress().stuck_for() >= SILENCE {
            return Err(rpc_error(LinkError::Down));
        }
        let reply = runtime::select! {
            reply = self.links.request(target, Request::Append(wire::append_to_pb(request))) => reply,
            // This one is about to be replaced, and its peer may be silent for long.
            _ = replications.changed() => Err(LinkError::Down),
        };
        let Reply::Append(reply) = reply.map_err(rpc_error)? else { return Err(rpc_error(unexpected())) };
        match wire::append_reply(reply) {
            Ok(AppendEntriesResponse::HigherVote(vote)) => Err(RPCError::Unreachable(self.yield_to(vote))),
            Ok(AppendEntriesResponse::Conflict) if request.prev_log_id.is_none() => {
                Err(rpc_error(LinkError::Failed("it reports a conflict before the first entry".into())))
            }
            Ok(reply) => Ok(reply),
            Err(malformed) => Err(rpc_error(LinkError::Failed(malformed.0))),
        }
    }

    /// Deals with a higher vote than that of a leader's replication. openraft would end the replication at once, and itself if,
    /// before it hears of the vote, it has anything more for that replication to do. So this member's own vote is raised
    /// first, and to the replication the peer is out of reach for as long as that takes.
    fn yield_to(&self, vote: Vote) -> Unreachable {
        if let Some(raft) = self.raft.get().cloned() {
            let vote = adoption::yielding_to(vote, self.me);
            runtime::spawn(async move { adoption::adopt(&raft, vote).await });
        }
        Unreachable::new(&LinkError::Failed(format!("it has the higher vote {vote}")))
    }
}

impl Peer {
    /// Sends an append, unless its first entries are under way: then it is their answer that counts. openraft gives up waiting after a
    /// second and asks again; on a link that takes longer for them, each copy would wait behind the one before, and none be in time.
    async fn exchange(
        &mut self,
        mut request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<Exchange, RpcError> {
        let (network, target, after) = (self.network.clone(), self.target, request.prev_log_id);
        let last = request.entries.last().map(|entry| entry.log_id);
        let exchange =
            async move { network.append(target, &mut request).await.map(|reply| (request, reply)) };
        let Some(last) = last else { return exchange.await };
        let slot = self.under_way.get_mut();
        slot.take_if(|sent| sent.after != after || sent.last > last);
        let sent = slot.get_or_insert_with(|| UnderWay { after, last, exchange: Box::pin(exchange) });
        let (outcome, upto) = ((&mut sent.exchange).await, sent.last);
        *slot = None;
        outcome.map(|(request, reply)| match reply {
            AppendEntriesResponse::Success if upto < last => {
                (request, AppendEntriesResponse::PartialSuccess(Some(upto)))
            }
            reply => (request, reply),
        })
    }

    /// Sends a snapshot. Tells of a refusal only after a rest, during which no copy of the state is kept, and no log, for this peer.
    async fn send_snapshot(&mut self, vote: Vote, snapshot: Snapshot) -> Result<Vote, LinkError> {
        let sent = snapshot_sender::send(&self.network.links, self.target, vote, snapshot).await;
        if let Err(error) = &sent
            && self.complaints.is_news(&error.to_string())
        {
            tracing::warn!(peer = %self.target, %error, "can't send a snapshot");
        }
        if let Err(LinkError::Failed(_)) = sent {
            self.follower.refuses_snapshots.store(true, Ordering::Relaxed);
            sleep(self.rest).await;
            self.rest = (self.rest * 2).min(REFUSED_REST_MOST);
        } else {
            self.rest = BACKOFF;
        }
        sent
    }

    /// Whether these entries may wait a little: the peer has all before them, and the other followers are enough for a majority.
    fn may_wait(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let (Some(raft), Some(last)) = (self.network.raft.get(), self.network.log.last()) else {
            return false;
        };
        let lacks = last.index.saturating_sub(index(request.prev_log_id));
        let bytes: usize = request.entries.iter().map(entry_bytes).sum();
        if self.told.is_none() || lacks >= BEHIND || bytes >= WORTH_A_MESSAGE {
            return false;
        }
        let metrics = raft.metrics();
        let metrics = metrics.borrow();
        let is_voter = metrics.membership_config.voter_ids().any(|voter| voter == self.target);
        is_voter && !self.network.thrift.first(&metrics).contains(&self.target)
    }

    /// Waits for as long as others are enough: until something has been in the log for a while and is not committed. That also
    /// ends when the peer lacks much, or has been left alone for long. Tells whether it is needed.
    async fn spared(&self, known: u64) -> bool {
        let until = Instant::now() + SPARED_MOST;
        loop {
            let last = self.network.log.last();
            sleep(SPARES_WAIT).await;
            if self.network.log.committed() < last {
                return true;
            }
            if Instant::now() >= until || index(last) >= known + BEHIND {
                return false;
            }
        }
    }

    /// Tells the peer in a while, or when it needs to know, that more of its log is committed. openraft has each follower told at
    /// once, and sends it nothing else before it has answered; but the next entries, which are often there in a moment, tell it
    /// as well.
    fn tell_later(&mut self, mut request: AppendEntriesRequest<TypeConfig>) {
        // Noted first: then news that is still to be told says this, too.
        self.network.log.note_committed(request.leader_commit);
        if self.news.as_ref().is_some_and(|news| !news.is_closed()) {
            return;
        }
        let (news, dropped) = oneshot::channel();
        self.news = Some(news);
        let known = index(self.told.flatten());
        let (network, target, follower) = (self.network.clone(), self.target, Arc::clone(&self.follower));
        runtime::spawn(async move {
            runtime::select! {
                // Nobody sends anything.
                _ = dropped => return,
                () = sleep(NEWS_WAIT) => {},
                () = follower.wants_more_than(known) => {},
            }
            // Whoever does not hear of it, or does not say so, is told again by the next heartbeat.
            let _ = timeout(SILENCE, network.append(target, &mut request)).await;
        });
    }
}

type RpcError = RPCError<NodeId, Member, RaftError<NodeId>>;

fn rpc_error(error: LinkError) -> RpcError {
    match error {
        // These are left alone for a moment.
        LinkError::Down | LinkError::Failed(_) => RPCError::Unreachable(Unreachable::new(&error)),
        LinkError::Broken => RPCError::Network(NetworkError::new(&error)),
    }
}

fn unexpected() -> LinkError {
    LinkError::Failed("it sent an unexpected reply".into())
}

/// 0 stands for none.
fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

/// Up to where a follower that replies this has the leader's log, if it says so.
fn matching(
    request: &AppendEntriesRequest<TypeConfig>,
    reply: &AppendEntriesResponse<NodeId>,
) -> Option<LogId> {
    match reply {
        AppendEntriesResponse::Success => {
            request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
        }
        AppendEntriesResponse::PartialSuccess(matching) => *matching,
        AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => None,
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, _: &Member) -> Peer {
        let follower = self.thrift.follower(target);
        let (acknowledged, committed, told, news, under_way, complaints) = Default::default();
        Peer {
            network: self.clone(),
            target,
            follower,
            acknowledged,
            committed,
            told,
            needed: false,
            news,
            under_way,
            complaints,
            rest: BACKOFF,
        }
    }
}

impl RaftNetwork<TypeConfig> for Peer {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, RpcError> {
        let is_news = request.entries.is_empty() && request.leader_commit > self.committed;
        self.committed = request.leader_commit;
        if is_news && let Some(told) = self.told {
            if told < request.leader_commit {
                self.tell_later(request);
            }
            return Ok(AppendEntriesResponse::Success);
        }
        // What is said now says it as well.
        self.news = None;
        let mut replications = self.network.log.replications();
        let may_wait = !request.entries.is_empty() && !std::mem::take(&mut self.needed);
        if may_wait && self.may_wait(&request) {
            runtime::select! {
                is_needed = self.spared(index(request.prev_log_id)) => self.needed = is_needed,
                () = self.follower.wants_more_than(index(self.told.flatten())) => {},
                // See `Network::append`.
                _ = replications.changed() => return Err(rpc_error(LinkError::Down)),
            }
        }
        self.follower.asked();
        let (request, reply) = self.exchange(request).await?;
        self.follower.answered();
        let has_forgotten =
            reply == AppendEntriesResponse::Conflict && request.prev_log_id <= self.acknowledged;
        if has_forgotten {
            tracing::error!(peer = %self.target, "a follower lost entries that it had acknowledged; resending them. Was an old copy of its \
             data restored? A node that has lost data must start with an empty directory");
            // Until it is found out how much it has, nothing is answered in its name.
            (self.acknowledged, self.told) = (None, None);
        }
        // openraft takes it for granted that the leader has what it sends on its disk, and commits what it hears that enough
        // followers have. So it hears of that when it is true.
        if let Some(matching) = matching(&request, &reply) {
            let on_own_disk = runtime::select! {
                is_there = self.network.log.is_on_own_disk(matching.index) => is_there,
                _ = replications.changed() => false,
            };
            if !on_own_disk {
                return Err(rpc_error(LinkError::Down));
            }
            self.acknowledged = self.acknowledged.max(Some(matching));
            self.told = Some(request.leader_commit.min(Some(matching)));
            if self.needed && self.network.log.committed() < Some(matching) {
                self.network.thrift.doubt();
            }
        }
        Ok(reply)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<NodeId>,
        _: RPCOption,
    ) -> Result<VoteResponse<NodeId>, RpcError> {
        let request = Request::Vote(wire::vote_request_to_pb(&request));
        let reply = self.network.links.request(self.target, request).await;
        let Reply::Vote(reply) = reply.map_err(rpc_error)? else { return Err(rpc_error(unexpected())) };
        let reply = wire::vote_reply(reply).map_err(|malformed| rpc_error(LinkError::Failed(malformed.0)))?;
        // openraft would take a vote for this member that it never cast for its own candidacy.
        let (theirs, own) = (reply.vote.leader_id, self.network.log.vote().map(|own| own.leader_id));
        if theirs.node_id == self.network.me && Some(theirs) > own {
            return Err(RPCError::Unreachable(self.network.yield_to(reply.vote)));
        }
        Ok(reply)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<TypeConfig, Fatal<NodeId>>> {
        let links = &self.network.links;
        if !links.is_up(self.target) {
            // A peer may be away for days: no copy of the state is kept for it meanwhile, and openraft would have one made for each
            // attempt. Listened to before it is looked at again, or a connection that is made in between would be missed.
            drop(snapshot);
            let mut changes = links.changes();
            let is_back = async { while !links.is_up(self.target) && changes.changed().await.is_ok() {} };
            return runtime::select! {
                closed = cancel => Err(StreamingError::Closed(closed)),
                () = is_back => Err(StreamingError::Unreachable(Unreachable::new(&LinkError::Down))),
            };
        }
        let sent = runtime::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            // Whatever it was, a moment's rest before the next attempt does no harm.
            sent = self.send_snapshot(vote, snapshot) => sent.map_err(|error| Unreachable::new(&error).into()),
        };
        self.follower.refuses_snapshots.store(false, Ordering::Relaxed);
        match sent? {
            higher if higher > vote => Err(StreamingError::Unreachable(self.network.yield_to(higher))),
            vote => Ok(SnapshotResponse { vote }),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
    }
}
