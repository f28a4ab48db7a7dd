//! Acknowledgement, commit, delivery and log purging.
//!
//! A slot is committed once a quorum has acknowledged it in the current epoch. Quorums use the voter list in
//! force at that slot, regardless of the roster. A slot is delivered only once it is also durable locally, so
//! only a snapshot can put the state ahead of the log.

use std::time::Duration;

use super::Member;
use super::disk::OnDurable;
use crate::config::Config;
use crate::durable::Write;
use crate::entry::{Entry, entry_bytes};
use crate::ids::{Epoch, Slot, bit};
use crate::message::Body;
use crate::port::{Delivery, Output};
use crate::rules::{ResizeRule, Rule};
use crate::voters::{MemberList, MemberState};

/// Limits on one purge, which bound a step's latency. Dropping excess slots may exceed the byte limit.
const PURGE_BYTES: usize = 16 << 20;
const PURGE_SLOTS: u64 = 20_000;

#[derive(Clone, Debug, Hash)]
pub(super) struct Acks {
    /// The last durable slot in the accepted epoch; 0 until the acceptance itself is durable.
    stored: Slot,
    /// The end of the log when the current epoch was accepted.
    pub(super) epoch_floor: Slot,
    /// The last slot known to be committed. Only a snapshot moves it beyond the log.
    pub(super) committed: Slot,
    /// The last slot at which the local log is known to hold the committed entry. It can trail `committed`
    /// and `delivered`, because a log that a snapshot has overtaken may have diverged.
    pub(super) settled: Slot,
    pub(super) delivered: Slot,
    state_durable: Slot,
    undelivered_bytes: usize,
    /// Bitmask of the peers to acknowledge at the end of this step.
    immediate: u64,
    /// The deadline of the delayed acknowledgement to the other peers.
    due: Option<Duration>,
}

impl Acks {
    /// The log must match the applied state up to `settled`.
    pub(super) fn new(settled: Slot, last: Slot, applied: Slot, epoch_floor: Slot) -> Self {
        Acks {
            stored: last,
            epoch_floor,
            committed: applied,
            settled,
            delivered: applied,
            state_durable: Slot(0),
            undelivered_bytes: 0,
            immediate: 0,
            due: None,
        }
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.due
    }
}

impl Member {
    /// The slot to acknowledge in the accepted epoch; 0 once a higher epoch is promised.
    pub(super) fn acknowledged(&self) -> Slot {
        let has_promised = self.is_changing_epoch() && self.config.enforces(Rule::NothingStoredAfterPromise);
        if has_promised { Slot(0) } else { self.acks.stored }
    }

    pub(super) fn is_committed(&self, slot: Slot) -> bool {
        slot <= self.acks.committed
    }

    pub(super) fn stored_slot(&self) -> Slot {
        self.acks.stored
    }

    /// The slot to report in a read round. It covers this member's acknowledgements and, through the epoch's
    /// initial log, every slot committed in earlier epochs.
    pub(super) fn read_floor(&self) -> Slot {
        if !self.config.enforces(Rule::ReadFloorAtEpochStart) {
            return self.acks.stored;
        }
        self.acks.stored.max(self.acks.epoch_floor)
    }

    pub(super) fn count_undelivered(&mut self, entry: &Entry) {
        if entry.sequence.slot > self.acks.delivered {
            self.acks.undelivered_bytes += entry_bytes(entry);
        }
    }

    pub(super) fn has_too_much_uncommitted(&self) -> bool {
        let bounds = &self.config.bounds;
        self.log.last().0.saturating_sub(self.acks.committed.0) >= bounds.max_uncommitted_slots
            || self.acks.undelivered_bytes >= bounds.max_uncommitted_bytes
    }

