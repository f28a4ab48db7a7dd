//! When and by whom a new leader is elected.
//!
//! openraft's own timers are off. What makes a change of leaders fast is this: a broken connection to the leader is noticed
//! at once, by all. The followers then try in turn, some milliseconds apart. A candidate goes three steps:
//!
//! 1. It asks all whether an election is worth while (a pre-vote). A peer agrees if it, too, finds the leader lost and if
//!    the candidate's log is not behind its own. This changes nothing, so that a node which is cut off, and asks again and
//!    again, disturbs nobody when it is back. Peers that are ahead say so, and the candidate leaves the other steps to the one
//!    with the most of the log: at once, whosever turn it is. It does so only once until it hears a leader again, since that
//!    one may be unable to win.
//! 2. With a majority it asks all to be free for it (a release): to give up their loyalty to the old leader, which openraft
//!    would otherwise make them keep until a lease has run out.
//! 3. With a majority it stands, and is elected by openraft's usual rules. Nothing before is needed for safety: it only
//!    makes votes likely to be granted.
//!
//! Giving up the loyalty is done by raising the vote to one for nobody (see `adoption`), which grants nothing: that is done when
//! the candidate's real vote request has come, with which the logs are compared again. It is not for the candidate because
//! openraft, which hears of a higher vote for itself that it has not cast, neither leads any longer nor follows.
//!
//! A follower also tries when it hears the leader, but what it has written for it is not committed: the leader may reach too few whose
//! disks work. Nothing comes of that unless those who find the leader lost are a majority with this one, which they need.
//!
//! On a machine that has no time for its processes everything takes longer, elections too, and elections that cut each
//! other off would never end. So patience doubles with each election that brought nobody to power, until a leader
//! has lasted. Votes are written before they count, and so is a new leader's first entry: with a slow disk, a member gives the others
//! the time that it would need itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::ServerState;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::adoption::{self, for_nobody};
use super::log_progress::WRITES;
use super::log_store::LogStore;
use super::membership::is_majority;
use super::types::{LogId, Membership, NodeId, Vote};
use super::view::{SILENCE, View};
use super::wire;
use crate::runtime;

/// How often the leader's signs of life are looked at, besides when a connection breaks.
const TICK: Duration = Duration::from_millis(50);
/// How long each of a candidate's steps may take, at first.
const STEP_TIMEOUT: Duration = Duration::from_millis(150);
/// By how much later each further follower in turn begins; with a slow disk by a write.
const TURN: Duration = Duration::from_millis(15);
/// When a majority wants an election, the others have so long to say that they are ahead.
const STRAGGLERS_WAIT: Duration = Duration::from_millis(5);
/// What a follower has on its disk should be committed within this time.
const COMMITTED_WITHIN: Duration = Duration::from_secs(1);
/// So often patience doubles at most.
const DOUBLINGS_MAX: u32 = 4;
/// So often a step's time doubles because peers are far away, or silent: a leader could not lead who takes longer to answer.
const OVERDUE_MAX: u32 = 2;

/// Takes part in elections.
#[derive(Clone)]
pub(crate) struct Election {
    view: View,
    log: LogStore,
    /// Whom this node, while it leads, has named as the next leader.
    successor: Arc<Mutex<Option<NodeId>>>,
    standing: Arc<tokio::sync::Mutex<()>>,
    uncommitted: Arc<Mutex<Option<Uncommitted>>>,
}

/// Up to where the log is committed, and since when this node has been seen to have more on its disk.
type Uncommitted = (Option<LogId>, Instant);

impl Election {
    pub(crate) fn new(view: View, log: LogStore) -> Election {
        Election {
            view,
            log,
            successor: Arc::default(),
            standing: Arc::default(),
            uncommitted: Arc::default(),
        }
    }

