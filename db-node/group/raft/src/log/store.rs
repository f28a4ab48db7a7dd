//! openraft's log over [`agora_storage::Log`]: entries, the vote and the commit index.
//!
//! One thread ([`Writer`]) writes in openraft's order. An entry is readable from the cache as soon as
//! `append` returns, and durable when its callback runs.
//!
//! Asserted invariants, which only a bug here or in openraft can break:
//!
//! - The vote never decreases.
//! - Indexes are consecutive: an append continues from the last entry, even if that was purged.
//! - The cache is a suffix of the log, so a cached read starts at the requested index.
//! - A purge never overtakes a queued append: the cached entries that it drops are durable.
//!
//! A faulty peer or disk could break these, so they are checked elsewhere and yield errors:
//!
//! - Log ids increase with their index, and committed entries are never truncated (`validate`).
//! - Purged entries are covered by the durable state (`StateMachineStore::new`).

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use agora_group_replica::runtime;
use agora_group_replica::trail::Trail;
use agora_group_replica::wal::{DiskHealth, LogDisk, Writer};
use agora_proto::raft as pb;
use agora_storage::LogBatch;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::{Mutex, RwLock};
use prost::Message;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::cache::{LogCache, entry_bytes};
use super::change::{self, COMMITTED, Change, PURGED, VOTE, Write, position};
use crate::types::{Entry, LogId, TypeConfig, Vote};
use crate::{lineage, wire};

/// Approximate size of one read, and so of one append message.
pub(crate) const READ_BYTES: usize = 64 << 10;

/// Clones share the log.
#[derive(Clone, Debug)]
pub struct LogStore {
    inner: Arc<Inner>,
    /// The simulator lowers it from `READ_BYTES`, so that its short logs still span several messages.
    pub message_bytes: usize,
}

pub(super) struct WeakLogStore(Weak<Inner>);

impl WeakLogStore {
    pub(super) fn upgrade(&self) -> Option<LogStore> {
        Some(LogStore { inner: self.0.upgrade()?, message_bytes: READ_BYTES })
    }
}

#[derive(Debug)]
struct Inner {
    log: Arc<dyn LogDisk>,
    cache: Arc<RwLock<LogCache>>,
    /// Its queue is bounded by the replication window on a follower, and on a leader by what commits until its disk counts as stalled.
    writer: Writer,
    unsaved_commit: Mutex<Option<LogId>>,
    committed: RwLock<Option<LogId>>,
    vote: RwLock<Option<Vote>>,
    /// When the vote became durable, or was loaded; `None` while it is being written.
    voted_at: Mutex<Option<Instant>>,
    /// Bytes appended since the last snapshot, which a restart may have to replay.
    unsnapshotted_bytes: Mutex<u64>,
    /// Serializes purges.
    purging: Arc<Mutex<()>>,
    /// Hears of each append and truncation, once the member runs.
    trail: OnceLock<Trail>,
}

impl Inner {
    fn submit(&self, change: Change) {
        self.writer.submit(Write { change, committed: self.unsaved_commit.lock().take() });
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if self.unsaved_commit.get_mut().is_some() {
            self.submit(Change::Barrier(oneshot::channel().0));
        }
    }
}

impl LogStore {
    /// Blocks.
    pub fn open(log: impl LogDisk + 'static) -> Result<LogStore, String> {
        let log: Arc<dyn LogDisk> = Arc::new(log);
        let purged = change::read_meta::<pb::LogId>(&*log, PURGED)?.map(wire::log_id);
        let last = match log.last() {
            Some(last) => read_from_disk(&*log, last - 1, last, 0)?.pop().map(|entry| entry.log_id),
            None => None,
        };
        let committed = change::read_meta::<pb::LogId>(&*log, COMMITTED)?.map(wire::log_id);
        let vote = change::read_meta::<pb::Vote>(&*log, VOTE)?.map(wire::vote);
        let cache = Arc::new(RwLock::new(LogCache::new(purged, log.first().map(|first| first - 1), last)));
        let writer = Writer::spawn(Arc::clone(&log)).map_err(|error| error.to_string())?;
        let inner = Inner {
            log,
            cache,
            writer,
            unsaved_commit: Mutex::default(),
            committed: RwLock::new(committed),
            vote: RwLock::new(vote),
            voted_at: Mutex::new(Some(Instant::now())),
            unsnapshotted_bytes: Mutex::new(0),
            purging: Arc::default(),
            trail: OnceLock::new(),
        };
        Ok(LogStore { inner: Arc::new(inner), message_bytes: READ_BYTES })
    }

