//! Status types, for drivers and operators.

use std::sync::Arc;

use crate::ids::{DiskId, Epoch, Incarnation, MemberId, RosterEntry, Slot};
use crate::message::{Health, Reason};
use crate::voters::MemberList;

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
