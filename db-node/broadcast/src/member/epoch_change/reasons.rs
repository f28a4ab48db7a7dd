//! Triggers for an epoch change, and how a member votes on a peer's trigger.

use std::time::Duration;

use crate::ids::{Incarnation, MemberId, RosterEntry, Slot};
use crate::member::Member;
use crate::member::peers::Peer;
use crate::member::slow_owner::Threshold;
use crate::message::{Envelope, Health, Opinion, Reason};

impl Member {
    /// The most urgent reason for an epoch change.
    pub(super) fn reason(&self) -> Option<Reason> {
        if self.is_changing_epoch() {
            return self.unfulfilled_promise();
        }
        let roster = || self.roster.iter().copied();
        let gone = || roster().find_map(|entry| self.incarnation_gone(entry));
        let silent = || roster().find(|entry| self.is_silent(entry.member));
        let unhealthy = || roster().find(|entry| self.should_leave_for_health(entry.member));
        let lost = || roster().find(|entry| self.has_lost_its_vote(entry.member));
        // In a partial partition each member may miss a different peer, but all see the stall. Attempts
        // alternate between the stall and the other reasons, which a lagging member can agree to.
        let stalled = || self.stalled_since().filter(|_| self.change.failures.is_multiple_of(2));
        gone()
            .or_else(|| lost().map(|entry| Reason::DiskLost { member: entry.member }))
            .or_else(|| stalled().and_then(|_| self.blame_next_owner()))
            .or_else(|| silent().map(|entry| Reason::Silent { member: entry.member }))
            .or_else(|| unhealthy().map(|entry| Reason::Unhealthy { member: entry.member }))
            .or_else(|| self.slot_held_up())
            .or_else(|| self.peer_is_stuck())
            .or_else(|| self.wants_in())
            // Last, because peers may keep rejecting it, which must not starve `WantsIn`.
            .or_else(|| self.slow_owner(Threshold::Propose).map(|member| Reason::Slow { member }))
    }

    /// Whether a member runs on a new disk, or was retired.
    fn has_lost_its_vote(&self, member: MemberId) -> bool {
        self.has_unlisted_disk(member) || !self.voters().has(member)
    }

    fn unfulfilled_promise(&self) -> Option<Reason> {
        let is_over = self.change_is_stalled(self.change_timeout());
        (is_over && self.change.preparation.is_none())
            .then_some(Reason::NeverBegan { promised: self.promised })
    }

    /// Whether the current change has made no progress for `limit`, or its coordinator is silent.
    fn change_is_stalled(&self, limit: Duration) -> bool {
        let coordinator = self.promised.coordinator;
        let is_late = self.now.monotonic >= self.change.last_progress + limit;
        is_late || (coordinator != self.me && self.is_silent(coordinator))
    }

    fn incarnation_gone(&self, entry: RosterEntry) -> Option<Reason> {
        let incarnation = self.known_incarnation(entry.member);
        (incarnation > entry.incarnation && !self.has_unlisted_disk(entry.member))
            .then_some(Reason::IncarnationGone { member: entry.member, incarnation })
    }

    pub(super) fn known_incarnation(&self, member: MemberId) -> Incarnation {
        if member == self.me { self.incarnation } else { self.peers.get(member).incarnation }
    }

    pub(super) fn health_of(&self, member: MemberId) -> Health {
        if member == self.me { self.health() } else { self.peers.get(member).health }
    }

    /// Whether `member` is unhealthy and the roster has a live, healthy alternative.
    fn should_leave_for_health(&self, member: MemberId) -> bool {
        let is_better = |entry: &RosterEntry| {
            !self.is_silent(entry.member) && self.health_of(entry.member) == Health::Healthy
        };
        self.health_of(member) != Health::Healthy && self.roster.iter().any(is_better)
    }

    /// Detects a peer blocked by its promise for an epoch that never began. It may lag too far to coordinate.
    fn peer_is_stuck(&self) -> Option<Reason> {
        let limit = 2 * self.change_timeout();
        let is_stuck = |peer: &Peer| {
            peer.promised > self.promised
                && peer.stuck_since.is_some_and(|since| self.now.monotonic >= since + limit)
        };
        let is_needed = |peer: &MemberId| self.voters().has(*peer) && !self.is_silent(*peer);
        let stuck = self.peer_ids().filter(is_needed).map(|peer| self.peers.get(peer));
        stuck
            .into_iter()
            .find(|peer| is_stuck(peer))
            .map(|peer| Reason::NeverBegan { promised: peer.promised })
    }

