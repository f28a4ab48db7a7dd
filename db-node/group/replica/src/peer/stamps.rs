//! Notices that a node runs on an old copy of its directory, in which it has forgotten votes and acknowledgements.
//!
//! A directory issues increasing *stamps*, and remembers which. Peers remember the last one that they saw, and show it
//! in each handshake. A node that is shown a stamp which its directory never issued is an old copy.
//!
//! - A stamp is durable in the WAL before any peer sees it, so no crash or late message causes a false alarm.
//! - Each start skips a random number of stamps, so a copy can't catch up with the original by running or restarting.
//! - A peer takes a new stamp only from a node that has accepted the previous one, so the evidence is never overwritten.

use std::time::Duration;

use agora_storage::{LogBatch, StorageError};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use super::node_id::NodeId;
use crate::runtime;
use crate::trail::Trail;
use crate::wal::{Batch, LogDisk, Outcome, Write, Writer};

/// The WAL's metadata key.
const META_KEY: &str = "lineage";
/// While a node applies entries, it issues a stamp this often. An idle group writes nothing.
const PERIOD: Duration = Duration::from_secs(1);
const SKIPPED_STAMPS: std::ops::Range<u64> = 1 << 20..1 << 36;
/// A stamp from before the remembered runs is believed.
const RUNS_MAX: usize = 32;
/// Beyond it, the disk that was heard of longest ago is forgotten.
const DISKS_MAX: usize = 32;

/// The last stamp that was seen of a node.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Seen {
    #[prost(uint64, tag = "1")]
    node: u64,
    #[prost(uint64, tag = "2")]
    stamp: u64,
}

/// The stamps that one process issued.
#[derive(Clone, Copy, PartialEq, Message)]
struct Run {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    last: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(message, repeated, tag = "1")]
    runs: Vec<Run>,
    #[prost(message, repeated, tag = "2")]
    peers: Vec<Seen>,
    #[prost(bool, tag = "3")]
    is_old_copy: bool,
}

impl Record {
    fn stamp(&self) -> u64 {
        self.runs.last().map_or(0, |run| run.last)
    }

    fn begin_run(&mut self, random: u64) {
        let skipped = SKIPPED_STAMPS.start + random % (SKIPPED_STAMPS.end - SKIPPED_STAMPS.start);
        let first = self.stamp().saturating_add(skipped);
        self.runs.push(Run { first, last: first });
        self.runs.drain(..self.runs.len().saturating_sub(RUNS_MAX));
    }

    fn issue(&mut self) {
        if let Some(run) = self.runs.last_mut() {
            run.last = run.last.saturating_add(1);
        }
    }

    fn may_have_issued(&self, stamp: u64) -> bool {
        match self.runs.iter().rfind(|run| run.first <= stamp) {
            Some(run) => stamp <= run.last,
            None => self.runs.len() == RUNS_MAX,
        }
    }
}

/// A directory's own stamps, and those of its peers.
pub struct Stamps {
    /// Its runs are durable. The rest may be ahead of the disk.
    record: Mutex<Record>,
    store_now: Notify,
}

impl Stamps {
    /// Begins a run. Call it before the log has a [`Writer`]. Blocks.
    pub fn open(log: &dyn LogDisk) -> Result<Stamps, StorageError> {
        let mut record =
            log.meta(META_KEY).and_then(|bytes| Record::decode(&*bytes).ok()).unwrap_or_default();
        record.begin_run(runtime::random_id() as u64);
        log.write(LogBatch { meta: vec![(META_KEY, Some(record.encode_to_vec()))], ..LogBatch::default() })?;
        log.sync()?;
        Ok(Stamps { record: record.into(), store_now: Notify::new() })
    }

    pub(super) fn stamp(&self) -> u64 {
        self.record.lock().stamp()
    }

    pub(super) fn is_old_copy(&self) -> bool {
        self.record.lock().is_old_copy
    }

    /// The stamps of all disks that this member has had.
    pub(super) fn seen_of(&self, member: usize) -> Vec<Seen> {
        let record = self.record.lock();
        record.peers.iter().filter(|seen| NodeId::from(seen.node).member() == member).copied().collect()
    }

    /// Whether a peer has seen a stamp of this disk that this directory never issued.
    pub(super) fn lacks(&self, me: NodeId, seen: &[Seen]) -> bool {
        seen.iter().any(|seen| seen.node == me.to_bits() && !self.record.lock().may_have_issued(seen.stamp))
    }

