//! Messages between members.

use std::sync::Arc;

use crate::entry::{Entry, Request, Sequence};
use crate::history::History;
use crate::ids::{DiskId, Epoch, Incarnation, MemberId, RosterEntry, Slot};
use crate::voters::MemberList;

/// A message between members.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The sender's identity and progress.
    pub envelope: Envelope,
    /// The payload.
    pub body: Body,
}

/// The sender's state, piggybacked on every message to acknowledge slots and reveal gaps and new epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Envelope {
    /// The sender's group id; 0 until it has durably joined a group.
    pub group: DiskId,
    /// The sender's disk id.
    pub disk: DiskId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The sender's accepted epoch.
    pub epoch: Epoch,
    /// The sender's highest promised epoch.
    pub promised: Epoch,
    /// Cumulative acknowledgement: the sender's last durable slot in `epoch`, or 0 for none.
    pub acknowledged: Slot,
    /// The `local_seq` of the sender's last request in this incarnation. Reveals lost requests.
    pub sent: u64,
}

/// The payload of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// Carries only the envelope's acknowledgement.
    Ack,
    /// A periodic liveness signal.
    Heartbeat {
        /// The sender's clock, in milliseconds since the Unix epoch.
        wall_ms: u64,
        /// The sender's health.
        health: Health,
        /// The last committed slot in the envelope's epoch, for members that hear no quorum themselves.
        settled: Slot,
    },
    /// The sender's requests, to be sequenced.
    Requests(Vec<Arc<Request>>),
    /// An owner assigns its slot.
    Sequence {
        /// The assignment.
        sequence: Arc<Sequence>,
        /// The owner's unsent requests, then the listed requests of members outside the roster, each in
        /// order.
        requests: Vec<Arc<Request>>,
    },
    /// NACK for a range of the receiver's requests.
    AskRequests {
        /// The incarnation that sent them.
        incarnation: Incarnation,
        /// The first `local_seq`.
        from: u64,
        /// The last `local_seq`, inclusive.
        upto: u64,
    },
    /// NACK for a range of slots.
    AskEntries {
        /// The epoch that the receiver must have accepted.
        history: Epoch,
        /// The first slot.
        from: Slot,
        /// The last slot, inclusive.
        upto: Slot,
    },
    /// Reply to `AskEntries`.
    Entries {
        /// The sender's accepted epoch.
        history: Epoch,
        /// The slot before the sender's first log entry. Slots up to it require a snapshot.
        base: Slot,
        /// A size-limited prefix of the requested range.
        entries: Vec<Entry>,
    },
    /// Asks for the receiver's last slot, for a linearizable read.
    ReadQuery {
        /// Numbers the reader's rounds within its incarnation.
        round: u64,
    },
    /// Reply to `ReadQuery`. It counts only if the envelope's epoch is the reader's.
    ReadAnswer {
        /// The reader's incarnation, because round numbers restart with it.
        reader: Incarnation,
        /// The round.
        round: u64,
        /// The sender's last durable slot, or the end of its epoch's initial log if that is higher.
        slot: Slot,
    },
    /// Pre-vote: asks whether the receiver sees the same reason for an epoch change.
    AskChange {
        /// Numbers the sender's pre-votes within its incarnation.
        question: u64,
        /// The reason.
        reason: Reason,
        /// The last slot of the sender's log. A lagging member must not coordinate.
        last: Slot,
    },
    /// The answer to a pre-vote.
    AnswerChange {
        /// The asker's incarnation.
        asker: Incarnation,
        /// The number of the pre-vote.
        question: u64,
        /// The vote.
        opinion: Opinion,
    },
    /// A coordinator asks for promises.
    Prepare {
        /// The new epoch.
        epoch: Epoch,
    },
    /// A durable promise not to store, acknowledge or assign slots in any lower epoch.
    Promise {
        /// The new epoch.
        epoch: Epoch,
        /// The sender's accepted epoch.
        accepted: Epoch,
        /// The shape of its log, all of which is durable.
        history: History,
        /// The voter list at the end of that log.
        members: Arc<MemberList>,
        /// The sender's health.
        health: Health,
    },
    /// Announces an epoch.
    StartEpoch {
        /// The epoch.
        epoch: Epoch,
        /// The sequencers, in rotation order.
        roster: Vec<RosterEntry>,
        /// The shape of the initial log, which a member must have in full before it accepts the epoch.
        history: History,
        /// The voter list at the base of the sender's log. If that is slot 0, an empty member needs no
        /// snapshot.
        members: Arc<MemberList>,
        /// The reason for the change, if known. Affects only diagnostics and the readmission backoff.
        why: Option<Reason>,
    },
    /// Bootstrap: the initiator asks whether the receiver is empty.
    AskEmpty {
        /// Numbers the initiator's rounds within its incarnation.
        round: u64,
    },
    /// Reply to `AskEmpty`: the sender is empty, and has durably bound itself to this initiator's group.
    Empty {
        /// The initiator's disk id.
        founder: DiskId,
        /// The initiator's incarnation.
        asker: Incarnation,
        /// The round.
        round: u64,
    },
    /// Requests a `StartEpoch` from a peer in a later epoch.
    AskEpoch,
}

