//! Reports a member's status.

use std::sync::Arc;

use super::Member;
use crate::entry::Entry;
use crate::ids::{Epoch, MemberId, RosterEntry, Slot};
use crate::message::{Health, Reason};
use crate::status::{CatchUp, LeftOut, Means, Outside, Standing, Status};

impl Member {
    /// This member's current view of itself and its group.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            me: self.me,
            incarnation: self.incarnation,
            disk: self.disk_id,
            members: Arc::clone(self.voters()),
            learners: self.peer_ids().filter(|peer| self.has_unlisted_disk(*peer)).collect(),
            standing: self.standing(),
            epoch: self.accepted,
            promised: self.promised,
            roster: self.roster.clone(),
            next_owner: self.owner(self.log.last().next()).member,
            base: self.log.base().slot,
            last: self.log.last(),
            stored: self.stored_slot(),
            committed: self.acks.committed,
            delivered: self.acks.delivered,
            unsequenced: self.pending.span(self.me),
            silent: self.peer_ids().filter(|peer| self.is_silent(*peer)).collect(),
            wants_change: self.change.pending_reason(),
            why: self.why,
            outside: self.outside(),
            counters: self.counters,
        }
    }

    /// Up to `count` entries of the log from this slot on, or else its last ones. Each comes with whether it is known to be
    /// the committed entry of its slot.
    pub fn log_entries(&self, from: Option<Slot>, count: u64) -> impl Iterator<Item = (&Entry, bool)> {
        let from = from.unwrap_or(Slot(self.log.last().next().0.saturating_sub(count)));
        let from = from.max(self.log.base().slot.next()).0;
        let entries = (from..from.saturating_add(count)).map_while(|slot| self.log.get(Slot(slot)));
        entries.map(|entry| (entry, entry.sequence.slot <= self.acks.settled))
    }

    /// The accepted epoch. Unlike [`Member::status`], cheap enough to call after every step.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.accepted
    }

    /// The last epoch that this member prepared since startup, and why. It may never have begun.
    #[must_use]
    pub fn prepared(&self) -> Option<(Epoch, Reason)> {
        self.prepared
    }

    /// Why a member is not in the accepted epoch's roster. Only the coordinator knows every cause.
    #[must_use]
    pub fn left_out(&self, member: MemberId) -> Option<LeftOut> {
        if self.roster.iter().any(|entry| entry.member == member) {
            return None;
        }
        match &self.left_out {
            Some((epoch, all)) if *epoch == self.accepted => {
                all.iter().find(|(other, _)| *other == member).map(|(_, why)| *why)
            }
            _ => (self.why?.blamed() == Some(member)).then_some(LeftOut::Blamed),
        }
    }

    /// The first slot of the accepted epoch, unless it is purged.
    #[must_use]
    pub fn first_slot_of_epoch(&self) -> Option<Slot> {
        let base = self.log.base();
        (base.epoch < self.accepted || base.slot == Slot(0)).then(|| self.log.floor_of(self.accepted).next())
    }

    fn outside(&self) -> Option<Outside> {
        let me = RosterEntry { member: self.me, incarnation: self.incarnation };
        let health = self.health();
        if self.is_empty() {
            Some(Outside::Empty)
        } else if self.is_cut_off() {
            Some(Outside::CutOff)
        } else if !self.is_full_member() {
            Some(Outside::Learns { at: self.log.last(), upto: self.highest_known() })
        } else if let Some(catch_up) = self.catches_up_for_epoch().or_else(|| self.catches_up_in_epoch()) {
            Some(Outside::CatchesUp(catch_up))
        } else if self.is_changing_epoch() {
            Some(Outside::ChangesEpoch)
        } else if self.roster.contains(&me) {
            None
        } else if health != Health::Healthy {
            Some(Outside::Unhealthy(health))
        } else {
            Some(Outside::Waits)
        }
    }

    fn catches_up_in_epoch(&self) -> Option<CatchUp> {
        let (at, upto) = (self.log.last(), self.highest_known());
        self.lags(at, upto).then_some(CatchUp { at, upto, by: Means::Log })
    }

    /// Whether this member hears no quorum.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        !self.hears_majority()
    }

    fn standing(&self) -> Standing {
        if self.is_empty() {
            Standing::Empty
        } else if self.is_cut_off() {
            Standing::CutOff
        } else if self.is_changing_epoch() {
            Standing::ChangingEpoch
        } else if !self.is_full_member() {
            Standing::Learning
        } else if self.lags(self.log.last(), self.highest_known()) {
            Standing::CatchingUp
        } else {
            Standing::Serving
        }
    }
}
