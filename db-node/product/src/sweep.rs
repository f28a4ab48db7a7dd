//! Garbage collection of expired holds, released reservations, deduplication entries and removed items.
//!
//! Nodes propose a sweep when one is due. Each does bounded work, so that it does not stall later commands,
//! and leaves the rest to the next.

use agora_machine::Timestamp;
use agora_proto::limits::ANSWER_KEPT;
use agora_proto::v1::product::{Command, Sweep, command};
use bytes::Bytes;
use prost::Message;

use crate::bounds::SWEEP_MOST;
use crate::state::ProductDb;

pub const ANSWER_KEPT_MS: u64 = ANSWER_KEPT.as_millis() as u64;

impl ProductDb {
    pub(crate) fn sweep(&mut self, now: Timestamp) {
        self.sweep_reservations(now, SWEEP_MOST);
        self.sweep_removed(SWEEP_MOST);
        self.answers.forget_older(now, ANSWER_KEPT_MS, SWEEP_MOST);
        self.system.sweep(now, SWEEP_MOST);
    }

    /// A sweep command, if it would have work at `now`.
    pub(crate) fn sweep_if_due(&self, now: Timestamp) -> Option<Bytes> {
        let reservation_due = self.reservations.first_due().is_some_and(|(due_ms, _)| due_ms <= now.0);
        let due = reservation_due
            || !self.removed.is_empty()
            || self.answers.any_older(now, ANSWER_KEPT_MS)
            || self.system.is_sweep_due(now);
        let sweep = Command::from(command::Body::Sweep(Sweep {}));
        due.then(|| sweep.encode_to_vec().into())
    }
}
