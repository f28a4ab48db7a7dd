//! Local invariants, asserted after every step.
//!
//! The cheap ones are checked in production too: the member panics before the step's outputs leave, and the
//! group continues without it. The simulator and the model checker cover global invariants such as agreement.

use super::Member;

impl Member {
    pub(super) fn check_invariants(&self) {
        let (base, last) = (self.log.base().slot, self.log.last());
        assert!(self.promised >= self.accepted, "the accepted epoch exceeds the promised epoch");
        assert!(self.log.tip().epoch <= self.accepted, "the log goes beyond the accepted epoch");
        assert_eq!(
            self.roster.is_empty(),
            self.is_empty(),
            "a member has a roster exactly if it has a group"
        );
        assert_eq!(
            self.voters().is_none(),
            self.is_empty(),
            "a member has a voter list exactly if it has a group"
        );
        assert!(self.is_empty() || self.voters().size() > 0, "a group has no members");
        assert!(base <= self.acks.settled, "an uncommitted slot was purged");
        assert!(self.acks.settled <= last, "a committed slot was truncated");
        assert!(self.stored_slot() <= last, "an acknowledged slot is not in the log");
        assert!(self.acks.delivered <= self.acks.committed, "an uncommitted slot was delivered");
        assert!(self.disk.is_flushed(), "the step left entries unflushed");
        self.pending.check(&self.log.tip().sequenced);
        debug_assert_eq!(self.log.history().last(), last, "the shape of the log is not that of its entries");
        debug_assert_eq!(self.log.history().last_epoch(), self.log.tip().epoch);
        debug_assert_eq!(self.log.history().base(), (self.log.base().epoch, base));
    }
}
