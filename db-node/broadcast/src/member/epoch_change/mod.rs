//! Epoch change: triggers (`reasons`), `pre_vote`, promises (`prepare`), and adoption of the epoch's initial
//! log (`transition`, `snapshot`).
//!
//! Safety depends only on these rules, never on timing:
//! - A promise is durable before it is sent. Once its write is issued, nothing of a lower epoch is stored.
//! - The initial log is the longest log of the highest accepted epoch among a quorum of promises.
//! - A member accepts an epoch only with the entire initial log, and persists both atomically.

mod pre_vote;
mod prepare;
mod reasons;
mod snapshot;
mod transition;

use std::time::Duration;

use super::Member;
use crate::ids::{Epoch, MemberId};
use crate::message::{Body, Health, Reason};

use pre_vote::{Grant, PreVote};
use prepare::Preparation;
pub(crate) use prepare::Promised;
use transition::{PartialLog, Transition};

const TIMEOUT_DOUBLINGS_MAX: u32 = 4;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Change {
    /// The highest epoch counter seen.
    highest_counter: u64,
    /// The highest epoch whose promise is on disk.
    durable_promise: Epoch,
    trigger: Option<Trigger>,
    pre_votes: u64,
    pre_vote: Option<PreVote>,
    grant: Option<Grant>,
    preparation: Option<Preparation>,
    transition: Option<Transition>,
    /// Entries fetched by an abandoned transition, kept for a later epoch or a source with an older base.
    stashed: Option<PartialLog>,
    /// The epoch to announce, as its coordinator, once the acceptance is durable.
    announces: Option<Epoch>,
    /// Failed attempts since the last epoch began, including rejected pre-votes.
    failures: u32,
    /// The stall for which `failures` was last reset.
    stall: Option<Duration>,
    /// Failed attempts since the last epoch began that left a promise outstanding.
    never_began: u32,
    /// When the current change last made progress.
    last_progress: Duration,
    /// Since when this member has been caught up but outside the roster.
    caught_up_since: Option<Duration>,
    check_due: Duration,
    ask_epoch: Option<AskEpoch>,
    snapshot_due: Option<Duration>,
}

/// A scheduled pre-vote.
#[derive(Clone, Copy, Debug, Hash)]
struct Trigger {
    reason: Reason,
    due: Duration,
}

/// A scheduled `AskEpoch` to a peer in a later epoch. Skipped if `StartEpoch` arrives first.
#[derive(Clone, Copy, Debug, Hash)]
struct AskEpoch {
    to: MemberId,
    due: Duration,
}

impl Change {
    pub(crate) fn new(promised: Epoch, now: Duration) -> Self {
        Change {
            highest_counter: promised.counter,
            durable_promise: promised,
            trigger: None,
            pre_votes: 0,
            pre_vote: None,
            grant: None,
            preparation: None,
            transition: None,
            stashed: None,
            announces: None,
            failures: 0,
            stall: None,
            never_began: 0,
            last_progress: now,
            caught_up_since: None,
            check_due: now,
            ask_epoch: None,
            snapshot_due: None,
        }
    }

    pub(crate) fn due(&self) -> Option<Duration> {
        let pre_vote = self.pre_vote.iter().map(PreVote::due);
        let preparation = self.preparation.iter().map(Preparation::due);
        let transition = self.transition.iter().map(Transition::due);
        let ask_epoch = self.ask_epoch.iter().map(|ask| ask.due);
        pre_vote.chain(preparation).chain(transition).chain(ask_epoch).chain([self.check_due]).min()
    }

    /// Schedules the next check for a reason to change epochs.
    pub(crate) fn schedule_check(&mut self, now: Duration) {
        self.check_due = now;
    }

    pub(crate) fn seen(&mut self, epoch: Epoch) {
        self.highest_counter = self.highest_counter.max(epoch.counter);
    }

    pub(crate) fn pending_reason(&self) -> Option<Reason> {
        self.trigger.map(|trigger| trigger.reason)
    }
}

impl Member {
    pub(crate) fn run_change_timers(&mut self) {
        let now = self.now.monotonic;
        self.run_pre_vote_timer();
        self.run_preparation_timer();
        self.run_transition_timer();
        self.abandon_transition_if_empty();
        self.run_ask_epoch_timer();
        if now >= self.change.check_due {
            self.change.check_due = now + self.config.timing.heartbeat;
            self.check_triggers();
        }
    }