    /// Watches the leader, and tries to become it when it is lost, until openraft stops.
    pub(crate) async fn run(self) {
        let mut changes = self.view.leader_changes();
        let mut links = self.view.links.changes();
        // Elections that brought nobody to power, and tries that took all of their time: answers may need more.
        let (mut attempts, mut overdue) = (0, 0);
        // Whether it has left an election to another follower since it last heard a leader.
        let mut has_deferred = false;
        let at_first = patience(attempts);
        let mut patience = at_first;
        loop {
            runtime::select! {
                changed = changes.changed() => if changed.is_err() { return },
                // There is no error while there are links, which the view holds.
                _ = links.changed() => {},
                () = sleep(TICK) => {},
            }
            if self.view.metrics().running_state.is_err() {
                return;
            }
            let has_lasted = self.view.leader().is_some() && self.view.since_leader_change() > patience;
            if has_lasted {
                attempts = 0;
            }
            if !self.leader_is_lost(SILENCE) && !self.commits_nothing(at_first) {
                overdue = 0;
                if has_lasted {
                    (patience, has_deferred) = (at_first, false);
                }
            }
            if !self.is_due(patience) {
                continue;
            }
            sleep(self.turn()).await;
            if !self.is_due(patience) {
                continue;
            }
            let (step, begun) = (STEP_TIMEOUT * 2_u32.pow(attempts.max(overdue)), Instant::now());
            let term = self.view.metrics().current_term;
            match self.canvass(term + 1, step, !has_deferred).await {
                Some(candidate) if candidate == self.view.me => {
                    self.stand(step, || self.is_due(patience)).await;
                    attempts = (attempts + 1).min(DOUBLINGS_MAX);
                }
                Some(ahead) => {
                    has_deferred = true;
                    tracing::info!(%ahead, "asking a follower with a longer log to campaign");
                    // It answers when it has tried. What has come of that shows in the next round.
                    let wish = Request::TakeOver(pb::TakeOver { term });
                    let _ = timeout(step, self.view.links.request(ahead, wish)).await;
                }
                None => {}
            }
            if begun.elapsed() >= step {
                overdue = (overdue + 1).min(OVERDUE_MAX);
            }
            patience = self::patience(attempts);
            sleep(runtime::random_below(TURN * 2)).await;
        }
    }

    /// Whether this node should try to become leader.
    fn is_due(&self, patience: Duration) -> bool {
        // Where no leader is known an election is under way, or was a moment ago: it is given its time.
        let time = self.log.progress().slowness().max(patience / 2);
        let undisturbed = self.view.leader().is_some() || self.view.since_leader_change() >= time;
        let is_of_no_use = self.commits_nothing(patience) || self.leader_is_lost(patience);
        self.may_stand() && undisturbed && !self.log.is_voting() && is_of_no_use
    }

    /// Whether the leader has committed nothing for so long, and longer than disks explain, although this node has written
    /// something for it. That counts from when this is first asked.
    fn commits_nothing(&self, patience: Duration) -> bool {
        // Of what a snapshot has brought the log is not told that it is committed.
        let committed = self.log.committed().max(self.view.metrics().last_applied);
        let progress = self.log.progress();
        let mut uncommitted = self.uncommitted.lock();
        if progress.written() <= committed.map(|id| id.index) {
            *uncommitted = None;
            return false;
        }
        uncommitted.take_if(|(before, _)| *before != committed);
        let (_, since) = uncommitted.get_or_insert_with(|| (committed, Instant::now()));
        let borne = patience.max(COMMITTED_WITHIN).max(progress.slowness());
        // Who waits for its own disk hears of no commits, and could not stand.
        let has_written_all = progress.written() >= self.log.last().map(|id| id.index);
        has_written_all && since.elapsed().min(self.view.since_leader_change()) >= borne
    }

    /// Whether there is no leader, or it has been silent for so long, and for longer than a wait for its disk explains.
    fn leader_is_lost(&self, silence: Duration) -> bool {
        self.view.leader_is_lost(silence.max(self.log.progress().slowness()))
    }

    /// Whether this node is a voter of a founded group and does not lead already.
    fn may_stand(&self) -> bool {
        let metrics = self.view.metrics();
        metrics.running_state.is_ok()
            && metrics.state != ServerState::Leader
            && !self.view.is_removed()
            && metrics.membership_config.voter_ids().any(|voter| voter == self.view.me)
    }

    /// How long to leave the others the precedence: the one behind the lost leader begins, the next ones follow.
    fn turn(&self) -> Duration {
        let metrics = self.view.metrics();
        let voters: Vec<NodeId> = metrics.membership_config.voter_ids().collect();
        let place = |node: NodeId| voters.iter().position(|voter| *voter == node);
        let (Some(mine), count) = (place(self.view.me), voters.len().max(1)) else { return Duration::ZERO };
        let turn = match metrics.current_leader.and_then(place) {
            Some(leader) => (mine + count - leader).saturating_sub(1) % count,
            None => mine,
        };
        TURN.max(self.log.progress().slowness() / WRITES) * u32::try_from(turn).unwrap_or(0)
    }

