//! The interface between the protocol and its driver. [`Output`] states the driver's contract.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::durable::Write;
use crate::entry::{Base, Request};
use crate::ids::{Epoch, Incarnation, MemberId, RequestId, Slot};
use crate::message::Message;
use crate::voters::ListChange;

/// The current time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Now {
    /// Time since an arbitrary origin, for timers. Never decreases.
    pub monotonic: Duration,
    /// The local wall clock in milliseconds since the Unix epoch, for slot timestamps. May be wrong.
    pub wall_ms: u64,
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
