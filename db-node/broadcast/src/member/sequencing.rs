//! The rotating sequencer: the owner of the next slot assigns it, and the other members follow.
//!
//! Within an epoch, entries are appended only here: from a local assignment, from a received sequence whose
//! requests have all arrived, or from a retransmission.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Member;
use crate::entry::{Entry, Request, Sequence, request_bytes};
use crate::ids::{Epoch, MemberId, RequestId, RosterEntry, Slot};
use crate::log::DoesNotFollow;
use crate::message::{Body, Envelope};
use crate::pending::Offered;
use crate::rules::Rule;

#[derive(Clone, Debug, Hash)]
pub(super) struct Sequencing {
    /// The reorder buffer: sequences beyond the end of the log, of the accepted or an upcoming epoch.
    future: BTreeMap<Slot, Assigned>,
    future_epoch: Epoch,
    /// The total number of request ids in `future`.
    future_requests: usize,
    /// The missing request that blocks the next sequence.
    blocked_on: Option<RequestId>,
    /// Since when requests have been waiting for the next owner.
    turn_since: Option<Duration>,
}

/// A sequence and its sender.
#[derive(Clone, Debug, Hash)]
struct Assigned {
    by: RosterEntry,
    sequence: Arc<Sequence>,
}

impl Assigned {
    fn requests(&self) -> usize {
        self.sequence.requests.len()
    }
}

impl Sequencing {
    pub(super) fn new(accepted: Epoch) -> Self {
        Sequencing {
            future: BTreeMap::new(),
            future_epoch: accepted,
            future_requests: 0,
            blocked_on: None,
            turn_since: None,
        }
    }

    pub(super) fn turn_since(&self) -> Option<Duration> {
        self.turn_since
    }

    /// The lowest buffered slot of `epoch`.
    pub(super) fn first_future(&self, epoch: Epoch) -> Option<Slot> {
        self.future.first_key_value().map(|(slot, _)| *slot).filter(|_| self.future_epoch == epoch)
    }

    /// The highest buffered slot of `epoch`.
    pub(super) fn last_future(&self, epoch: Epoch) -> Option<Slot> {
        self.future.last_key_value().map(|(slot, _)| *slot).filter(|_| self.future_epoch == epoch)
    }

    /// Keeps only the buffered sequences of `epoch` after `last`.
    pub(super) fn enter_epoch(&mut self, epoch: Epoch, last: Slot) {
        if self.future_epoch == epoch {
            self.future = self.future.split_off(&last.next());
            self.future_requests = self.future.values().map(Assigned::requests).sum();
        } else {
            self.wait_for(epoch);
        }
        self.blocked_on = None;
        self.turn_since = None;
    }

    /// Clears the buffer and dedicates it to `epoch`.
    fn wait_for(&mut self, epoch: Epoch) {
        self.future.clear();
        (self.future_epoch, self.future_requests) = (epoch, 0);
    }

    fn forget(&mut self, slot: Slot) {
        let forgotten = self.future.remove(&slot);
        self.future_requests -= forgotten.as_ref().map_or(0, Assigned::requests);
    }
}

impl Member {
    /// Buffers a peer's own requests, and those that it relays with a sequence that has `listed` them.
    pub(super) fn on_requests(
        &mut self,
        from: MemberId,
        envelope: &Envelope,
        listed: &[RequestId],
        requests: Vec<Arc<Request>>,
    ) {
        // Relayed requests are in slot order, so one pass over `listed` validates them all.
        let mut listed = listed.iter();
        // This member's own requests are already buffered, or were abandoned in a restart.
        for request in requests.into_iter().filter(|request| request.id.sender != self.me) {
            let id = request.id;
            let is_own = id.sender == from && id.incarnation == envelope.incarnation;
            let is_relayed =
                !is_own && id.sender.0 < self.config.members && listed.any(|listed| *listed == id);
            let is_valid = id.local_seq > 0 && !request.commands.is_empty();
            let bytes = request_bytes(&request);
            if !(is_own || is_relayed) || !is_valid || bytes > self.config.bounds.max_request_bytes {
                self.counters.malformed += 1;
                return;
            }
            if self.pending.bytes(id.sender) + bytes > 2 * self.config.bounds.max_unsequenced_bytes {
                self.counters.over_bound += 1;
                return;
            }
            match self.pending.offer(request, &self.log.tip().sequenced) {
                Offered::Taken if self.sequencing.blocked_on == Some(id) => self.sequencing.blocked_on = None,
                Offered::Taken | Offered::Known => {}
                Offered::TooFarAhead => self.counters.over_bound += 1,
                Offered::Superseded => self.counters.stale += 1,
            }
        }
    }

