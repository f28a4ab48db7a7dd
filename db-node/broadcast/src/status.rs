//! Status types, for drivers and operators.

use std::sync::Arc;

use crate::ids::{DiskId, Epoch, Incarnation, MemberId, RosterEntry, Slot};
use crate::member::Member;
use crate::members::MemberList;
use crate::message::{Health, Reason};

/// A member's current view of itself and its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The member.
    pub me: MemberId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Its disk.
    pub disk: DiskId,
    /// The voter list.
    pub members: Arc<MemberList>,
    /// The peers whose current disk is not a voter.
    pub learners: Vec<MemberId>,
    /// Whether it serves.
    pub standing: Standing,
    /// The accepted epoch.
    pub epoch: Epoch,
    /// The highest promised epoch.
    pub promised: Epoch,
    /// The accepted epoch's sequencers, in rotation order.
    pub roster: Vec<RosterEntry>,
    /// The owner of the next unassigned slot.
    pub next_owner: MemberId,
    /// The slot before the first log entry.
    pub base: Slot,
    /// The last slot of the log, durable or not.
    pub last: Slot,
    /// The last slot acknowledged in the accepted epoch.
    pub stored: Slot,
    /// The last slot known to be committed.
    pub committed: Slot,
    /// The last slot delivered.
    pub delivered: Slot,
    /// The number of unsequenced local requests.
    pub unsequenced: usize,
    /// The peers that the failure detector suspects.
    pub silent: Vec<MemberId>,
    /// Why this member wants another epoch, if it does.
    pub wants_change: Option<Reason>,
    /// The reason for the accepted epoch; `None` if unknown, as after a restart.
    pub why: Option<Reason>,
    /// Why this member is not sequencing; `None` if it is.
    pub outside: Option<Outside>,
    /// Event counts since startup.
    pub counters: Counters,
}

/// Whether a member serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is an up-to-date voter and hears a quorum.
    Serving,
    /// It hears no quorum.
    CutOff,
    /// It has promised an epoch but not yet accepted it.
    ChangingEpoch,
    /// It is far behind.
    CatchingUp,
    /// It has no group yet.
    Empty,
    /// It is a learner on a new disk.
    Learning,
}

/// Why a member is not sequencing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outside {
    /// It has no group yet.
    Empty,
    /// It is a learner on a new disk.
    Learns {
        /// Its last slot.
        at: Slot,
        /// The highest slot known to exist.
        upto: Slot,
    },
    /// It hears no quorum.
    CutOff,
    /// It lacks slots that others have.
    CatchesUp(CatchUp),
    /// It has promised an epoch but not yet accepted it.
    ChangesEpoch,
    /// Its disk is too slow, or its clock too far from the others'.
    Unhealthy(Health),
    /// It is up to date and awaits admission, which takes longer after repeated exclusions.
    Waits,
}

/// Why a coordinator left a member out of the roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeftOut {
    /// The epoch began in order to remove it.
    Blamed,
    /// It was not heard from.
    Silent,
    /// It seemed alive, but its promise missed the grace period.
    Late,
    /// Its disk is not a voter's yet.
    Learner,
    /// Its disk is slow, or its clock skewed.
    Unhealthy(Health),
    /// It restarted after its promise.
    Restarted,
    /// Its log is too short.
    Lagging,
    /// It was removed recently, and its backoff has not ended.
    BackingOff,
}

/// The progress of a lagging member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatchUp {
    /// Its last slot.
    pub at: Slot,
    /// The slot to reach.
    pub upto: Slot,
    /// The method in use.
    pub by: Means,
}

/// How a member catches up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Means {
    /// From its peers' logs.
    Log,
    /// From a snapshot, because peers have purged the entries.
    Snapshot,
}

/// Event counts since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Messages dropped as invalid.
    pub malformed: u64,
    /// Epochs rejected because their initial log lacked a committed slot. Nonzero means a protocol violation.
    pub impossible: u64,
    /// Messages of a lower epoch or an earlier incarnation, dropped.
    pub stale: u64,
    /// Requests, sequences and NACKs dropped at a bound.
    pub over_bound: u64,
    /// NACKs and `AskEpoch` messages sent.
    pub asked: u64,
    /// Entries and requests retransmitted.
    pub resent: u64,
    /// Slots assigned by this member.
    pub assigned: u64,
    /// Epochs accepted.
    pub epochs_accepted: u64,
    /// Epochs that this member prepared.
    pub epochs_prepared: u64,
}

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
