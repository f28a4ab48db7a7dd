//! Gap detection and negative acknowledgements, with exponential backoff. A NACK goes to the author first.
//! For slots, it then rotates through the members that acknowledged them.

use std::time::Duration;

use super::Member;
use crate::config::Timing;
use crate::entry::{Entry, entry_bytes};
use crate::ids::{Epoch, Incarnation, MemberId, Slot};
use crate::message::Body;

#[derive(Clone, Debug, Hash)]
pub(super) struct Nacks {
    /// The gap at the end of the log.
    entries: Option<Gap<Slot>>,
    /// The first gap in each sender's requests.
    requests: Vec<Option<Gap<(Incarnation, u64)>>>,
    /// The donor of the last snapshot, which retains the log after it. Cleared after catching up.
    donor: Option<Donor>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Donor {
    member: MemberId,
    /// NACKs since it last supplied new entries.
    unanswered: u32,
}

/// The donor loses its preference after this many fruitless NACKs.
const DONOR_NACKS_MAX: u32 = 10;

/// The position of a gap, and its NACK timer.
#[derive(Clone, Copy, Debug, Hash)]
struct Gap<Position> {
    after: Position,
    due: Duration,
    attempt: u32,
}

impl<Position: PartialEq> Gap<Position> {
    fn new(after: Position, now: Duration, timing: &Timing) -> Self {
        Gap { after, due: now + timing.ask_delay, attempt: 0 }
    }

    /// Updates `gap`, restarting the timer only if its position changed.
    fn watch(gap: &mut Option<Self>, after: Option<Position>, now: Duration, timing: &Timing) {
        match (gap.as_ref(), after) {
            (_, None) => *gap = None,
            (Some(known), Some(after)) if known.after == after => {}
            (_, Some(after)) => *gap = Some(Gap::new(after, now, timing)),
        }
    }

    fn asked(&mut self, now: Duration, timing: &Timing) {
        self.attempt += 1;
        self.due = now + backoff(self.attempt, timing);
    }
}

pub(super) fn backoff(attempt: u32, timing: &Timing) -> Duration {
    timing.ask_delay.saturating_mul(1 << attempt.min(16)).min(timing.ask_delay_most)
}

impl Nacks {
    pub(super) fn new(members: u16) -> Self {
        Nacks { entries: None, requests: vec![None; usize::from(members)], donor: None }
    }

    /// Stops asking for a sender's requests.
    pub(super) fn forget(&mut self, sender: MemberId) {
        self.requests[usize::from(sender.0)] = None;
    }

    pub(super) fn set_donor(&mut self, donor: MemberId) {
        self.donor = Some(Donor { member: donor, unanswered: 0 });
    }

    pub(super) fn donor(&self) -> Option<MemberId> {
        self.donor.map(|donor| donor.member)
    }

    pub(super) fn clear_donor(&mut self) {
        self.donor = None;
    }

    pub(super) fn record_progress(&mut self, peer: MemberId) {
        if let Some(donor) = self.donor.as_mut().filter(|donor| donor.member == peer) {
            donor.unanswered = 0;
        }
    }

    /// Directs every second NACK to the donor.
    pub(super) fn donor_for_attempt(&mut self, attempt: u32) -> Option<MemberId> {
        let donor = self.donor.as_mut().filter(|_| attempt % 2 == 1)?;
        donor.unanswered += 1;
        let member = donor.member;
        self.donor.take_if(|donor| donor.unanswered > DONOR_NACKS_MAX);
        Some(member)
    }

    pub(super) fn due(&self) -> Option<Duration> {
        let requests = self.requests.iter().flatten().map(|gap| gap.due);
        self.entries.iter().map(|gap| gap.due).chain(requests).min()
    }
}

impl Member {
    /// The last slot known to be assigned in the accepted epoch's history.
    pub(super) fn highest_known(&self) -> Slot {
        let acknowledged = self.peer_ids().map(|peer| self.acknowledged_by(peer));
        let future = self.sequencing.last_future(self.accepted);
        acknowledged.chain(future).chain([self.log.last()]).max().unwrap_or_default()
    }

    /// A peer's acknowledgement in the accepted epoch.
    pub(super) fn acknowledged_by(&self, peer: MemberId) -> Slot {
        let peer = self.peers.get(peer);
        if peer.epoch == self.accepted { peer.acknowledged } else { Slot(0) }
    }