    /// Records that the log is durable up to `slot`.
    pub(super) fn stored(&mut self, epoch: Epoch, slot: Slot, senders: u64) {
        if epoch != self.accepted {
            return;
        }
        for peer in self.peer_ids() {
            if self.peers.get(peer).awaits > self.acks.stored {
                self.acks.immediate |= bit(peer);
            }
        }
        // Senders only wait for acknowledgements of uncommitted slots.
        if !self.is_committed(slot) {
            self.acks.immediate |= senders;
        }
        self.acks.stored = self.acks.stored.max(slot);
    }

    /// Records that the acceptance of `epoch` and its initial log are durable.
    pub(super) fn accept_is_durable(&mut self, epoch: Epoch, slot: Slot) {
        self.bootstrap.is_in_group = true;
        if epoch != self.accepted {
            return;
        }
        self.acks.stored = self.acks.stored.max(slot);
        self.acks.immediate = u64::MAX;
        self.epoch_is_durable(epoch);
    }

    /// Resets acknowledgements for a new epoch. None is sent until the acceptance is durable.
    pub(super) fn begin_acks(&mut self, floor: Slot) {
        self.acks.stored =
            if self.config.enforces(Rule::DurableBeforeClaimed) { Slot(0) } else { self.log.last() };
        self.acks.epoch_floor = floor;
        // Acknowledgements from earlier epochs do not count in this one.
        self.peers.iter_mut().for_each(|peer| peer.last_ack_sent = Slot(0));
        self.acks.undelivered_bytes = self.log.bytes_after(self.acks.delivered);
    }

    /// Acknowledges to waiting peers now, and to the rest after `ack_delay` unless it is piggybacked first.
    pub(super) fn send_acks(&mut self) {
        let acknowledged = self.acknowledged();
        let is_due = self.acks.due.is_some_and(|due| self.now.monotonic >= due);
        let immediate = std::mem::take(&mut self.acks.immediate);
        if self.peer_ids().all(|peer| self.peers.get(peer).last_ack_sent >= acknowledged) {
            self.acks.due = None;
            return;
        }
        let unacked = self.peer_ids().filter(|peer| self.peers.get(*peer).last_ack_sent < acknowledged);
        let (now, later): (Vec<_>, Vec<_>) = unacked.partition(|peer| is_due || immediate & bit(*peer) != 0);
        if now.len() == self.contacts.len() - 1 {
            self.send_all(Body::Ack);
        } else {
            now.iter().for_each(|peer| self.send(*peer, Body::Ack));
        }
        if later.is_empty() {
            self.acks.due = None;
        } else if self.acks.due.is_none() {
            self.acks.due = Some(self.now.monotonic + self.config.timing.ack_delay);
        }
    }

    /// The highest slot that a quorum of `list` has acknowledged in the accepted epoch.
    pub(super) fn quorum_acknowledged(&self, list: &MemberList) -> Slot {
        let mut acknowledged = [Slot(0); Config::MOST_MEMBERS as usize];
        let members = list.size().max(self.initial_members.len());
        for (slot, member) in acknowledged.iter_mut().zip(list.ids_in(MemberState::Active)) {
            let peer = self.peers.get(member);
            *slot = match member {
                _ if !self.is_voter_in(list, member) => Slot(0),
                me if me == self.me => self.acks.stored,
                _ if peer.epoch == self.accepted => peer.acknowledged,
                _ if !self.config.enforces(Rule::AcknowledgedInThisEpoch) => peer.acknowledged,
                _ => Slot(0),
            };
        }
        let acknowledged = &mut acknowledged[..members];
        acknowledged.sort_unstable();
        let majority = self.majority_of(list, ResizeRule::CommitByListInForce)
            - usize::from(!self.config.enforces(Rule::CommitByMajority));
        acknowledged[(members - majority).min(members - 1)]
    }