    /// Asks whether an election for a term is worth while, and returns who should stand if it is: this node, unless it defers to one that is ahead.
    async fn canvass(&self, term: u64, limit: Duration, defers: bool) -> Option<NodeId> {
        let (me, last) = (self.view.me, self.log.last());
        let question = pb::PreVote { candidate: me.to_bits(), term, last: last.map(wire::log_id_to_pb) };
        let membership = self.view.metrics().membership_config.membership().clone();
        let mut replies = self.ask_others(&membership, &Request::PreVote(question), limit);
        let (mut agreed, mut best, mut until) = (BTreeSet::from([me]), (last, me), None);
        loop {
            let next = if is_majority(&membership, &agreed) {
                let until = *until.get_or_insert_with(|| Instant::now() + STRAGGLERS_WAIT);
                let Ok(Some(next)) = timeout_at(until, replies.next()).await else { return Some(best.1) };
                next
            } else {
                replies.next().await?
            };
            let (voter, Some(Reply::PreVote(reply))) = next else { continue };
            let ahead = reply.ahead.map(wire::log_id).filter(|_| defers);
            if reply.granted || ahead.is_some() {
                agreed.insert(voter);
                best = if ahead > best.0 { (ahead, voter) } else { best };
            } else if reply.removed {
                self.view.note_removal();
            } else {
                self.catch_up(reply.vote).await;
            }
        }
    }

    /// Asks all to be free for this node, and then for their votes. Waits until somebody is elected, but not for long.
    async fn stand(&self, limit: Duration, is_due: impl Fn() -> bool) {
        let _one_at_a_time = self.standing.lock().await;
        // Somebody may have been elected meanwhile.
        if !is_due() {
            return;
        }
        let (candidate, term) = (self.view.me.to_bits(), self.view.metrics().current_term + 1);
        if !self.ask_all(Request::Release(pb::Release { candidate, term }), limit).await {
            return;
        }
        tracing::info!(node = %self.view.me, "campaigning for leadership");
        let mut changes = self.view.leader_changes();
        if self.withdraw().await && self.view.raft.trigger().elect().await.is_ok() {
            // Whoever is elected: its name ends the wait.
            let elected = changes.wait_for(|leader| leader.term >= term && leader.node.is_some());
            let _ = timeout(limit, elected).await;
        }
    }

    /// Ends a candidacy of this node's that is still under way, also if it has just been elected by it: then the others have
    /// been released since, and follow it no more. Returns whether this node may begin another one.
    ///
    /// openraft lets a candidate whose last votes have just come lead on when it is told to stand again: it would take proposals, and
    /// find out one by one that nobody follows.
    async fn withdraw(&self) -> bool {
        // By way of openraft's own queue, behind all that it was told before.
        match self.view.raft.with_raft_state(|state| *state.vote_ref()).await {
            Ok(vote) if vote.leader_id().voted_for() != Some(self.view.me) => true,
            Ok(vote) => self.adopt(for_nobody(vote.leader_id().term + 1)).await,
            // It has stopped.
            Err(_) => false,
        }
    }

    /// Whether a majority still follows this vote, and says so in time. Nobody waits for a disk to answer.
    pub(crate) async fn is_followed(&self, vote: Vote, limit: Duration) -> bool {
        let vote = Some(wire::vote_to_pb(vote));
        self.ask_all(Request::ConfirmLeader(pb::ConfirmLeader { vote }), limit).await
    }

    /// Asks all voters, and returns whether a majority agrees.
    async fn ask_all(&self, request: Request, limit: Duration) -> bool {
        let membership = self.view.metrics().membership_config.membership().clone();
        let mut replies = self.ask_others(&membership, &request, limit);
        let mut agreed = BTreeSet::from([self.view.me]);
        while !is_majority(&membership, &agreed) {
            let Some((voter, reply)) = replies.next().await else { return false };
            match reply {
                Some(Reply::Release(reply)) if reply.granted => {
                    agreed.insert(voter);
                }
                Some(Reply::ConfirmLeader(reply)) if reply.confirmed => {
                    agreed.insert(voter);
                }
                Some(Reply::Release(reply)) => self.catch_up(reply.vote).await,
                _ => {}
            }
        }
        true
    }

    /// The replies of the other voters as they come; none of those that can't be reached in time.
    fn ask_others(
        &self,
        membership: &Membership,
        request: &Request,
        limit: Duration,
    ) -> FuturesUnordered<impl Future<Output = (NodeId, Option<Reply>)> + use<>> {
        let ask = |voter: NodeId| {
            let (links, request) = (self.view.links.clone(), request.clone());
            async move { (voter, timeout(limit, links.request(voter, request)).await.ok().and_then(Result::ok)) }
        };
        membership.voter_ids().filter(|voter| *voter != self.view.me).map(ask).collect()
    }

    /// Raises this node's vote to a term that a peer has seen, so that the next election is for a term that can be won.
    async fn catch_up(&self, seen: Option<pb::Vote>) {
        if let Some(seen) = seen
            && (self.view.metrics().current_term + 1..=wire::TERM_MAX).contains(&seen.term)
        {
            self.adopt(for_nobody(seen.term)).await;
        }
    }