    /// Detects gaps. During an epoch change, the transition fetches missing slots instead.
    pub(super) fn detect_gaps(&mut self) {
        let (now, last) = (self.now.monotonic, self.log.last());
        let is_behind = !self.is_changing_epoch() && self.highest_known() > last;
        Gap::watch(&mut self.nacks.entries, is_behind.then_some(last), now, &self.config.timing);
        if !is_behind && !self.is_changing_epoch() {
            self.nacks.clear_donor();
        }
        for sender in self.peer_ids() {
            let missing = self.pending.gap(sender).map(|(incarnation, from, _)| (incarnation, from));
            Gap::watch(&mut self.nacks.requests[usize::from(sender.0)], missing, now, &self.config.timing);
        }
    }

    pub(super) fn run_nack_timers(&mut self) {
        let now = self.now.monotonic;
        if let Some(gap) = self.nacks.entries
            && now >= gap.due
            && !self.is_changing_epoch()
        {
            let donor = self.nacks.donor_for_attempt(gap.attempt);
            if let Some(to) = donor.or_else(|| self.nack_target(gap.attempt)) {
                self.ask_entries(to);
            }
            self.entries_asked();
        }
        for sender in self.peer_ids() {
            let timing = &self.config.timing;
            if let Some(gap) = &mut self.nacks.requests[usize::from(sender.0)]
                && now >= gap.due
            {
                gap.asked(now, timing);
                self.ask_requests(sender);
            }
        }
    }

    fn entries_asked(&mut self) {
        if let Some(gap) = &mut self.nacks.entries {
            gap.asked(self.now.monotonic, &self.config.timing);
        }
    }

    fn ask_requests(&mut self, sender: MemberId) {
        // A lagging member receives the requests with their log entries.
        let is_behind = self.peers.get(sender).epoch > self.accepted
            || self.is_changing_epoch()
            || self.nacks.entries.is_some_and(|gap| gap.attempt > 0);
        if let Some((incarnation, from, upto)) = self.pending.gap(sender).filter(|_| !is_behind) {
            self.counters.asked += 1;
            self.send(sender, Body::AskRequests { incarnation, from, upto });
        }
    }

    /// Rotates through the slot's owner and then the peers that acknowledged it.
    fn nack_target(&self, attempt: u32) -> Option<MemberId> {
        let missing = self.log.last().next();
        let owner = self.owner(missing).member;
        let author = Some(owner).filter(|owner| *owner != self.me && missing > self.acks.epoch_floor);
        let holders =
            self.peer_ids().filter(|peer| Some(*peer) != author && self.acknowledged_by(*peer) >= missing);
        let candidates: Vec<MemberId> = author.into_iter().chain(holders).collect();
        candidates.get(usize::try_from(attempt).ok()?.checked_rem(candidates.len())?).copied()
    }

    fn ask_entries(&mut self, to: MemberId) {
        let from = self.log.last().next();
        let upto = match self.sequencing.first_future(self.accepted) {
            Some(slot) => Slot(slot.0 - 1).max(from),
            None => self.highest_known().max(from),
        };
        self.counters.asked += 1;
        self.send(to, Body::AskEntries { history: self.accepted, from, upto });
    }

    /// Answers a NACK for slots.
    pub(super) fn resend_entries(&mut self, to: MemberId, history: Epoch, from: Slot, upto: Slot) {
        if history != self.accepted {
            self.counters.stale += 1;
            return;
        }
        let base = self.log.base().slot;
        let entries = self.log.range(from, upto, self.config.bounds.max_resend_bytes);
        let bytes = entries.iter().map(entry_bytes).sum();
        if (!entries.is_empty() || from <= base) && self.may_resend(to, bytes) {
            self.counters.resent += entries.len() as u64;
            self.send(to, Body::Entries { history, base, entries });
        }
    }

    pub(super) fn on_entries(&mut self, from: MemberId, history: Epoch, base: Slot, entries: Vec<Entry>) {
        if self.is_changing_epoch() {
            self.on_transition_entries(from, history, base, entries);
            return;
        }
        if history != self.accepted {
            self.counters.stale += 1;
            return;
        }
        if base > self.log.last() {
            self.on_entries_purged(from);
            return;
        }
        let before = self.log.last();
        for entry in entries {
            if entry.sequence.slot > self.log.last() && self.append(entry).is_err() {
                self.counters.malformed += 1;
                break;
            }
        }
        if self.log.last() > before {
            self.nacks.record_progress(from);
        }
        self.fetch_next_batch(from, before);
    }

    /// Requests the next batch as soon as one arrives, without waiting for the NACK timer.
    fn fetch_next_batch(&mut self, from: MemberId, before: Slot) {
        let (last, known) = (self.log.last(), self.highest_known());
        let next_is_here = self.sequencing.first_future(self.accepted) == Some(last.next());
        if last > before && known > last && !next_is_here && self.acknowledged_by(from) > last {
            self.detect_gaps();
            self.ask_entries(from);
            self.entries_asked();
        }
    }
}