    /// Starts a pre-vote, after a staggered delay, if there is a reason for an epoch change.
    fn check_triggers(&mut self) {
        let now = self.now.monotonic;
        self.track_catch_up();
        let stall = self.stalled_since();
        if std::mem::replace(&mut self.change.stall, stall) != stall && stall.is_some() {
            // A stall must not wait out the backoff of reasons that no majority shares.
            (self.change.trigger, self.change.pre_vote, self.change.failures) = (None, None, 0);
        }
        let Some(reason) = self.reason().filter(|_| !self.is_learner()) else {
            self.change.trigger = None;
            // The reason has passed, so its backoff must not delay the next one.
            if self.change.pre_vote.is_none() && !self.is_changing_epoch() {
                self.change.failures = 0;
            }
            return;
        };
        let due = match self.change.trigger {
            Some(trigger) => trigger.due,
            None => now + self.config.timing.change_stagger * self.rank() + self.jitter(),
        };
        self.change.trigger = Some(Trigger { reason, due });
        if now < due {
            self.change.check_due = self.change.check_due.min(due);
        } else if self.may_start_pre_vote() {
            self.start_pre_vote(reason);
        }
    }

    /// Whether this member hears a quorum and is neither running nor backing a change. A transition does not
    /// prevent a pre-vote, because the log that it waits for may be lost.
    fn may_start_pre_vote(&self) -> bool {
        let change = &self.change;
        change.pre_vote.is_none()
            && change.preparation.is_none()
            && !change.grant.is_some_and(|grant| self.is_grant_active(grant))
            && self.hears_majority()
    }

    /// Whether this member is fetching an epoch's initial log.
    pub(crate) fn is_in_transition(&self) -> bool {
        self.change.transition.is_some()
    }

    /// The position in the stagger: the number of live members with lower ids. Unhealthy members go last.
    fn rank(&self) -> u32 {
        let before =
            self.active_ids().iter().filter(|member| *member < self.me && !self.is_silent(*member)).count();
        let handicap = if self.health() == Health::Healthy { 0 } else { self.voters().size() };
        u32::try_from(before + handicap).unwrap_or(u32::MAX)
    }

    fn jitter(&mut self) -> Duration {
        self.random.below(self.config.timing.change_stagger / 3)
    }

    /// The timeout of a change, doubled after each failure. A change takes several sequential fsyncs and
    /// messages, so a fixed timeout could abort every attempt on slow hardware.
    fn change_timeout(&self) -> Duration {
        let doubled = 1 << self.change.never_began.min(TIMEOUT_DOUBLINGS_MAX);
        self.at_least_syncs(self.config.timing.change_timeout * doubled, 6)
    }

    /// Extends `time` to cover `syncs` writes. The local disk's latency is the estimate for the peers' disks.
    fn at_least_syncs(&self, time: Duration, syncs: u32) -> Duration {
        time.max(self.disk.latency.min(self.config.timing.slow_disk) * syncs)
    }

    /// Delays the next attempt with exponential backoff and jitter.
    fn back_off(&mut self) {
        self.change.failures = self.change.failures.saturating_add(1);
        if self.is_changing_epoch() {
            self.change.never_began = self.change.never_began.saturating_add(1);
        }
        let backoff = self.config.timing.change_retry * (1 << self.change.failures.min(7));
        let due = self.now.monotonic + backoff / 2 + self.random.below(backoff);
        if let Some(trigger) = &mut self.change.trigger {
            trigger.due = due;
        }
    }

    /// Schedules an `AskEpoch` to a peer that has accepted a later epoch.
    pub(crate) fn noticed_epoch(&mut self, from: MemberId, epoch: Epoch) {
        let is_coming = self.change.transition.as_ref().is_some_and(|transition| transition.epoch() >= epoch);
        if epoch >= self.promised && !is_coming && self.change.ask_epoch.is_none() {
            let due = self.now.monotonic + self.config.timing.change_retry;
            self.change.ask_epoch = Some(AskEpoch { to: from, due });
        }
    }

    fn run_ask_epoch_timer(&mut self) {
        let now = self.now.monotonic;
        let Some(ask) = self.change.ask_epoch.filter(|ask| now >= ask.due) else { return };
        self.change.ask_epoch = None;
        let epoch = self.peers.get(ask.to).epoch;
        let is_coming = self.change.transition.as_ref().is_some_and(|transition| transition.epoch() >= epoch);
        if epoch > self.accepted && epoch >= self.promised && !is_coming {
            self.counters.asked += 1;
            self.send(ask.to, Body::AskEpoch);
        }
    }
}