    pub(super) fn on_sequence(&mut self, from: MemberId, envelope: &Envelope, sequence: Arc<Sequence>) {
        let (epoch, slot) = (sequence.epoch, sequence.slot);
        let has_promised = epoch < self.promised && self.config.enforces(Rule::NothingStoredAfterPromise);
        if epoch < self.accepted || has_promised || (epoch == self.accepted && slot <= self.log.last()) {
            self.counters.stale += 1;
            return;
        }
        let bounds = &self.config.bounds;
        if sequence.requests.len() > bounds.max_slot_requests {
            self.counters.malformed += 1;
            return;
        }
        if slot.0 > self.log.last().0.saturating_add(bounds.max_future_slots) {
            self.counters.over_bound += 1;
            return;
        }
        if epoch > self.sequencing.future_epoch {
            self.sequencing.wait_for(epoch);
        }
        // Buffered request ids have the same memory bound as uncommitted entries.
        if self.sequencing.future_requests * size_of::<RequestId>() >= bounds.max_uncommitted_bytes {
            self.counters.over_bound += 1;
            return;
        }
        if epoch == self.sequencing.future_epoch && !self.sequencing.future.contains_key(&slot) {
            let by = RosterEntry { member: from, incarnation: envelope.incarnation };
            self.sequencing.future_requests += sequence.requests.len();
            self.sequencing.future.insert(slot, Assigned { by, sequence });
        }
    }

    /// Appends and assigns as many slots as possible.
    pub(super) fn advance(&mut self) {
        let may_store = !self.is_changing_epoch() || !self.config.enforces(Rule::NothingStoredAfterPromise);
        while may_store && (self.follow_owner() || self.assign()) {}
        let waits = self.has_live_requests() && !self.is_changing_epoch() && !self.has_too_much_uncommitted();
        match self.sequencing.turn_since {
            None if waits => self.sequencing.turn_since = Some(self.now.monotonic),
            Some(_) if !waits => self.sequencing.turn_since = None,
            _ => {}
        }
    }

    /// Whether a live voter has ready requests. Those of a dead or retired sender may never have reached the
    /// owner, which does not ask for them.
    fn has_live_requests(&self) -> bool {
        let waits = |member| {
            self.pending.ready_of(member) > 0 && self.voters().has(member) && !self.is_silent(member)
        };
        self.pending.ready() > 0 && self.member_ids().any(waits)
    }

    /// Appends the next slot if its sequence and all its requests have arrived.
    fn follow_owner(&mut self) -> bool {
        let next = self.log.last().next();
        if self.sequencing.future_epoch != self.accepted || self.sequencing.blocked_on.is_some() {
            return false;
        }
        let Some(assigned) = self.sequencing.future.get(&next) else { return false };
        if assigned.by != self.owner(next) && self.config.enforces(Rule::OnlyTheOwnerAssigns) {
            self.drop_malformed(next);
            return true;
        }
        let sequence = Arc::clone(&assigned.sequence);
        self.sample_turn(next);
        let bodies: Result<Vec<_>, RequestId> =
            sequence.requests.iter().map(|id| self.pending.get(*id).cloned().ok_or(*id)).collect();
        match bodies {
            Ok(bodies) => {
                if self.append(Entry { sequence: Sequence::clone(&sequence), bodies }).is_err() {
                    self.drop_malformed(next);
                }
                true
            }
            Err(missing) => {
                self.sequencing.blocked_on = Some(missing);
                false
            }
        }
    }

