//! The simulator's events.

use std::cmp::Ordering;
use std::time::Duration;

use agora_broadcast::{Base, Epoch, MemberId, Message};
use agora_machine::Record;

/// A queued event, ordered by time and then by insertion.
pub(super) struct Scheduled {
    pub(super) at: Duration,
    pub(super) number: u64,
    pub(super) event: Event,
}

/// An event is dropped if its `start` no longer matches the node's.
#[derive(Debug)]
pub(super) enum Event {
    /// Delivered to whichever incarnation is running.
    Arrive {
        from: MemberId,
        from_start: u64,
        to: MemberId,
        message: Message,
    },
    Synced {
        node: MemberId,
        start: u64,
    },
    Wake {
        node: MemberId,
        start: u64,
    },
    StateSynced {
        node: MemberId,
        start: u64,
    },
    SnapshotArrives {
        node: MemberId,
        start: u64,
        from: MemberId,
        epoch: Epoch,
        base: Base,
        state: Vec<Record>,
    },
    Lost {
        node: MemberId,
        start: u64,
        peer: MemberId,
    },
    Crash {
        node: MemberId,
        start: u64,
    },
    LoseDisk {
        node: MemberId,
        start: u64,
    },
    Restart {
        node: MemberId,
        start: u64,
    },
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}