    async fn adopt(&self, vote: Vote) -> bool {
        adoption::adopt(&self.view.raft, vote).await
    }

    /// Answers a candidate that asks whether an election is worth while.
    pub(crate) fn answer(&self, request: pb::PreVote) -> pb::PreVoteReply {
        let candidate = NodeId::from(request.candidate);
        let asked = Vote::new(request.term, candidate);
        let mine = self.view.metrics().vote;
        let (its_last, last) = (request.last.map(wire::log_id), self.log.last());
        let is_wanted =
            candidate != self.view.me && !self.view.leads() && self.leader_is_lost(SILENCE) && asked >= mine;
        let removed = self.knows_of_removal(candidate, its_last);
        // With a slow disk it would not be elected in time, and in another term it would not stand.
        let could_stand = self.may_stand()
            && self.log.progress().slowness() <= STEP_TIMEOUT
            && self.log.progress().stuck_for() <= TURN
            && request.term.checked_sub(1) == Some(mine.leader_id().term);
        let ahead = last.filter(|_| is_wanted && its_last < last && !removed && could_stand);
        pb::PreVoteReply {
            granted: is_wanted && its_last >= last,
            vote: Some(wire::vote_to_pb(mine)),
            removed,
            ahead: ahead.map(wire::log_id_to_pb),
        }
    }

    /// Whether a node is no member any more by something that was committed after all that it has in its log.
    fn knows_of_removal(&self, node: NodeId, last: Option<LogId>) -> bool {
        let metrics = self.view.metrics();
        let membership = &metrics.membership_config;
        let is_committed = *membership.log_id() <= metrics.last_applied;
        is_committed && *membership.log_id() > last && membership.membership().get_node(&node).is_none()
    }

    /// Makes this node free for a candidate that a majority, or the leader itself, finds right.
    pub(crate) async fn release(&self, request: pb::Release) -> pb::PreVoteReply {
        // From now on: openraft may have to write something else first.
        let _voting = self.log.vote_is_wanted();
        let candidate = NodeId::from(request.candidate);
        let asked = for_nobody(request.term);
        let mine = self.view.metrics().vote;
        // Who leads knows better, unless it is by its own will.
        let free = !self.view.leads() || *self.successor.lock() == Some(candidate);
        let may_be = candidate != self.view.me && request.term <= wire::TERM_MAX;
        let granted = may_be && free && (asked == mine || (asked > mine && self.adopt(asked).await));
        let vote = Some(wire::vote_to_pb(self.view.metrics().vote));
        pb::PreVoteReply { granted, vote, removed: false, ahead: None }
    }

    /// Follows the wish of the leader, or of a candidate that is behind, that this node lead in its place.
    pub(crate) async fn take_over(&self, request: pb::TakeOver) {
        // A wish from an earlier term has come too late.
        let is_due = || self.may_stand() && self.view.metrics().current_term == request.term;
        self.stand(STEP_TIMEOUT, is_due).await;
    }

    /// While this node leads: asks a follower to lead instead, and waits, but not for long, until another node does.
    pub(crate) async fn hand_over_to(&self, successor: NodeId) {
        let _named = Named::new(&self.successor, successor);
        let term = self.view.metrics().current_term;
        let mut changes = self.view.leader_changes();
        let asked = self.view.links.request(successor, Request::TakeOver(pb::TakeOver { term }));
        let done = async {
            if asked.await.is_ok() {
                // An error means that openraft has stopped.
                let _ = changes.wait_for(|leader| leader.term > term && leader.node.is_some()).await;
            }
        };
        let handed_over = timeout(STEP_TIMEOUT * 2, done).await.is_ok() && !self.view.leads();
        tracing::info!(%successor, handed_over, "requested a leadership transfer");
    }
}

/// A successor is named for as long as this lives: also if whoever waits for the change of leaders gives up first.
struct Named<'a> {
    successor: &'a Mutex<Option<NodeId>>,
}

impl Named<'_> {
    fn new(successor: &Mutex<Option<NodeId>>, node: NodeId) -> Named<'_> {
        *successor.lock() = Some(node);
        Named { successor }
    }
}

impl Drop for Named<'_> {
    fn drop(&mut self) {
        *self.successor.lock() = None;
    }
}

/// How long this node bears a silent leader: longer than it takes to help others, not equally long everywhere, and longer
/// after elections that brought nobody to power.
fn patience(attempts: u32) -> Duration {
    (SILENCE + runtime::random_below(SILENCE)) * 2_u32.pow(attempts)
}
