//! The election timer: when to start openraft's pre-vote, and when to take part in another node's.
//!
//! openraft's own timer is fixed. This one fires at once when the connections to the leader break, and waits longer while disks are slow
//! or elections fail. It only ever withholds votes: openraft grants them, and reads do not rely on the lease that is dropped here.

use std::sync::Arc;
use std::time::Duration;

use agora_group_replica::runtime;
use agora_proto::raft as pb;
use futures::future::join_all;
use openraft::errors::RaftError;
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::log::store::LogStore;
use crate::network::Network;
use crate::terms::{Cause, Terms};
use crate::types::{LogId, NodeId, TypeConfig, Vote, VoteRequest, VoteResponse};
use crate::view::View;
use crate::wire;

const TICK: Duration = Duration::from_millis(25);
/// Followers notice a broken connection together, so they campaign this far apart.
const STAGGER: Duration = Duration::from_millis(10);
/// After supporting a candidate, a node supports only candidates with a longer log for this long. Otherwise the
/// loser of a contested election could depose the winner.
const BACKS_FOR: Duration = Duration::from_millis(40);
/// How long an election is left undisturbed after a vote, plus the latency of this many writes.
const VOTE_GRACE: Duration = Duration::from_millis(250);
const VOTE_GRACE_WRITES: u32 = 3;
/// Caps both backoffs: between pre-votes, and between elections.
const DOUBLINGS_MAX: u32 = 4;
/// A leader that is heard, but can't be called for this many failure timeouts, is suspected too.
const UNREACHABLE_TIMEOUTS: u32 = 2;

#[derive(Clone)]
pub(crate) struct ElectionTimer {
    view: View,
    log: LogStore,
    network: Network,
    backed: Arc<Mutex<Option<Candidacy>>>,
    /// The latest entry that a leader has announced as committed.
    committed: Arc<Mutex<Option<LogId>>>,
    terms: Arc<Mutex<Terms>>,
}

struct Candidacy {
    node: NodeId,
    last: Option<LogId>,
    since: Instant,
}

impl ElectionTimer {
    pub(crate) fn new(view: View, network: Network, terms: Arc<Mutex<Terms>>) -> ElectionTimer {
        ElectionTimer {
            view,
            log: network.log.clone(),
            network,
            backed: Arc::default(),
            committed: Arc::default(),
            terms,
        }
    }

    pub(crate) fn note_transfer(&self, leader: NodeId) {
        self.terms.lock().note(leader, Cause::Transfer);
    }

    pub(crate) fn note_committed(&self, id: LogId) {
        let mut committed = self.committed.lock();
        *committed = Some(id).max(*committed);
    }

    /// Such a candidate could win only by the vote of a disk that was rolled back.
    fn lacks_committed(&self, last: Option<LogId>) -> bool {
        last < *self.committed.lock()
    }

    /// Campaigns whenever the leader is suspected, until openraft stops.
    pub(crate) async fn run(self) {
        let (mut leaders, mut links) = (self.view.leader_changes(), self.view.links.changes());
        let mut last_led_term = self.view.metrics().current_term;
        loop {
            runtime::select! {
                changed = leaders.changed() => if changed.is_err() { return },
                _ = links.changed() => {},
                () = sleep(self.time_to_next_check()) => {},
            }
            // On a leader, openraft's timer does one thing: it recovers from a failed leadership transfer.
            let (config, leads) = (self.view.raft.runtime_config(), self.view.leads());
            if config.is_elect_enabled() != leads {
                config.elect(leads);
            }
            let leader = *leaders.borrow();
            if leader.node.is_some() {
                last_led_term = leader.term;
            }
            let failed_elections = leader.term.saturating_sub(last_led_term + 1).min(DOUBLINGS_MAX.into());
            if self.campaign(VOTE_GRACE * (1 << failed_elections)).await.is_err() {
                return;
            }
        }
    }

    /// A follower has nothing to check until its leader could have timed out. A broken link wakes it sooner.
    fn time_to_next_check(&self) -> Duration {
        let links = &self.view.links;
        let leader = self.followed().map(|vote| vote.leader_id.node_id).filter(|leader| links.is_up(*leader));
        let left = leader.map(|leader| links.failure_timeout(leader).saturating_sub(self.view.silence()));
        left.unwrap_or_default().max(TICK)
    }

    /// Repeats the pre-vote until there is a leader or an election.
    async fn campaign(&self, grace: Duration) -> Result<(), RaftError<TypeConfig>> {
        let is_due = || !self.view.leads() && !self.view.is_removed() && self.suspects_leader(grace);
        if !is_due() {
            return Ok(());
        }
        sleep(self.stagger()).await;
        let mut backoff = STAGGER;
        while is_due() {
            if self.lacks_committed(self.log.last()) {
                self.ask_if_removed().await;
                backoff = STAGGER * (1 << DOUBLINGS_MAX);
            } else if self.back(self.view.me, self.log.last()) {
                self.drop_lease().await?;
                // openraft ignores this on a learner.
                self.view.raft.trigger().elect(true).await?;
                backoff = (backoff * 2).min(STAGGER * (1 << DOUBLINGS_MAX));
            }
            sleep(self.rtt() + backoff + runtime::random_below(backoff)).await;
        }
        Ok(())
    }

