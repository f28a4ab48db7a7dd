//! The interface between the protocol and its driver. [`Output`] states the driver's contract.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::ids::{DiskId, Epoch, Incarnation, MemberId, RequestId, RosterEntry, Slot};
use crate::log::Tip;
use crate::members::{ListChange, MemberList};
use crate::message::Message;
use crate::rules::RuleSet;

/// The current time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Now {
    /// Time since an arbitrary origin, for timers. Never decreases.
    pub monotonic: Duration,
    /// The local wall clock in milliseconds since the Unix epoch, for slot timestamps. May be wrong.
    pub wall_ms: u64,
}

/// A batch of commands from one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The sender and its sequence number.
    pub id: RequestId,
    /// Opaque commands, in application order.
    pub commands: Vec<Bytes>,
}

/// An owner's assignment of requests to a slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Sequence {
    /// The epoch of the assignment.
    pub epoch: Epoch,
    /// The slot.
    pub slot: Slot,
    /// The requests, in application order.
    pub requests: Vec<RequestId>,
    /// The slot's [log time](crate::TimeBase) in milliseconds. Never decreases along the log.
    pub time_ms: u64,
    /// A membership change, in force from this slot on.
    pub change: Option<ListChange>,
}

/// A log entry: a sequence with its requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The assignment.
    pub sequence: Sequence,
    /// The requests that `sequence` lists, in the same order.
    pub bodies: Vec<Arc<Request>>,
}

/// A summary of the purged log prefix: the protocol's part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Base {
    /// The last slot covered; 0 if the log was never purged.
    pub slot: Slot,
    /// The epoch in which that slot was assigned.
    pub epoch: Epoch,
    /// That slot's time.
    pub time_ms: u64,
    /// The last sequenced `local_seq` per sender and incarnation, for deduplication.
    pub sequenced: BTreeMap<(MemberId, Incarnation), u64>,
    /// The voter list in force after that slot.
    pub members: Arc<MemberList>,
}

/// The persistent state that a member starts from: the result of every durable [`Write`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Durable {
    /// The id of the data directory.
    pub disk: DiskId,
    /// The bootstrap initiator from the last [`Write::Bind`].
    pub bound: Option<DiskId>,
    /// The incarnation of this start. The driver must durably increment it before each restart.
    pub incarnation: Incarnation,
    /// The highest epoch promised.
    pub promised: Epoch,
    /// The epoch that the log belongs to.
    pub accepted: Epoch,
    /// The roster of the accepted epoch.
    pub roster: Vec<RosterEntry>,
    /// The summary of the purged prefix.
    pub base: Base,
    /// The log above the base, contiguous.
    pub entries: Vec<Entry>,
    /// The last slot applied to the state store, at least `base.slot`. Delivery resumes after it.
    pub applied: Slot,
    /// The epoch of that slot, from its delivery or the snapshot's base. It reveals a log that diverges from
    /// the state, as after a crash right after installing a snapshot.
    pub applied_epoch: Epoch,
}

/// The error for corrupt durable state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokenLog {
    /// An entry is not a valid successor of the previous one.
    #[error("slot {slot} does not follow slot {after}", slot = slot.0, after = after.0)]
    DoesNotFollow {
        /// The entry's slot.
        slot: Slot,
        /// The previous slot.
        after: Slot,
    },
    /// An entry of a later epoch than the accepted one.
    #[error("the log goes on to epoch {last}, beyond the accepted epoch {accepted}")]
    BeyondAccepted {
        /// The last entry's epoch.
        last: Epoch,
        /// The accepted epoch.
        accepted: Epoch,
    },
    /// The voter list does not match the group size.
    #[error("the membership has {found} members, but the group has {members}")]
    Members {
        /// The length of the voter list.
        found: usize,
        /// The group size.
        members: u16,
    },
    /// The roster is empty, or names a member that does not exist.
    #[error("the roster is invalid for a group of {members}")]
    Roster {
        /// The group size.
        members: u16,
    },
}

