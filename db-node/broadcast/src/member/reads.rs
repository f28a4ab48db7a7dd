//! Linearizable quorum reads. Pending reads share a round, which collects the last slot of a quorum.
//!
//! Only answers from the reader's accepted epoch count. Consider a write committed before the round began:
//! - In this epoch: its quorum intersects the round's, so some answer covers it.
//! - In an earlier epoch: it is in this epoch's initial log, which every answer covers.
//! - In a later epoch: a quorum has left this epoch, so the round cannot complete.
//!
//! Each message costs its receiver a wakeup, so a round asks a minimal quorum and hedges if an answer is
//! late.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::Member;
use super::acks::Acks;
use crate::ids::{Incarnation, MemberId, Slot, bit};
use crate::message::{Body, Envelope};
use crate::port::{Output, ReadId, Refused};
use crate::rules::{ResizeRule, Rule};

/// The bitmask of all members.
const ALL: u64 = u64::MAX;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Reads {
    /// Reads waiting for a round.
    waiting: Vec<Waiting>,
    rounds: VecDeque<Round>,
    /// Reads waiting for the delivery of their slot.
    undelivered: BTreeMap<Slot, Vec<Waiting>>,
    count: usize,
    last_round: u64,
    /// Bitmask of the peers that recently delayed a round. They are avoided until `late_until`.
    late: u64,
    late_until: Duration,
    expiry_due: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Waiting {
    read: ReadId,
    expires: Duration,
}

#[derive(Clone, Debug, Hash)]
struct Round {
    number: u64,
    reads: Vec<Waiting>,
    /// A bitmask of members, like `answered`.
    asked: u64,
    answered: u64,
    slot: Slot,
    attempt: u32,
    retry: Duration,
}

impl Reads {
    pub(super) fn due(&self) -> Option<Duration> {
        self.rounds.iter().map(|round| round.retry).chain(self.expiry_due).min()
    }

    fn late(&self, now: Duration) -> u64 {
        if now < self.late_until { self.late } else { 0 }
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Vec<Waiting>> {
        let rounds = self.rounds.iter_mut().map(|round| &mut round.reads);
        rounds.chain(self.undelivered.values_mut()).chain([&mut self.waiting])
    }
}

impl Member {
    /// Whether local or remote reads are waiting for this member's disk.
    #[must_use]
    pub fn is_read_from(&self) -> bool {
        let stored = self.stored_slot();
        self.reads.count > 0 || self.peer_ids().any(|peer| self.peers.get(peer).awaits > stored)
    }

    pub(super) fn read(&mut self, read: ReadId) {
        let is_full = self.reads.count >= self.config.bounds.max_waiting_reads;
        let why = if is_full { Some(Refused::Overloaded) } else { None };
        let may_serve = self.hears_majority() && self.is_full_member();
        let why = why.or_else(|| (!may_serve).then_some(Refused::Unavailable));
        if let Some(why) = why {
            self.out.push(Output::ReadRefused { read, why });
            return;
        }
        let expires = self.now.monotonic + self.config.timing.read_timeout;
        self.reads.count += 1;
        self.reads.waiting.push(Waiting { read, expires });
        self.reads.expiry_due.get_or_insert(expires);
    }

    /// Starts one round for all waiting reads, unless too many rounds are in flight.
    pub(super) fn start_read_rounds(&mut self) {
        if self.reads.waiting.is_empty() || self.reads.rounds.len() >= self.config.bounds.max_read_rounds {
            return;
        }
        self.reads.last_round += 1;
        let number = self.reads.last_round;
        let answered = if self.is_learner() { 0 } else { bit(self.me) };
        let asked = self.pick_read_quorum(self.majority() - answered.count_ones() as usize);
        let timing = &self.config.timing;
        self.reads.rounds.push_back(Round {
            number,
            reads: std::mem::take(&mut self.reads.waiting),
            asked,
            answered,
            slot: self.read_floor(),
            attempt: 0,
            retry: self.now.monotonic + if asked == ALL { timing.read_retry } else { timing.read_widen },
        });
        if asked == ALL {
            self.send_all(Body::ReadQuery { round: number });
        } else {
            self.ask_for_read(asked, number);
        }
        self.complete_read_rounds();
    }

    /// Picks `needed` responsive peers, or all peers if there is no choice. Takes roster members, which are
    /// up to date, from the last slot's owner on: they write that slot without delay anyway, as a read
    /// requires.
    fn pick_read_quorum(&self, needed: usize) -> u64 {
        let late = self.reads.late(self.now.monotonic);
        let is_responsive = |member: &MemberId| {
            let is_late = late & bit(*member) != 0;
            *member != self.me && !is_late && self.is_voter(*member) && !self.is_silent(*member)
        };
        let last = self.log.last();
        let rotation = (0..self.roster.len() as u64).map(|turn| self.owner(Slot(last.0 + turn)).member);
        let responsive: Vec<MemberId> = rotation.filter(is_responsive).collect();
        if responsive.is_empty() || responsive.len() < needed || needed + 1 >= self.voters().size() {
            return ALL;
        }
        responsive.iter().take(needed).fold(0, |asked, peer| asked | bit(*peer))
    }

    fn ask_for_read(&mut self, to: u64, round: u64) {
        for peer in self.peer_ids().filter(|peer| to & bit(*peer) != 0) {
            self.send(peer, Body::ReadQuery { round });
        }
    }

    pub(super) fn on_read_query(&mut self, from: MemberId, envelope: &Envelope, round: u64) {
        let slot = self.read_floor();
        let awaits = self.log.last();
        let peer = self.peers.get_mut(from);
        peer.awaits = peer.awaits.max(awaits);
        self.send(from, Body::ReadAnswer { reader: envelope.incarnation, round, slot });
    }

    pub(super) fn on_read_answer(
        &mut self,
        from: MemberId,
        envelope: &Envelope,
        reader: Incarnation,
        round: u64,
        slot: Slot,
    ) {
        let is_mine = reader == self.incarnation || !self.config.enforces(Rule::ReadOfThisIncarnation);
        if !is_mine || envelope.epoch != self.accepted || !self.is_voter(from) {
            self.counters.stale += 1;
            return;
        }
        if let Some(round) = self.reads.rounds.iter_mut().find(|candidate| candidate.number == round) {
            round.answered |= bit(from);
            round.slot = round.slot.max(slot);
            self.complete_read_rounds();
        }
    }

    fn complete_read_rounds(&mut self) {
        let majority = self.majority_of(self.voters(), ResizeRule::ReadByListInForce)
            - usize::from(!self.config.enforces(Rule::ReadByMajority));
        let is_complete = |round: &Round| round.answered.count_ones() as usize >= majority;
        while let Some(index) = self.reads.rounds.iter().position(is_complete)
            && let Some(round) = self.reads.rounds.remove(index)
        {
            self.reads.undelivered.entry(round.slot).or_default().extend(round.reads);
        }
        self.answer_ready_reads();
    }

    pub(super) fn answer_ready_reads(&mut self) {
        // A snapshot may have taken the state past membership changes that the log lacks, so the round may
        // have used an obsolete voter list. Waiting for the log restarts the round at the first such change,
        // which is at or below the read slot.
        let Acks { delivered, settled, .. } = self.acks;
        let reached =
            if self.config.enforces(Rule::ReadWithinTheLog) { delivered.min(settled) } else { delivered };
        while let Some(first) = self.reads.undelivered.first_entry()
            && *first.key() <= reached
        {
            let (slot, reads) = first.remove_entry();
            self.reads.count -= reads.len();
            self.out.extend(reads.into_iter().map(|Waiting { read, .. }| Output::ReadReady { read, slot }));
        }
    }

    /// Restarts all reads, because an epoch or membership change invalidates their quorums.
    pub(super) fn restart_reads(&mut self) {
        let mut reads = Vec::new();
        for group in self.reads.all() {
            reads.append(group);
        }
        self.reads.rounds.clear();
        self.reads.undelivered.clear();
        self.reads.waiting = reads;
    }

    pub(super) fn run_read_timers(&mut self) {
        let now = self.now.monotonic;
        if self.reads.expiry_due.is_some_and(|due| now >= due) {
            self.expire_reads();
        }
        for index in 0..self.reads.rounds.len() {
            let late = self.reads.late(now);
            let round = &mut self.reads.rounds[index];
            if now < round.retry {
                continue;
            }
            let left_out = !round.asked;
            let to = if left_out == 0 { !round.answered } else { left_out };
            if left_out != 0 {
                self.reads.late = late | round.asked & !round.answered;
                self.reads.late_until = now + self.config.timing.silence;
            }
            round.asked = ALL;
            round.attempt += u32::from(left_out == 0);
            round.retry = now + self.config.timing.read_retry * (1 << round.attempt.min(4));
            let number = round.number;
            self.ask_for_read(to, number);
        }
    }

    fn expire_reads(&mut self) {
        let now = self.now.monotonic;
        let mut expired = Vec::new();
        let mut next = None;
        for group in self.reads.all() {
            group.retain(|waiting| {
                if waiting.expires <= now {
                    expired.push(waiting.read);
                } else {
                    next = next.into_iter().chain([waiting.expires]).min();
                }
                waiting.expires > now
            });
        }
        self.reads.count -= expired.len();
        self.reads.expiry_due = next;
        self.reads.rounds.retain(|round| !round.reads.is_empty());
        self.reads.undelivered.retain(|_, reads| !reads.is_empty());
        self.out
            .extend(expired.into_iter().map(|read| Output::ReadRefused { read, why: Refused::Unavailable }));
    }
}