    /// A node that can't win must not campaign, but a pre-vote is also how it learns of its removal.
    async fn ask_if_removed(&self) {
        let term = self.log.vote().map_or(0, |vote| vote.leader_id.term);
        let request = VoteRequest::new(Vote::new(term + 1, self.view.me), self.log.last());
        let peers = self.view.links.present().into_keys();
        let asked = join_all(peers.map(|peer| self.network.ask_if_removed(peer, &request)));
        let _ = timeout(VOTE_GRACE + self.rtt(), asked).await;
    }

    /// Whether there is neither a live leader nor an election in progress.
    fn suspects_leader(&self, grace: Duration) -> bool {
        let health = self.log.health();
        let Some(vote_age) = self.log.vote_age().filter(|_| !health.is_stalled()) else { return false };
        match self.followed() {
            Some(vote) => self.suspicion(vote.leader_id.node_id).is_some(),
            None => vote_age >= grace + self.rtt() + health.last_latency() * VOTE_GRACE_WRITES,
        }
    }

    /// The vote of the leader that this node follows. The log has a new vote before the view shows it.
    fn followed(&self) -> Option<Vote> {
        self.log.vote().filter(|vote| vote.committed && vote.leader_id.node_id != self.view.me)
    }

    fn suspicion(&self, leader: NodeId) -> Option<Cause> {
        let links = &self.view.links;
        let timeout = self.log.health().extend(links.failure_timeout(leader));
        let unreachable_for = links.down_for(leader).min(self.view.since_leader_change());
        if links.is_dead(leader) {
            Some(Cause::Disconnected)
        } else if self.view.silence() >= timeout {
            Some(Cause::Silent)
        } else {
            (unreachable_for >= timeout * UNREACHABLE_TIMEOUTS).then_some(Cause::Unreachable)
        }
    }

    fn rtt(&self) -> Duration {
        self.view.links.timers().rtt
    }

    fn stagger(&self) -> Duration {
        let metrics = self.view.metrics();
        let is_earlier = |voter: &NodeId| {
            *voter < self.view.me && Some(*voter) != metrics.current_leader && self.view.links.is_up(*voter)
        };
        let step = STAGGER.max(self.log.health().latency()) + self.rtt();
        metrics.membership_config.voter_ids().filter(is_earlier).map(|_| step).sum()
    }

    /// Backs a candidate with this log, unless one that is as good has just been backed.
    fn back(&self, node: NodeId, last: Option<LogId>) -> bool {
        if self.lacks_committed(last) {
            return false;
        }
        let mut backed = self.backed.lock();
        backed.take_if(|backed| backed.since.elapsed() >= BACKS_FOR + self.rtt() || backed.last < last);
        backed.get_or_insert(Candidacy { node, last, since: Instant::now() }).node == node
    }

    /// Ends the lease during which openraft rejects all candidates: on any node but its target, that is all a transfer request does.
    async fn drop_lease(&self) -> Result<(), RaftError<TypeConfig>> {
        let Some(vote) = self.followed() else { return Ok(()) };
        let leader = vote.leader_id.node_id;
        if let Some(cause) = self.suspicion(leader) {
            self.terms.lock().note(leader, cause);
        }
        let request = TransferLeaderRequest::new(vote, leader, None);
        self.view.raft.handle_transfer_leader(request).await.map(drop).map_err(RaftError::Fatal)
    }

    /// Passes a peer's vote request to openraft, or rejects it.
    ///
    /// openraft does not renew a dropped lease within its term, so leader stickiness (Ongaro's dissertation, 4.2.3)
    /// is enforced here, with openraft's two exceptions: the leader itself, and the successor that it chose.
    pub(crate) async fn vote(&self, request: VoteRequest) -> Result<VoteResponse, RaftError<TypeConfig>> {
        let is_disruptive = self.followed().is_some_and(|followed| {
            let leader = followed.leader_id.node_id;
            let is_authorized = request.vote.leader_id.node_id == leader
                || request.leadership_transfer_from == Some(followed);
            !is_authorized && self.suspicion(leader).is_none()
        });
        match self.log.vote().filter(|_| is_disruptive || self.lacks_committed(request.last_log_id)) {
            Some(own) => Ok(VoteResponse::new(own, self.log.last(), false)),
            None => self.view.raft.vote(request).await,
        }
    }

    /// Passes a peer's pre-vote to openraft, or abstains.
    pub(crate) async fn pre_vote(
        &self,
        request: VoteRequest,
    ) -> Result<pb::PreVoteReply, RaftError<TypeConfig>> {
        let (candidate, last) = (request.vote.leader_id.node_id, request.last_log_id);
        let removed = self.was_removed(candidate, last);
        // A leader that campaigns for a later term has restarted or stepped down.
        let has_abdicated = self.view.leader() == Some(candidate) && self.log.vote() < Some(request.vote);
        if removed || !(has_abdicated || self.suspects_leader(VOTE_GRACE)) || !self.back(candidate, last) {
            return Ok(pb::PreVoteReply { reply: None, removed });
        }
        self.drop_lease().await?;
        let reply = self.view.raft.pre_vote(request).await?;
        Ok(pb::PreVoteReply { reply: Some(wire::vote_reply_to_pb(&reply)), removed })
    }

    /// Whether a committed membership that is no older than a node's log excludes it.
    fn was_removed(&self, node: NodeId, last: Option<LogId>) -> bool {
        let metrics = self.view.metrics();
        let membership = &metrics.membership_config;
        membership.log_id().is_some()
            && (last..=metrics.last_applied).contains(membership.log_id())
            && membership.get_node(&node).is_none()
    }
}
