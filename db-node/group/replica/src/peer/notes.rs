//! What members tell each other about themselves in every handshake and keepalive, under either protocol.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_identity::copies::GAPS_MAX;
use agora_proto::alarm::Kind;
use agora_proto::repair::Position;
use parking_lot::Mutex;
use prost::Message;

use super::lineage::{Lineage, Seen};
use crate::alarms::Alarms;
use crate::lists::{List, MEMBERS_MAX};
use crate::trail::Trail;
use crate::wal::Writer;

pub(super) const LISTS: &[List] =
    &[List::new("stamps", &[101], MEMBERS_MAX), List::new("gaps", &[107, 7], GAPS_MAX)];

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
    #[prost(message, optional, tag = "107")]
    pub(super) position: Option<Position>,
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
    /// A simulated disk has none.
    pub(super) lineage: Option<Lineage>,
    pub(super) trail: Trail,
    /// The member ids of the nodes of other groups that have called this one while they served.
    pub(super) foreign_callers: Mutex<BTreeSet<usize>>,
    has_quorum: AtomicBool,
    applied: AtomicU64,
    snapshot_bytes: AtomicU64,
}

impl Notes {
    pub fn new(lineage: Lineage, trail: Trail) -> Notes {
        Notes { lineage: Some(lineage), trail, ..Notes::default() }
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

    /// Such a node exchanges nothing with its peers, so it neither votes nor counts in a quorum.
    pub(crate) fn is_old_copy(&self) -> bool {
        self.lineage.as_ref().is_some_and(Lineage::is_old_copy)
    }

    /// Keeps the lineage current in the WAL.
    pub async fn store_lineage(&self, writer: &Writer) {
        if let Some(lineage) = &self.lineage {
            lineage.run(writer, || self.applied.load(Ordering::Relaxed)).await;
        }
    }

    pub(super) fn for_member(&self, member: usize) -> Note {
        let stamps = self.lineage.as_ref().map(|lineage| (lineage.stamp(), lineage.seen_of(member)));
        let (stamp, seen) = stamps.unwrap_or_default();
        Note { stamp, seen, position: self.lineage.as_ref().map(|_| self.trail.position()), ..self.common() }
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