    fn drop_malformed(&mut self, slot: Slot) {
        self.sequencing.forget(slot);
        self.counters.malformed += 1;
    }

    /// Appends the next entry of the accepted epoch's history.
    pub(super) fn append(&mut self, entry: Entry) -> Result<(), DoesNotFollow> {
        debug_assert!(
            !self.is_changing_epoch() || !self.config.enforces(Rule::NothingStoredAfterPromise),
            "nothing is stored once a higher epoch is promised"
        );
        if entry.sequence.epoch > self.accepted {
            return Err(DoesNotFollow);
        }
        self.log.append(entry.clone())?;
        self.sample_turn(entry.sequence.slot);
        if let Some(change) = entry.sequence.change {
            self.on_membership_change(change);
        }
        for id in &entry.sequence.requests {
            self.pending.sequenced(*id);
        }
        self.sequencing.forget(entry.sequence.slot);
        self.sequencing.blocked_on = None;
        self.sequencing.turn_since = None;
        self.count_undelivered(&entry);
        self.queue_entry(entry);
        Ok(())
    }

    /// Assigns the next slot if this member owns it and has requests or a membership change.
    fn assign(&mut self) -> bool {
        let slot = self.log.last().next();
        let me = RosterEntry { member: self.me, incarnation: self.incarnation };
        let owner = self.owner(slot);
        let is_owner = owner == me
            || (owner.member == self.me && !self.config.enforces(Rule::TurnsOfIncarnations))
            || !self.config.enforces(Rule::OnlyTheOwnerAssigns);
        // The roster is not enough: a replacement disk may reuse the incarnation number of a listed voter.
        if !is_owner || !self.is_full_member() || self.has_too_much_uncommitted() || !self.is_clock_checked()
        {
            return false;
        }
        let (change, bodies) = match self.take_resize() {
            Some((change, bodies)) => (Some(change), bodies),
            None => match self.list_change_due() {
                None if self.pending.ready() == 0 => return false,
                change => (change, self.choose(slot)),
            },
        };
        let relayed: Vec<_> = bodies.iter().filter(|body| self.is_relayed(body)).cloned().collect();
        let requests = bodies.iter().map(|body| body.id).collect();
        let not_before =
            if self.config.enforces(Rule::TimeNeverGoesBack) { self.log.tip().time_ms } else { 0 };
        let time_ms = self.log_time_ms().max(not_before);
        let sequence = Sequence { epoch: self.accepted, slot, requests, time_ms, change };
        let multicast = Arc::new(sequence.clone());
        if self.append(Entry { sequence, bodies }).is_err() {
            debug_assert!(false, "an owner assigned an invalid entry");
            return false;
        }
        self.counters.assigned += 1;
        let mut requests = self.proposals.take_unsent();
        requests.extend(relayed);
        self.send_all(Body::Sequence { sequence: multicast, requests });
        true
    }

    /// Owners relay the requests of members outside the roster, whose slow links must not delay the slot.
    fn is_relayed(&self, request: &Request) -> bool {
        let sender = request.id.sender;
        sender != self.me && self.roster.iter().all(|entry| entry.member != sender)
    }

    /// Fills a slot with ready requests. The first sender rotates, for fairness.
    fn choose(&self, slot: Slot) -> Vec<Arc<Request>> {
        let bounds = &self.config.bounds;
        let turn = usize::try_from(slot.0 % self.contacts.len() as u64).unwrap_or(0);
        let first = self.member_ids().nth(turn).map_or(0, |member| member.0);
        let senders = (first..self.config.members).chain(0..first).map(MemberId);
        let mut chosen = Vec::with_capacity(self.pending.ready().min(bounds.max_slot_requests));
        let mut bytes = 0;
        for request in senders.flat_map(|sender| self.pending.ready_requests(sender)) {
            if chosen.len() >= bounds.max_slot_requests || bytes >= bounds.max_slot_bytes {
                break;
            }
            bytes += request_bytes(request);
            chosen.push(Arc::clone(request));
        }
        chosen
    }
}
