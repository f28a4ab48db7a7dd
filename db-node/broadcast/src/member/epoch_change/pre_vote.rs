//! Pre-vote: a quorum must share the reason before any promise is made, so that an isolated or slow member
//! cannot disrupt the group.

use std::time::Duration;

use crate::ids::{Incarnation, MemberId, Slot, bit};
use crate::member::Member;
use crate::message::{Body, Envelope, Opinion, Reason};

/// The pre-vote timeout doubles after failures, or a slow network would make every answer late. It is capped,
/// by default at 400 ms one way, because an open pre-vote blocks other members' pre-votes.
const PRE_VOTE_DOUBLINGS_MAX: u32 = 2;

#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct PreVote {
    reason: Reason,
    agree: u64,
    disagree: u64,
    attempt: u32,
    retry: Duration,
    deadline: Duration,
}

impl PreVote {
    pub(super) fn due(&self) -> Duration {
        self.retry.min(self.deadline)
    }
}

/// A granted pre-vote. This member defers to the asker until it expires.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Grant {
    with: MemberId,
    until: Duration,
}

impl Member {
    pub(super) fn start_pre_vote(&mut self, reason: Reason) {
        let now = self.now.monotonic;
        let timing = &self.config.timing;
        let timeout = timing.change_timeout * (1 << self.change.failures.min(PRE_VOTE_DOUBLINGS_MAX));
        self.change.pre_votes += 1;
        self.change.pre_vote = Some(PreVote {
            reason,
            agree: bit(self.me),
            disagree: 0,
            attempt: 0,
            retry: now + timing.change_retry,
            deadline: now + timeout,
        });
        self.send_all(Body::AskChange { question: self.change.pre_votes, reason, last: self.log.last() });
        self.tally_pre_vote();
    }

    pub(super) fn run_pre_vote_timer(&mut self) {
        let now = self.now.monotonic;
        let Some(pre_vote) = &mut self.change.pre_vote else { return };
        if now >= pre_vote.deadline {
            self.change.pre_vote = None;
            self.back_off();
        } else if now >= pre_vote.retry {
            pre_vote.attempt += 1;
            pre_vote.retry = now + self.config.timing.change_retry * (1 << pre_vote.attempt.min(8));
            let PreVote { reason, agree, .. } = *pre_vote;
            let body = Body::AskChange { question: self.change.pre_votes, reason, last: self.log.last() };
            for peer in self.peer_ids().filter(|peer| agree & bit(*peer) == 0) {
                self.send(peer, body.clone());
            }
        }
    }

    pub(crate) fn on_pre_vote(
        &mut self,
        from: MemberId,
        envelope: &Envelope,
        question: u64,
        reason: Reason,
        last: Slot,
    ) {
        if self.is_empty() {
            return;
        }
        let opinion = match self.backs_other_change(from, reason) {
            true => Opinion::Disagree,
            false => self.opinion(from, envelope, reason, last),
        };
        if opinion == Opinion::Agree {
            let until = self.now.monotonic + self.at_least_syncs(3 * self.config.timing.change_retry, 3);
            self.change.grant = Some(Grant { with: from, until });
            self.change.pre_vote = None;
        } else if envelope.epoch < self.accepted {
            self.send_epoch(from);
        }
        self.send(from, Body::AnswerChange { asker: envelope.incarnation, question, opinion });
    }

    pub(super) fn is_grant_active(&self, grant: Grant) -> bool {
        self.now.monotonic < grant.until && !self.is_silent(grant.with)
    }

    /// Whether this member already backs another change. Its own pre-vote takes precedence over that of a
    /// higher member id, unless only the latter reports a stall.
    fn backs_other_change(&self, asker: MemberId, reason: Reason) -> bool {
        let with_other =
            self.change.grant.is_some_and(|grant| grant.with != asker && self.is_grant_active(grant));
        let is_stall = |reason| matches!(reason, Reason::HoldsUpSlot { .. });
        let goes_first = self
            .change
            .pre_vote
            .is_some_and(|own| self.me < asker && (is_stall(own.reason) || !is_stall(reason)));
        with_other || goes_first || self.change.preparation.is_some()
    }

    pub(crate) fn on_pre_vote_reply(
        &mut self,
        from: MemberId,
        asker: Incarnation,
        question: u64,
        opinion: Opinion,
    ) {
        if asker != self.incarnation || question != self.change.pre_votes {
            self.counters.stale += 1;
            return;
        }
        if !self.is_voter(from) {
            return;
        }
        let Some(pre_vote) = &mut self.change.pre_vote else { return };
        match opinion {
            Opinion::Agree => pre_vote.agree |= bit(from),
            Opinion::Disagree => pre_vote.disagree |= bit(from),
        }
        self.tally_pre_vote();
    }

    /// Prepares an epoch once a quorum agrees, or backs off once a quorum is impossible.
    fn tally_pre_vote(&mut self) {
        let (members, majority) = (self.voters().size(), self.majority());
        let Some(pre_vote) = self.change.pre_vote else { return };
        if pre_vote.agree.count_ones() as usize >= majority {
            self.change.pre_vote = None;
            self.begin_preparation(pre_vote.reason);
        } else if members.saturating_sub((pre_vote.disagree & !pre_vote.agree).count_ones() as usize)
            < majority
        {
            self.change.pre_vote = None;
            self.back_off();
        }
    }
}
