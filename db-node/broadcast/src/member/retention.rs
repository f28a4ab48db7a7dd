//! Log retention for snapshot recipients.
//!
//! Under load, logs are purged faster than a large snapshot is transferred, so the recipient would need
//! another at once. The donor therefore retains the log after the snapshot, within bounds.

use std::time::Duration;

use super::Member;
use crate::ids::{MemberId, Slot};

#[derive(Clone, Debug, Hash)]
pub(super) struct Retention {
    peers: Vec<Option<Hold>>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Hold {
    /// Entries after this slot are retained.
    after: Slot,
    until: Duration,
}

impl Retention {
    pub(super) fn new(members: u16) -> Self {
        Retention { peers: vec![None; usize::from(members)] }
    }
}

impl Member {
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
        let until = self.now.monotonic + self.config.timing.hold_log;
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
            self.retention = Retention::new(self.config.members);
            return None;
        }
        let acknowledged: Vec<Slot> =
            (0..self.config.members).map(|peer| self.acknowledged_by(MemberId(peer))).collect();
        for (hold, acknowledged) in self.retention.peers.iter_mut().zip(acknowledged) {
            if let Some(known) = hold
                && acknowledged > known.after
            {
                *known = Hold { after: acknowledged, until: now + self.config.timing.hold_log };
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