    pub(super) fn mark_as_old_copy(&self) {
        self.record.lock().is_old_copy = true;
        self.store_now.notify_one();
    }

    pub(super) fn remember(&self, peer: NodeId, stamp: u64) {
        let (peers, node) = (&mut self.record.lock().peers, peer.to_bits());
        let known = peers.iter().find(|seen| seen.node == node).map_or(0, |seen| seen.stamp);
        if stamp > known {
            peers.retain(|seen| seen.node != node);
            peers.push(Seen { node, stamp });
            peers.drain(..peers.len().saturating_sub(DISKS_MAX));
            // The first stamp of a run exposes every copy that was made while the peer was down.
            if stamp - known >= SKIPPED_STAMPS.start {
                self.store_now.notify_one();
            }
        }
    }

    /// Issues stamps while `applied` changes, and stores the record, until the WAL fails.
    pub(super) async fn run(&self, writer: &Writer, trail: &Trail, applied: impl Fn() -> u64) {
        let (mut stored, mut stamped_at) = (None, applied());
        loop {
            let _ = timeout(PERIOD, self.store_now.notified()).await;
            let mut next = self.record.lock().clone();
            if next.peers.is_empty() && !next.is_old_copy {
                continue;
            }
            if std::mem::replace(&mut stamped_at, applied()) != stamped_at {
                next.issue();
            }
            if stored.as_ref() != Some(&next) {
                let (done, outcome) = oneshot::channel();
                writer.submit(Store { record: next.encode_to_vec(), trail: trail.clone(), done });
                // The protocol's next write reports a failure.
                let Ok(Ok(())) = outcome.await else { return };
                self.record.lock().runs.clone_from(&next.runs);
                stored = Some(next);
            }
        }
    }
}

struct Store {
    record: Vec<u8>,
    trail: Trail,
    done: oneshot::Sender<Outcome>,
}

impl Write for Store {
    fn encode(&self, batch: &mut Batch) {
        batch.set(META_KEY, self.record.clone());
        // The last commit before a pause has no later entry to be stored with.
        self.trail.store_commit(batch);
    }

    fn complete(self: Box<Self>, outcome: Outcome) {
        // The node may be stopping.
        let _ = self.done.send(outcome);
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn a_copy_knows_exactly_the_stamps_from_before_it_was_made_however_it_runs_on() {
        let mut random = StdRng::seed_from_u64(1);
        let (mut original, mut copies, mut stamps) = (Record::default(), Vec::new(), Vec::new());
        for step in 0..6 * RUNS_MAX {
            copies.push(original.clone());
            if step % 3 == 0 {
                original.begin_run(random.random())
            } else {
                original.issue()
            }
            stamps.push(original.stamp());
        }
        for (made_at, mut copy) in copies.into_iter().enumerate() {
            for _ in 0..random.random_range(1..RUNS_MAX) {
                copy.begin_run(random.random());
                (0..9).for_each(|_| copy.issue());
            }
            for (step, stamp) in stamps.iter().enumerate() {
                assert_eq!(copy.may_have_issued(*stamp), step < made_at, "{step}, copied at {made_at}");
            }
        }
    }

    #[tokio::test]
    async fn a_running_node_shows_only_stamps_that_its_log_has() {
        let root = tempfile::tempdir().unwrap();
        let identity =
            agora_storage::Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let log = agora_storage::Directory::open(root.path(), &identity).unwrap().log();
        let (stamps, applied) = (Stamps::open(&log).unwrap(), std::cell::Cell::new(0));
        let (writer, first) = (Writer::spawn(std::sync::Arc::new(log.clone())).unwrap(), stamps.stamp());
        stamps.remember(NodeId::new(1, 1), SKIPPED_STAMPS.start);
        let trail = Trail::default();
        let advanced = async {
            while stamps.stamp() == first {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
        () = stamps.run(&writer, &trail, || applied.replace(applied.get() + 1)) => panic!("the log failed"),
        () = advanced => {}
        }
        let restarted = Stamps::open(&log).unwrap();
        assert!(restarted.record.lock().may_have_issued(stamps.stamp()));
        assert_eq!(restarted.seen_of(1), stamps.seen_of(1));
    }
}
