//! Tracks disk writes in flight, and defers acknowledgements and promises until they are durable.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::Member;
use crate::config::Timing;
use crate::durable::Write;
use crate::entry::{Entry, entry_bytes};
use crate::ids::{DiskId, Epoch, Incarnation, Slot, bit};
use crate::port::{Output, PersistId};
use crate::rules::Rule;

/// An append of this size skips the group-commit delay: it indicates load, so many writers would wait.
const EAGER_WRITE_BYTES: usize = 4 << 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    last: PersistId,
    in_flight: VecDeque<InFlight>,
    /// Entries appended during this step.
    unwritten: Vec<Entry>,
    /// Bitmask of the senders of their requests.
    unwritten_senders: u64,
    slow_until: Duration,
    /// The latency of the last write.
    pub(super) latency: Duration,
    /// The group-commit delay is disabled until this time.
    eager_until: Duration,
}

#[derive(Clone, Debug)]
struct InFlight {
    id: PersistId,
    since: Duration,
    patience: Duration,
    then: OnDurable,
}

/// The action to take when a write is durable.
#[derive(Clone, Debug, Hash)]
pub(super) enum OnDurable {
    /// Acknowledge `slot`, immediately to the members in the `senders` bitmask.
    Stored {
        epoch: Epoch,
        slot: Slot,
        senders: u64,
    },
    /// Send the promise.
    Promised(Epoch),
    /// Acknowledge the epoch, whose log ends at `slot`.
    Accepted {
        epoch: Epoch,
        slot: Slot,
    },
    /// Send `Empty` to this bootstrap initiator.
    Bound(DiskId),
    /// Switch to this incarnation, as a new voter.
    Raised(Incarnation),
    Nothing,
}

impl Hash for Disk {
    /// Omits the ids, which are consecutive and only give the order.
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Disk { last: _, in_flight, unwritten, unwritten_senders, slow_until, latency, eager_until } =
            self;
        state.write_usize(in_flight.len());
        in_flight
            .iter()
            .for_each(|InFlight { id: _, since, patience, then }| (since, patience, then).hash(state));
        (unwritten, unwritten_senders, slow_until, latency, eager_until).hash(state);
    }
}

impl Disk {
    /// Whether a write is overdue, or recently was.
    pub(super) fn is_slow(&self, now: Duration, timing: &Timing) -> bool {
        now < self.slow_until
            || self.in_flight.front().is_some_and(|oldest| now > oldest.since + timing.slow_disk)
    }

    /// Whether every appended entry has been handed to the driver.
    pub(super) fn is_flushed(&self) -> bool {
        self.unwritten.is_empty()
    }

    fn record_latency(&mut self, since: Duration, now: Duration, timing: &Timing) {
        self.latency = now.saturating_sub(since);
        if now > since + timing.slow_disk {
            self.slow_until = now + 4 * timing.slow_disk;
        }
    }
}

impl Member {
    pub(super) fn persist(&mut self, writes: Vec<Write>, then: OnDurable) {
        self.persist_within(Duration::ZERO, writes, then);
    }

    fn persist_within(&mut self, patience: Duration, writes: Vec<Write>, then: OnDurable) {
        debug_assert!(
            self.disk.unwritten.is_empty(),
            "entries are written before anything that follows them"
        );
        self.disk.last.0 += 1;
        let id = self.disk.last;
        self.disk.in_flight.push_back(InFlight { id, since: self.now.monotonic, patience, then });
        self.out.push(Output::Persist { id, writes, patience });
    }

    /// Queues an entry for the batched write at the end of the step.
    pub(super) fn queue_entry(&mut self, entry: Entry) {
        for id in &entry.sequence.requests {
            self.disk.unwritten_senders |= 1 << id.sender.0;
        }
        self.disk.unwritten.push(entry);
    }

    pub(super) fn flush_entries(&mut self) {
        if self.disk.unwritten.is_empty() {
            return;
        }
        debug_assert!(
            !self.is_changing_epoch() || !self.config.enforces(Rule::NothingStoredAfterPromise),
            "nothing is stored once a higher epoch is promised"
        );
        let entries = std::mem::take(&mut self.disk.unwritten);
        let senders = std::mem::take(&mut self.disk.unwritten_senders);
        let then = OnDurable::Stored { epoch: self.accepted, slot: self.log.last(), senders };
        if !self.config.enforces(Rule::DurableBeforeAcknowledged) {
            self.stored(self.accepted, self.log.last(), senders);
        }
        let is_needed = senders & bit(self.me) != 0
            || self.is_read_from()
            || self.now.monotonic < self.disk.eager_until
            || entries.iter().map(entry_bytes).sum::<usize>() >= EAGER_WRITE_BYTES
            || entries.iter().any(|entry| self.is_in_eager_quorum(entry.sequence.slot));
        let patience = if is_needed { Duration::ZERO } else { self.config.timing.write_delay };
        self.persist_within(patience, vec![Write::Append(entries)], then);
    }

    /// Whether this member is in the quorum that writes `slot` without delay: its owner, which has it first,
    /// and the following owners. The senders of its requests also write immediately.
    fn is_in_eager_quorum(&self, slot: Slot) -> bool {
        let majority = self.majority();
        self.roster.len() < majority
            || (0..majority as u64).any(|turn| self.owner(Slot(slot.0 + turn)).member == self.me)
    }

    /// Suspends the group-commit delay if a delayed write finished before the others committed its slot.
    fn adapt_write_delay(&mut self, since: Duration, patience: Duration, slot: Slot) {
        let now = self.now.monotonic;
        if !patience.is_zero() && now >= since + patience && !self.is_committed(slot) {
            self.disk.eager_until = now + 20 * self.config.timing.write_delay;
        }
    }

    pub(super) fn persisted(&mut self, upto: PersistId) {
        while self.disk.in_flight.front().is_some_and(|oldest| oldest.id <= upto)
            && let Some(done) = self.disk.in_flight.pop_front()
        {
            self.disk.record_latency(done.since + done.patience, self.now.monotonic, &self.config.timing);
            match done.then {
                OnDurable::Stored { epoch, slot, senders } => {
                    self.adapt_write_delay(done.since, done.patience, slot);
                    self.stored(epoch, slot, senders);
                }
                OnDurable::Promised(epoch) => self.promise_is_durable(epoch),
                OnDurable::Accepted { epoch, slot } => self.accept_is_durable(epoch, slot),
                OnDurable::Bound(initiator) => self.binding_is_durable(initiator),
                OnDurable::Raised(incarnation) => self.incarnation_is_durable(incarnation),
                OnDurable::Nothing => {}
            }
        }
    }
}
