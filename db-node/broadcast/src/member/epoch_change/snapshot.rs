//! Catch-up by snapshot, when peers have purged the missing entries. The driver transfers and installs the
//! state; this module updates the log.

use crate::durable::Write;
use crate::entry::Base;
use crate::ids::{Epoch, MemberId};
use crate::log::Log;
use crate::member::Member;
use crate::member::disk::OnDurable;
use crate::port::Output;
use crate::rules::Rule;

impl Member {
    /// Requests a snapshot, unless the last snapshot's donor may still have the entries that `from` purged.
    pub(crate) fn on_entries_purged(&mut self, from: MemberId) {
        if self.nacks.donor().is_none_or(|donor| donor == from || self.is_silent(donor)) {
            self.nacks.clear_donor();
            self.need_snapshot(from);
        }
    }

    /// Asks the driver for a snapshot, at most once per `snapshot_retry`.
    pub(crate) fn need_snapshot(&mut self, from: MemberId) {
        let now = self.now.monotonic;
        if self.change.snapshot_due.is_none_or(|due| now >= due) {
            self.change.snapshot_due = Some(now + self.config.timing.snapshot_retry);
            self.out.push(Output::NeedSnapshot { from });
        }
    }

    /// Skips delivery up to `base`, which is committed, and resets the log to it if that is safe.
    ///
    /// The snapshot's slots were committed in the donor's accepted `epoch` or earlier, so they are in the
    /// history of that epoch and all later ones. An earlier epoch's history may differ, so the log must not
    /// adopt and acknowledge them there.
    pub(crate) fn snapshot_installed(&mut self, from: MemberId, epoch: Epoch, base: Base) {
        let is_known = from.0 < self.config.members;
        if !is_known || !base.members.is_valid(self.config.members) {
            self.counters.malformed += 1;
            return;
        }
        self.change.snapshot_due = None;
        self.nacks.set_donor(from);
        self.change.seen(epoch);
        if let Some(local_seq) = base.sequenced.get(&(self.me, self.incarnation)) {
            self.proposals.delivered(*local_seq);
        }
        self.skip_delivery_to(base.slot);
        let is_part = |of| epoch <= of || !self.config.enforces(Rule::SnapshotOfNoLaterEpoch);
        if self.change.transition.is_some() {
            self.continue_from_snapshot(epoch, &base);
        } else if !self.is_changing_epoch() && is_part(self.accepted) && base.slot > self.log.last() {
            self.flush_entries();
            let slot = base.slot;
            self.log = Log::new(self.config.members, self.rules, base.clone());
            self.pending.skip_to(&self.log.tip().sequenced);
            self.acks.settled = slot;
            self.sequencing.enter_epoch(self.accepted, slot);
            self.restart_reads();
            self.persist(
                vec![Write::Purge(base)],
                OnDurable::Stored { epoch: self.accepted, slot, senders: 0 },
            );
        }
    }
}
