//! Log retention for snapshot recipients, and as the driver asks.
//!
//! Under load, logs are purged faster than a large snapshot is transferred, so the recipient would need
//! another at once. The donor therefore retains the log after the snapshot, within bounds.

use std::time::Duration;

use super::Member;
use crate::ids::{MemberId, Slot};

#[derive(Clone, Debug, Hash)]
pub(super) struct Retention {
    peers: Vec<Option<Hold>>,
    /// See [`Member::keep_log_after`].
    kept: Option<(Slot, usize)>,
    /// See [`Member::purge_log_upto`].
    pub(super) unwanted: Slot,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Hold {
    /// Entries after this slot are retained.
    after: Slot,
    until: Duration,
}

impl Retention {
    pub(super) fn new(members: u16) -> Self {
        Retention { peers: vec![None; usize::from(members)], kept: None, unwanted: Slot(0) }
    }
}

impl Member {
    /// Keeps the entries after `slot` for a lagging or absent peer, as long as the log has at most `max_bytes`.
    pub fn keep_log_after(&mut self, slot: Option<Slot>, max_bytes: usize) {
        self.retention.kept = slot.map(|slot| (slot, max_bytes));
    }

    /// Purges up to `slot` once the durable state covers it, however short the log is and whoever needs it.
    pub fn purge_log_upto(&mut self, slot: Slot) {
        self.retention.unwanted = slot;
    }

    /// The last slot that was purged.
    #[must_use]
    pub fn purged(&self) -> Slot {
        self.log.base().slot
    }

    /// The slot after which the driver wants the log kept, if that is within bounds.
    pub(super) fn kept_after(&self) -> Option<Slot> {
        let ((slot, max_bytes), bounds) = (self.retention.kept?, &self.config.bounds);
        // All members keep this log at once, so it gets less memory than that of a snapshot's donor.
        let fits = self.log.bytes() <= max_bytes.min(bounds.hold_log_bytes / 4)
            && self.log.len() <= bounds.hold_log_slots / 4;
        fits.then_some(slot)
    }

    /// Starts or renews retention for a peer that receives a snapshot at `slot`.
    pub(super) fn retain_log_for(&mut self, to: MemberId, slot: Slot) {
        if to == self.me || to.0 >= self.config.members {
            self.counters.malformed += 1;
            return;
        }
        // The following entries are already purged.
        if slot < self.log.base().slot {
            return;
        }
        let until = self.now.monotonic + self.config.timing.log_retention;
        self.retention.peers[usize::from(to.0)] = Some(Hold { after: slot, until });
    }

    /// The slot after which the log must be retained. A peer's progress renews its hold until it has caught
    /// up. Exceeding the bounds drops all holds.
    pub(super) fn retained_after(&mut self) -> Option<Slot> {
        if self.retention.peers.iter().all(Option::is_none) {
            return None;
        }
        let (now, bounds) = (self.now.monotonic, &self.config.bounds);
        if self.log.bytes() > bounds.hold_log_bytes || self.log.len() > bounds.hold_log_slots {
            self.retention.peers.fill(None);
            return None;
        }
        let acknowledged: Vec<Slot> =
            (0..self.config.members).map(|peer| self.acknowledged_by(MemberId(peer))).collect();
        for (hold, acknowledged) in self.retention.peers.iter_mut().zip(acknowledged) {
            if let Some(known) = hold
                && acknowledged > known.after
            {
                *known = Hold { after: acknowledged, until: now + self.config.timing.log_retention };
                // Within half of the regular log size, the peer survives a brief stall without a hold.
                let is_near = self.log.last().0 - acknowledged.0.min(self.log.last().0)
                    <= bounds.keep_log_slots / 2
                    && self.log.fits_after(acknowledged, bounds.keep_log_bytes / 2);
                if is_near {
                    *hold = None;
                }
            }
            hold.take_if(|hold| now >= hold.until);
        }
        self.retention.peers.iter().flatten().map(|hold| hold.after).min()
    }
}