impl Durable {
    /// Validates this state for a group of size `members`.
    ///
    /// # Errors
    /// The first inconsistency found.
    pub fn check(&self, members: u16) -> Result<(), BrokenLog> {
        let mut tip = Tip::new(members, RuleSet::default(), &self.base);
        for entry in &self.entries {
            let (slot, after) = (entry.sequence.slot, tip.slot);
            tip.follow(entry).map_err(|_| BrokenLog::DoesNotFollow { slot, after })?;
        }
        let seats = self.base.members.seats.len();
        let is_empty = self.accepted.counter == 0;
        if seats != if is_empty { 0 } else { usize::from(members) } {
            return Err(BrokenLog::Members { found: seats, members });
        }
        if tip.epoch > self.accepted {
            return Err(BrokenLog::BeyondAccepted { last: tip.epoch, accepted: self.accepted });
        }
        let ids_are_valid =
            self.roster.is_empty() == is_empty && self.roster.iter().all(|entry| entry.member.0 < members);
        if ids_are_valid { Ok(()) } else { Err(BrokenLog::Roster { members }) }
    }

    /// Purges the applied entries if the log matches the state, which must be durable. `members` is the group
    /// size.
    pub fn purge_applied(&mut self, members: u16) {
        let mut tip = Tip::new(members, RuleSet::default(), &self.base);
        let upto = self.applied;
        let applied = self.entries.iter().take_while(|entry| entry.sequence.slot <= upto);
        let applied = applied.take_while(|entry| tip.follow(entry).is_ok()).count();
        if (tip.slot, tip.epoch) == (self.applied, self.applied_epoch) {
            self.base = tip.to_base();
            self.entries.drain(..applied);
        }
    }

    /// The state of a new disk. Its member bootstraps a group, or joins an existing one.
    #[must_use]
    pub fn empty(disk: DiskId, incarnation: Incarnation) -> Self {
        let nothing = Epoch { counter: 0, coordinator: MemberId(0) };
        let members = Arc::new(MemberList::none());
        Durable {
            disk,
            bound: None,
            incarnation,
            promised: nothing,
            accepted: nothing,
            roster: Vec::new(),
            base: Base { slot: Slot(0), epoch: nothing, time_ms: 0, sequenced: BTreeMap::new(), members },
            entries: Vec::new(),
            applied: Slot(0),
            applied_epoch: nothing,
        }
    }

    /// The state of `me` right after bootstrap, with `disks` in member-id order and all in incarnation 1.
    #[must_use]
    pub fn founded(me: MemberId, disks: &[DiskId]) -> Self {
        let (group, disk) = (disks.first(), disks.get(usize::from(me.0)));
        let (group, disk) = (group.copied().unwrap_or_default(), disk.copied().unwrap_or_default());
        let entry = |(member, _)| RosterEntry { member: MemberId(member), incarnation: Incarnation(1) };
        let base = Base::founded(MemberList::founded(group, disks));
        Durable {
            promised: base.epoch,
            accepted: base.epoch,
            roster: (0..).zip(disks).map(entry).collect(),
            applied_epoch: base.epoch,
            base,
            ..Durable::empty(disk, Incarnation(1))
        }
    }
}

impl Base {
    /// The base of a newly bootstrapped group.
    #[must_use]
    pub fn founded(members: MemberList) -> Base {
        let members = Arc::new(members);
        Base { slot: Slot(0), epoch: Epoch::FOUNDING, time_ms: 0, sequenced: BTreeMap::new(), members }
    }
}

/// A driver-chosen id that matches an [`Input::Propose`] to its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// A driver-chosen id that matches an [`Input::Read`] to its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// The sequence number of an [`Output::Persist`], from 1 at each start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersistId(pub u64);

/// An event for the protocol to process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A message arrived.
    Receive {
        /// The sender, as identified by the transport.
        from: MemberId,
        /// The message.
        message: Message,
    },
    /// Proposes a batch of commands as one request.
    Propose {
        /// Echoed in [`Output::Proposed`] or [`Output::ProposalRefused`].
        proposal: ProposalId,
        /// At least one command.
        commands: Vec<Bytes>,
    },
    /// Starts a linearizable read, or a batch of them.
    Read {
        /// Echoed in [`Output::ReadReady`] or [`Output::ReadRefused`].
        read: ReadId,
    },
    /// All `Persist`s up to and including this one are durable.
    Persisted {
        /// The last of them.
        upto: PersistId,
    },
    /// The state store is durable up to a slot, so the log may be purged up to it.
    StateDurable {
        /// The last slot that it covers.
        slot: Slot,
    },
    /// Completes [`Output::NeedSnapshot`]: the snapshot is durably installed, or the state already covered
    /// it.
    SnapshotInstalled {
        /// The donor.
        from: MemberId,
        /// The epoch from the donor's [`Member::base_at`](crate::Member::base_at).
        epoch: Epoch,
        /// The base from the same call.
        base: Base,
    },
    /// The driver is sending, or has just sent, a snapshot, so the log after it is retained. Repeat this
    /// periodically during the transfer.
    GivesSnapshot {
        /// The recipient.
        to: MemberId,
        /// The snapshot's last slot.
        slot: Slot,
    },
    /// A hint that the connection to a peer broke or cannot be established. Speeds up failure detection.
    PeerLost {
        /// The peer.
        peer: MemberId,
    },
    /// Runs timers. Due at [`Member::next_wakeup`](crate::Member::next_wakeup), and harmless at any time.
    Tick,
}