    /// Adopts the last commit that the trail knows, since openraft's is stored only with the next write. If the log ends
    /// earlier with an entry of the same leader, that is committed too. Blocks.
    pub fn recall_commit(&self, trail: &Trail) -> Result<(), String> {
        trail.recall_commit(|key| self.inner.log.meta(key));
        let Some(noted) = trail.committed() else { return Ok(()) };
        let noted = wire::log_id(pb::LogId { term: noted.era, node: noted.leader, index: noted.index });
        let Some(index) = self.last().map(|last| last.index.min(noted.index)) else { return Ok(()) };
        if self.purged() < Some(index) {
            let own = read_from_disk(&*self.inner.log, index, index + 1, 0)?.pop().map(|entry| entry.log_id);
            let mut committed = self.inner.committed.write();
            *committed = own.filter(|own| own.leader_id == noted.leader_id).max(*committed);
        }
        Ok(())
    }

    /// Tells the trail of the entries that a state at `applied` lacks, and of all changes from now on.
    pub(crate) async fn report_to(&self, trail: &Trail, applied: Option<LogId>) -> io::Result<()> {
        let mut next = applied.map_or(0, |id| id.index);
        loop {
            let entries = self.read(next, u64::MAX, READ_BYTES).await?;
            let Some(last) = entries.last() else { break };
            next = last.log_id.index + 1;
            note_appended(trail, &entries);
        }
        applied.inspect(|id| trail.track(|tracker| tracker.locate(id.index, lineage::era(*id))));
        self.inner.trail.get_or_init(|| trail.clone());
        Ok(())
    }

    pub(super) fn downgrade(&self) -> WeakLogStore {
        WeakLogStore(Arc::downgrade(&self.inner))
    }