    fn slot_held_up(&self) -> Option<Reason> {
        let since = self.sequencing.turn_since()?;
        let is_late = self.now.monotonic >= since + self.config.timing.stall_timeout;
        let is_a_gap = self.highest_known() > self.log.last();
        self.blame_next_owner().filter(|_| is_late && !is_a_gap)
    }

    fn blame_next_owner(&self) -> Option<Reason> {
        let slot = self.log.last().next();
        let member = self.owner(slot).member;
        (member != self.me).then_some(Reason::HoldsUpSlot { member, slot })
    }

    /// Since when requests have waited for the next slot, if that is longer than it takes to remove a dead
    /// owner. A gap counts too: the only member that has the slot may not hear NACKs.
    pub(super) fn stalled_since(&self) -> Option<Duration> {
        let timing = &self.config.timing;
        let limit = timing.stall_timeout.max(timing.silence.saturating_add(timing.change_timeout));
        self.sequencing.turn_since().filter(|since| self.now.monotonic.saturating_sub(*since) >= limit)
    }

    fn wants_in(&self) -> Option<Reason> {
        let since = self.change.caught_up_since?;
        let is_time = self.now.monotonic >= since + self.config.timing.join_delay;
        (is_time && self.health() == Health::Healthy).then_some(Reason::WantsIn)
    }

    /// Tracks how long this member has been eligible to join the roster.
    pub(super) fn track_catch_up(&mut self) {
        let me = RosterEntry { member: self.me, incarnation: self.incarnation };
        let is_outside = !self.is_changing_epoch() && self.is_full_member() && !self.roster.contains(&me);
        let is_caught_up =
            is_outside && self.hears_majority() && !self.lags(self.log.last(), self.highest_known());
        if !is_caught_up {
            self.change.caught_up_since = None;
        } else if self.change.caught_up_since.is_none() {
            self.change.caught_up_since = Some(self.now.monotonic);
        }
    }

    /// Whether a log ending at `last` is too short for the roster.
    pub(crate) fn lags(&self, last: Slot, longest: Slot) -> bool {
        last.0.saturating_add(self.config.bounds.max_roster_lag_slots) < longest.0
    }

    /// This member's answer to a pre-vote.
    pub(super) fn opinion(&self, from: MemberId, envelope: &Envelope, reason: Reason, last: Slot) -> Opinion {
        let timing = &self.config.timing;
        let is_stuck = self.is_changing_epoch() && self.change_is_stalled(self.change_timeout() / 2);
        // A lagging coordinator would delay the epoch while it fetches the log.
        let lags = envelope.epoch < self.accepted
            || (envelope.epoch == self.accepted && self.lags(last, self.log.last()));
        // A longer log may contain the slot that made the asker a voter.
        let may_ask = self.is_voter(from) || last > self.log.last();
        // A member that has stored its own retirement can't coordinate, so it must let the others.
        if (lags && self.voters().has(self.me)) || !may_ask || (self.is_changing_epoch() && !is_stuck) {
            return Opinion::Disagree;
        }
        let agrees = match reason {
            // If the promise is not above the accepted epoch, the asker only needs a `StartEpoch`.
            Reason::NeverBegan { promised } => promised > self.accepted,
            _ if envelope.epoch != self.accepted || is_stuck => is_stuck,
            Reason::IncarnationGone { member, incarnation } => {
                self.roster.iter().any(|entry| entry.member == member && entry.incarnation < incarnation)
            }
            Reason::DiskLost { member } => {
                self.has_lost_its_vote(member) || self.is_silent_for(member, timing.silence / 2)
            }
            Reason::Silent { member } => self.is_silent_for(member, timing.silence / 2),
            Reason::Unhealthy { member } => self.should_leave_for_health(member),
            Reason::HoldsUpSlot { slot, .. } => self.is_held_up_too(slot),
            Reason::Slow { member } => self.slow_owner(Threshold::Agree) == Some(member),
            Reason::WantsIn => self.may_admit(from, envelope),
        };
        if agrees { Opinion::Agree } else { Opinion::Disagree }
    }

    fn is_held_up_too(&self, slot: Slot) -> bool {
        let half = self.config.timing.stall_timeout / 2;
        let is_late = self.sequencing.turn_since().is_some_and(|since| self.now.monotonic >= since + half);
        is_late && self.log.last().next() == slot
    }

    fn may_admit(&self, from: MemberId, envelope: &Envelope) -> bool {
        let entry = RosterEntry { member: from, incarnation: envelope.incarnation };
        !self.roster.contains(&entry)
            && self.health_of(from) == Health::Healthy
            && !self.peers.get(from).exclusion.is_active(self.now.monotonic)
            && !self.lags(envelope.acknowledged, self.log.last())
    }
}