    /// Commits up to the highest slot acknowledged by a quorum of the voter list in force at that slot. Stops
    /// at the end of the local log, because a missing slot may change the list.
    pub(super) fn commit(&mut self) {
        let mut upto = self.log.last();
        for (first, list) in self.log.lists() {
            let by_quorum = self.quorum_acknowledged(list).min(upto);
            if by_quorum >= first {
                upto = by_quorum;
                break;
            }
            upto = Slot(first.0.saturating_sub(1));
        }
        self.settle_upto(upto);
    }

    /// Adopts a peer's commit point, which is safe because logs of one epoch are prefixes of one history.
    /// Otherwise a member that hears no quorum would stop delivering, purging and eventually assigning.
    pub(super) fn on_peer_commit(&mut self, epoch: Epoch, slot: Slot) {
        if epoch == self.accepted {
            self.settle_upto(slot.min(self.log.last()));
        }
    }

    fn settle_upto(&mut self, slot: Slot) {
        if slot > self.acks.settled {
            self.acks.settled = slot;
            self.acks.committed = self.acks.committed.max(slot);
        }
    }

    pub(super) fn deliver(&mut self) {
        let upto = self.acks.committed.min(self.acks.stored);
        while self.acks.delivered < upto {
            let slot = self.acks.delivered.next();
            let Some(entry) = self.log.get(slot) else { break };
            let bytes = entry_bytes(entry);
            let delivery = Delivery {
                slot,
                epoch: entry.sequence.epoch,
                time_ms: entry.sequence.time_ms,
                requests: entry.bodies.clone(),
                change: entry.sequence.change,
            };
            for id in &entry.sequence.requests {
                if id.sender == self.me && id.incarnation == self.incarnation {
                    self.proposals.delivered(id.local_seq);
                }
            }
            self.acks.undelivered_bytes = self.acks.undelivered_bytes.saturating_sub(bytes);
            self.acks.delivered = slot;
            self.out.push(Output::Deliver(delivery));
        }
        self.answer_ready_reads();
    }

    /// Marks the slots covered by a snapshot as committed and delivered.
    pub(super) fn skip_delivery_to(&mut self, slot: Slot) {
        self.acks.committed = self.acks.committed.max(slot);
        self.acks.delivered = self.acks.delivered.max(slot);
        self.acks.undelivered_bytes = self.log.bytes_after(self.acks.delivered);
    }

    pub(super) fn state_durable(&mut self, slot: Slot) {
        self.acks.state_durable = self.acks.state_durable.max(slot.min(self.acks.delivered));
        self.purge();
    }

    /// Purges a bounded batch of the entries that are in excess, or that the driver wants gone.
    pub(super) fn purge(&mut self) {
        let covered = self.acks.state_durable.min(self.acks.settled);
        let upto = self.excess(covered).unwrap_or_default().max(self.retention.unwanted.min(covered));
        let upto = upto.min(Slot(self.log.base().slot.0 + PURGE_SLOTS));
        if upto > self.log.base().slot {
            self.flush_entries();
            let base = self.log.purge_upto(upto);
            self.persist(vec![Write::Purge(base)], OnDurable::Nothing);
        }
    }

    /// The slot to purge up to, once the log exceeds its target size by an eighth. Entries retained for peers stay.
    fn excess(&mut self, covered: Slot) -> Option<Slot> {
        let bounds = &self.config.bounds;
        let (keep_bytes, keep_slots) = (bounds.keep_log_bytes, bounds.keep_log_slots);
        if self.log.bytes() <= keep_bytes + keep_bytes / 8 && self.log.len() <= keep_slots + keep_slots / 8 {
            return None;
        }
        let covered = self.retained_after().into_iter().chain(self.kept_after()).fold(covered, Slot::min);
        let keep_bytes = keep_bytes.max(self.log.bytes().saturating_sub(PURGE_BYTES));
        let keep_slots = keep_slots.max(self.log.len().saturating_sub(PURGE_SLOTS));
        (covered > self.log.base().slot)
            .then(|| self.log.slot_to_keep_after(keep_bytes, keep_slots).min(covered))
    }
}
