//! What members tell each other about themselves in every handshake and keepalive, under either protocol.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_lineage::Position;
use agora_proto::alarm::Kind;
use agora_proto::{lineage, repair};
use parking_lot::Mutex;
use prost::Message;

use super::stamps::{Seen, Stamps};
use crate::alarms::Alarms;
use crate::lists::{List, MEMBERS_MAX};
use crate::markers::Markers;
use crate::trail::Trail;
use crate::wal::Writer;

pub(super) const LISTS: &[List] = &[
    List::new("stamps", &[101], MEMBERS_MAX),
    List::new("branches", &[107, 12, 1], Position::SUMMARY_BRANCHES),
];

/// Appended to the protocol's part of the handshake, to which these are unknown fields. A peer may send none.
#[derive(Clone, PartialEq, Message)]
pub struct Note {
    #[prost(uint64, tag = "100")]
    pub(super) stamp: u64,
    /// The receiver's stamps, as the sender remembers them.
    #[prost(message, repeated, tag = "101")]
    pub(super) seen: Vec<Seen>,
    #[prost(uint64, optional, tag = "102")]
    pub applied: Option<u64>,
    /// The estimated size of the sender's snapshot.
    #[prost(uint64, tag = "103")]
    pub snapshot_bytes: u64,
    /// An alarm stops the sender from serving.
    #[prost(bool, tag = "104")]
    is_alarmed: bool,
    #[prost(bool, tag = "105")]
    is_damaged: bool,
    /// The sender does not speak for its group: it has no quorum, or the group may not be the shop's.
    #[prost(bool, tag = "106")]
    pub(super) speaks_only_for_itself: bool,
    /// A summary of the sender's position.
    #[prost(message, optional, tag = "107")]
    pub(super) position: Option<repair::Position>,
    /// Only in a reply: what the sender has found out about the position in the hello.
    #[prost(message, optional, tag = "108")]
    pub(super) finding: Option<lineage::Finding>,
}

/// How fit a node is to lead, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// It serves neither commands nor snapshots.
    Damaged,
    /// It serves no commands.
    Alarmed,
    Sound,
}

impl Note {
    /// After a crash a node reports an earlier position, although its own log has the entries since. Taken at its word,
    /// it would seem to be behind the log that was kept for it, which would then be purged.
    pub(super) fn after(self, earlier: &Note) -> Note {
        Note { applied: self.applied.and(self.applied.max(earlier.applied)), ..self }
    }

    pub(super) fn position(&self) -> Position {
        self.position.as_ref().map_or_else(Position::unknown, Into::into)
    }

    pub fn fitness(&self) -> Fitness {
        match (self.is_damaged, self.is_alarmed) {
            (true, _) => Fitness::Damaged,
            (false, true) => Fitness::Alarmed,
            (false, false) => Fitness::Sound,
        }
    }
}

/// What this node's notes are made from, and what the handshakes have revealed about it.
#[derive(Default)]
pub struct Notes {
    pub alarms: Alarms,
    /// A simulation may leave them out, to test what happens before a peer shows one.
    pub(super) stamps: Option<Stamps>,
    pub(crate) trail: Trail,
    pub(crate) markers: Markers,
    /// The member ids of the nodes of other groups that have called this one while they served.
    pub(super) foreign_callers: Mutex<BTreeSet<usize>>,
    has_quorum: AtomicBool,
    applied: AtomicU64,
    snapshot_bytes: AtomicU64,
}

impl Notes {
    pub fn new(stamps: Option<Stamps>, trail: Trail) -> Notes {
        if stamps.as_ref().is_some_and(Stamps::is_old_copy) {
            trail.leave("it had left before this start");
        }
        Notes { stamps, trail, ..Notes::default() }
    }

    pub(crate) fn update(&self, applied: u64, snapshot_bytes: u64) {
        self.applied.store(applied, Ordering::Relaxed);
        self.snapshot_bytes.store(snapshot_bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_has_quorum(&self, has_quorum: bool) {
        self.has_quorum.store(has_quorum, Ordering::Relaxed);
    }

    pub fn fitness(&self) -> Fitness {
        self.common().fitness()
    }

    /// Leaves the group for good: a restart does not undo it.
    pub(super) fn leave(&self, why: &str) {
        self.trail.leave(why);
        self.stamps.iter().for_each(Stamps::mark_as_old_copy);
    }

    /// Keeps the stamps and the last commit current in the WAL.
    pub async fn store_stamps(&self, writer: &Writer) {
        if let Some(stamps) = &self.stamps {
            stamps.run(writer, &self.trail, || self.applied.load(Ordering::Relaxed)).await;
        }
    }

    pub(super) fn for_member(
        &self,
        member: usize,
        own: &Position,
        finding: Option<lineage::Finding>,
    ) -> Note {
        let stamps = self.stamps.as_ref().map(|stamps| (stamps.stamp(), stamps.seen_of(member)));
        let (stamp, seen) = stamps.unwrap_or_default();
        Note { stamp, seen, position: Some((&own.summary()).into()), finding, ..self.common() }
    }

    fn common(&self) -> Note {
        Note {
            applied: Some(self.applied.load(Ordering::Relaxed)),
            snapshot_bytes: self.snapshot_bytes.load(Ordering::Relaxed),
            is_alarmed: self.alarms.against_commands().is_some(),
            is_damaged: self.alarms.is_raised(Kind::Damaged),
            speaks_only_for_itself: !(self.has_quorum.load(Ordering::Relaxed)
                && self.alarms.is_known_to_be_the_shops()),
            ..Note::default()
        }
    }
}

#[test]
fn a_restart_does_not_lower_a_nodes_position() {
    let at = |applied| Note { applied, ..Note::default() };
    let positions = [Some(3), Some(9), None].map(|applied| at(applied).after(&at(Some(7))).applied);
    assert_eq!(positions, [Some(7), Some(9), None]);
}
