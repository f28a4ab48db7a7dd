//! The contents of the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::ids::{Epoch, Incarnation, MemberId, RequestId, Slot};
use crate::voters::{ListChange, MemberList};

/// Approximate size of a request or entry, excluding its commands.
const OVERHEAD_BYTES: usize = 64;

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

impl Base {
    /// The base of a newly bootstrapped group.
    #[must_use]
    pub fn founded(members: MemberList) -> Base {
        let members = Arc::new(members);
        Base { slot: Slot(0), epoch: Epoch::BOOTSTRAP, time_ms: 0, sequenced: BTreeMap::new(), members }
    }
}

pub(crate) fn request_bytes(request: &Request) -> usize {
    OVERHEAD_BYTES + request.commands.iter().map(|command| command.len() + 8).sum::<usize>()
}

pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    OVERHEAD_BYTES + entry.bodies.iter().map(|body| request_bytes(body)).sum::<usize>()
}