    /// First and last index in the log, and the last that is known to be committed; 0 if none.
    pub(crate) fn positions(&self) -> (u64, u64, u64) {
        let (first, end) = self.inner.cache.read().bounds();
        let committed = self.inner.committed.read().map_or(0, |id| id.index);
        (first, end.saturating_sub(1), committed)
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> Option<LogId> {
        *self.inner.committed.read()
    }

    /// The last index that was purged.
    pub(crate) fn purged(&self) -> Option<u64> {
        self.inner.cache.read().purged().map(|id| id.index)
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.inner.cache.read().last()
    }

    /// The highest vote that this member has cast or accepted; it may not be durable yet.
    pub(crate) fn vote(&self) -> Option<Vote> {
        *self.inner.vote.read()
    }

    /// For how long the vote has been durable.
    pub(crate) fn vote_age(&self) -> Option<Duration> {
        self.inner.voted_at.lock().map(|at| at.elapsed())
    }

    pub(crate) fn writer(&self) -> &Writer {
        &self.inner.writer
    }

    pub(crate) fn health(&self) -> &DiskHealth {
        self.inner.writer.health()
    }

    pub(crate) fn disk_bytes(&self) -> u64 {
        self.inner.log.disk_bytes()
    }

    /// Bytes appended since [`LogStore::snapshotted`] was last called.
    pub(crate) fn unsnapshotted_bytes(&self) -> u64 {
        *self.inner.unsnapshotted_bytes.lock()
    }

    /// Notes that a snapshot begins.
    pub(crate) fn snapshotted(&self) {
        *self.inner.unsnapshotted_bytes.lock() = 0;
    }

    async fn change(&self, change: impl FnOnce(change::Done) -> Change) -> io::Result<()> {
        let (done, outcome) = oneshot::channel();
        self.inner.submit(change(done));
        outcome.await.map_err(|_| io::Error::other("the log writer has stopped"))?.map_err(io::Error::other)
    }

    /// Entries of `[start, end)`, up to about `max_bytes` of them, but at least one if there is one.
    pub(crate) async fn read(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        let (start, disk_end) = {
            let cache = self.inner.cache.read();
            let (first, log_end) = cache.bounds();
            let (start, end) = (start.max(first), end.min(log_end));
            if start >= end {
                return Ok(Vec::new());
            }
            if start >= cache.first_in_memory() {
                let entries = cache.read(start, end, max_bytes);
                let first = entries.first().map(|entry| entry.log_id.index);
                assert_eq!(first, Some(start), "the cache is not a suffix of the log");
                return Ok(entries);
            }
            (start, end.min(cache.first_in_memory()))
        };
        let log = Arc::clone(&self.inner.log);
        let read = runtime::blocking(move || read_from_disk(&*log, start, disk_end, max_bytes));
        let mut entries = read.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        let bytes: usize = entries.iter().map(entry_bytes).sum();
        if entries.last().is_some_and(|entry| entry.log_id.index + 1 == disk_end)
            && disk_end < end
            && bytes < max_bytes
        {
            let cache = self.inner.cache.read();
            // If entries were evicted meanwhile, return only those from disk.
            if cache.first_in_memory() <= disk_end {
                entries.extend(cache.read(disk_end, end.min(cache.bounds().1), max_bytes - bytes));
            }
        }
        Ok(entries)
    }
}

pub(crate) fn read_from_disk(
    log: &dyn LogDisk,
    start: u64,
    end: u64,
    max_bytes: usize,
) -> Result<Vec<Entry>, String> {
    let entries = log.read(position(start)..position(end), max_bytes).map_err(|error| error.to_string())?;
    entries.into_iter().map(|(_, bytes)| wire::decode_entry(bytes).map_err(|malformed| malformed.0)).collect()
}

fn note_appended(trail: &Trail, entries: &[Entry]) {
    for entry in entries.iter().map(|entry| lineage::entry(trail, entry)) {
        trail.track(|tracker| tracker.append(entry));
    }
}

/// A log that never had an entry may start at any index, as it does in openraft's storage suite.
fn assert_consecutive(mut last: Option<LogId>, entries: &[Entry]) {
    for entry in entries {
        if let Some(last) = last.replace(entry.log_id) {
            assert_eq!(entry.log_id.index, last.index + 1, "an append does not continue the log");
        }
    }
}

fn bounds_of(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (mut start, end) = bounds_of(&range);
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            let read = self.read(start, end, usize::MAX).await?;
            let Some(last) = read.last() else { return Ok(entries) };
            start = last.log_id.index + 1;
            entries.extend(read);
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, self.message_bytes).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let cache = self.inner.cache.read();
        Ok(LogState { last_purged_log_id: cache.purged(), last_log_id: cache.last() })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        // Published before any peer can learn of it, which `read_index` relies on.
        let previous = self.inner.vote.write().replace(vote);
        assert!(previous <= Some(vote), "the vote decreased from {previous:?} to {vote}");
        *self.inner.voted_at.lock() = None;
        self.change(|done| Change::Vote { vote, done }).await?;
        *self.inner.voted_at.lock() = Some(Instant::now());
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        *self.inner.committed.write() = committed;
        *self.inner.unsaved_commit.lock() = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(*self.inner.committed.read())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = {
            let mut cache = self.inner.cache.write();
            // A snapshot already covers the purged entries.
            let purged = cache.purged().map(|id| id.index);
            let entries: Vec<Entry> =
                entries.into_iter().filter(|entry| Some(entry.log_id.index) > purged).collect();
            assert_consecutive(cache.last(), &entries);
            // Replication reads the cache, so this comes first.
            self.inner.trail.get().inspect(|trail| note_appended(trail, &entries));
            cache.append(&entries);
            entries
        };
        *self.inner.unsnapshotted_bytes.lock() +=
            entries.iter().map(|entry| entry_bytes(entry) as u64).sum::<u64>();
        self.inner.submit(Change::Append {
            entries,
            cache: Arc::clone(&self.inner.cache),
            flushed: callback,
        });
        Ok(())
    }

    async fn truncate_after(&mut self, previous: Option<LogId>) -> io::Result<()> {
        let since = previous.map_or(0, |id| id.index + 1);
        self.inner.trail.get().inspect(|trail| trail.track(|tracker| tracker.truncate(since)));
        self.inner.cache.write().truncate(since, previous);
        self.change(|done| Change::Truncate { since, done }).await?;
        self.inner.cache.write().truncated(since);
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        // The purge runs beside the writer, and must not overtake queued appends that it covers.
        if !self.inner.cache.read().is_written(log_id.index) {
            self.change(Change::Barrier).await?;
        }
        assert!(!self.inner.cache.read().has_unwritten(log_id.index), "a purge overtook an append");
        // Compare indexes, not ids: an uncommitted entry may have a later term than the snapshot that
        // replaces it.
        let beyond = self.inner.cache.read().last().map(|last| last.index) <= Some(log_id.index);
        self.inner.cache.write().purge(log_id);
        let (log, lock) = (Arc::clone(&self.inner.log), Arc::clone(&self.inner.purging));
        let purge = runtime::blocking(move || {
            let _guard = lock.lock();
            if log.purged() >= Some(position(log_id.index)) {
                return Ok(());
            }
            let meta = vec![(PURGED, Some(wire::log_id_to_pb(log_id).encode_to_vec()))];
            let purged =
                log.write(LogBatch { meta, purge_upto: Some(position(log_id.index)), ..LogBatch::default() });
            purged.inspect_err(|error| tracing::error!(%error, "can't purge the log"))
        });
        if beyond {
            // The next append has to find the log purged, or it would leave a gap.
            purge.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        }
        // Otherwise it runs in the background. If a crash interrupts it, a restart finishes it.
        Ok(())
    }
}