impl Body {
    /// Whether the member ids in the body are in range. The log validates entries itself.
    pub(crate) fn has_valid_ids(&self, members: u16) -> bool {
        let exists = |member: MemberId| member.0 < members;
        match self {
            Body::Sequence { sequence, .. } => sequence.requests.iter().all(|id| exists(id.sender)),
            Body::AskChange { reason, .. } | Body::StartEpoch { why: Some(reason), .. } => {
                reason.member().is_none_or(exists)
            }
            _ => true,
        }
    }
}

/// Whether a member is fit for the roster. An unhealthy member still votes and stores entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Health {
    /// Its disk and clock are within their limits.
    Healthy,
    /// A recent write exceeded [`Timing::slow_disk`](crate::Timing::slow_disk).
    SlowDisk,
    /// Its clock is more than [`Timing::clock_skew`](crate::Timing::clock_skew) from the median.
    SkewedClock,
}

/// The answer to a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Opinion {
    /// The voter sees the same reason.
    Agree,
    /// The voter does not see the reason, or already backs another change.
    Disagree,
}

/// The reason for an epoch change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    /// A roster member restarted, so the incarnation in the roster is gone.
    IncarnationGone {
        /// The member.
        member: MemberId,
        /// Its new incarnation.
        incarnation: Incarnation,
    },
    /// A roster member lost its voting disk and runs on another, or was retired.
    DiskLost {
        /// The member.
        member: MemberId,
    },
    /// A roster member timed out or disconnected.
    Silent {
        /// The member.
        member: MemberId,
    },
    /// An owner has not assigned its slot although requests are pending.
    HoldsUpSlot {
        /// The owner.
        member: MemberId,
        /// The slot.
        slot: Slot,
    },
    /// An owner is persistently much slower than the others.
    Slow {
        /// The member.
        member: MemberId,
    },
    /// A roster member reports itself unhealthy.
    Unhealthy {
        /// The member.
        member: MemberId,
    },
    /// A member is blocked by its promise for an epoch that never began.
    NeverBegan {
        /// The promised epoch.
        promised: Epoch,
    },
    /// The asker has caught up and wants to join the roster.
    WantsIn,
}

impl Reason {
    /// The member that the reason names.
    pub(crate) fn member(&self) -> Option<MemberId> {
        match *self {
            Reason::IncarnationGone { member, .. } => Some(member),
            _ => self.blamed(),
        }
    }

    /// The member to exclude from the next roster.
    pub(crate) fn blamed(&self) -> Option<MemberId> {
        match *self {
            Reason::DiskLost { member }
            | Reason::Silent { member }
            | Reason::HoldsUpSlot { member, .. }
            | Reason::Slow { member }
            | Reason::Unhealthy { member } => Some(member),
            Reason::IncarnationGone { .. } | Reason::NeverBegan { .. } | Reason::WantsIn => None,
        }
    }
}