/// An action for the driver, which must execute outputs in order.
///
/// - Messages may be lost, duplicated, delayed or reordered, but not altered.
/// - `Persist`s must become durable in id order. Queued ones should share an fsync, and one
///   [`Input::Persisted`] may report them all.
/// - Deliveries must be applied in order. They need no fsync, because the log can replay them, but the state
///   store must be durable up to the base of a [`Write::Purge`] before that is executed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output {
    /// Send a message to one peer.
    Send {
        /// Never this member itself.
        to: MemberId,
        /// The message.
        message: Message,
    },
    /// Send a message to every other member.
    SendAll {
        /// The message, which need only be encoded once.
        message: Message,
        /// The recipient on the critical path, best served first. May be this member.
        first: MemberId,
    },
    /// Persist writes atomically, then report [`Input::Persisted`].
    Persist {
        /// One more than the previous id.
        id: PersistId,
        /// The writes, in order.
        writes: Vec<Write>,
        /// The allowed group-commit delay, nonzero if the quorum should not need this member. Cut it short if
        /// [reads are waiting](crate::Member::is_read_from). Later writes must not overtake this one.
        patience: Duration,
    },
    /// Apply a committed slot.
    Deliver(Delivery),
    /// A proposal became a request. It is complete when a delivery contains that request.
    Proposed {
        /// The proposal.
        proposal: ProposalId,
        /// The request that it became.
        request: RequestId,
    },
    /// A proposal was refused and had no effect.
    ProposalRefused {
        /// The proposal.
        proposal: ProposalId,
        /// The cause.
        why: Refused,
    },
    /// Serve a read from the local state once `slot` is applied.
    ReadReady {
        /// The read.
        read: ReadId,
        /// The read slot.
        slot: Slot,
    },
    /// A read failed. It can be retried on any member.
    ReadRefused {
        /// The read.
        read: ReadId,
        /// The cause.
        why: Refused,
    },
    /// This member became a voter and switched to this incarnation. Its undelivered earlier requests have an
    /// unknown outcome.
    Incarnation(Incarnation),
    /// Peers have purged entries that this member needs. Fetch a snapshot, install it durably, and report
    /// [`Input::SnapshotInstalled`]. Repeated periodically until then.
    NeedSnapshot {
        /// The suggested donor.
        from: MemberId,
    },
}

/// Why a proposal or read was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refused {
    /// Backpressure: too much is in flight.
    Overloaded,
    /// The proposal is empty or exceeds [`Bounds::max_request_bytes`](crate::Bounds::max_request_bytes).
    NotARequest,
    /// This member cannot reach a quorum, or is not a voter.
    Unavailable,
}

/// An update to the [`Durable`] state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Write {
    /// Sets `promised`.
    Promise(Epoch),
    /// Sets `accepted` and `roster`, and raises `promised` to at least this epoch.
    Accept {
        /// The epoch.
        epoch: Epoch,
        /// Its roster.
        roster: Vec<RosterEntry>,
    },
    /// Appends entries, which are contiguous with the log.
    Append(Vec<Entry>),
    /// Sets `bound`, which binds this empty member to a bootstrap initiator.
    Bind(DiskId),
    /// Sets `incarnation`, after this member became a voter.
    Incarnation(Incarnation),
    /// Drops the entries after this slot.
    TruncateAfter(Slot),
    /// Sets `base`, and drops the entries that it covers. A snapshot's base may lie beyond the last entry.
    Purge(Base),
}

/// A committed slot with its contents.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Delivery {
    /// The slot. Slots are delivered in order, without gaps.
    pub slot: Slot,
    /// The epoch in which the slot was assigned.
    pub epoch: Epoch,
    /// The slot's [log time](crate::TimeBase) in milliseconds.
    pub time_ms: u64,
    /// The requests to apply, in order. Empty if the slot only changes membership.
    pub requests: Vec<Arc<Request>>,
    /// The slot's membership change, if any.
    pub change: Option<ListChange>,
}
