//! The write-ahead log: contiguous opaque entries and a few metadata values, updated atomically.
//!
//! The log is a series of append-only segments, each a file or a sled database. A batch is one checksummed
//! frame, and one fdatasync makes all earlier frames durable. The index is kept in memory, and rebuilt from
//! the segments at startup. Each segment starts with the log's bounds and metadata, so earlier segments can
//! be deleted once their entries are purged.

mod file_segment;
mod frame;
mod high_water;
mod index;
mod ops;
mod recover;
mod scrub;
mod segment;
mod sled_segment;

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeBounds;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use agora_sabotage::Guarantee;

use crate::error::StorageError;
use crate::lock::DirectoryLock;
use crate::sync::sync_directory;
use file_segment::FileSegment;
use high_water::HighWater;
use index::Index;
pub use segment::Medium;
use segment::{Address, Segment};
use sled_segment::SledSegment;

const ENTRY_BYTES_MAX: usize = 256 << 20;
/// A member that catches up may write all that its peers retained for it, up to 1 GiB, in one batch.
const BATCH_BYTES_MAX: usize = 2 << 30;

/// An atomic change of the log, applied in field order. Only the deletion of purged segments may lag.
#[derive(Clone, Debug, Default)]
pub struct LogBatch {
    /// Metadata values to set, or to remove if `None`.
    pub meta: Vec<(&'static str, Option<Vec<u8>>)>,
    /// Removes all entries above this position.
    pub truncate_after: Option<u64>,
    /// Entries to append. They must directly follow the last remaining entry.
    pub append: Vec<(u64, Vec<u8>)>,
    /// Purges all entries up to and including this position, which may be beyond the last.
    pub purge_upto: Option<u64>,
}

/// A durable log. Cheap to clone; all clones are the same log.
#[derive(Clone, Debug)]
pub struct Log {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    directory: PathBuf,
    lock: Arc<DirectoryLock>,
    /// The medium of new segments.
    medium: Medium,
    segments: Mutex<Segments>,
    /// Serializes the deletion of segments. It holds the obsolete ones that recovery has skipped.
    removing: Mutex<Vec<Address>>,
}

#[derive(Debug)]
struct Segments {
    index: Index,
    /// By number, without gaps. All but the last are complete and durable.
    all: BTreeMap<u64, Arc<dyn Segment>>,
    /// The last segment, and the offset of its next frame.
    active: Arc<dyn Segment>,
    end: u64,
    /// The active segment's durable offset.
    durable: u64,
    /// A sync failed. The disk's contents are now unknown, and no later sync can be trusted.
    failed: bool,
    high_water: Option<HighWater>,
}

impl Log {
    pub(crate) fn create(
        directory: PathBuf,
        lock: Arc<DirectoryLock>,
        medium: Medium,
    ) -> Result<Log, StorageError> {
        fs::create_dir_all(&directory).map_err(StorageError::io(&lock.path, "create the log"))?;
        let index = Index::default();
        let address =
            Address { data_dir: lock.path.clone(), directory: directory.clone(), number: 1, medium };
        let (active, end) = begin_segment(address, &index)?;
        let all = BTreeMap::from([(1, Arc::clone(&active))]);
        let segments = Segments { index, all, active, end, durable: end, failed: false, high_water: None };
        Ok(Log::new(directory, lock, segments, Vec::new(), medium))
    }

    /// Recovers an existing log. New segments use `medium`.
    pub(crate) fn open(
        directory: PathBuf,
        lock: Arc<DirectoryLock>,
        medium: Medium,
    ) -> Result<Log, StorageError> {
        let (segments, obsolete) = recover::recover(&directory, &lock.path)?;
        Ok(Log::new(directory, lock, segments, obsolete, medium))
    }

    fn new(
        directory: PathBuf,
        lock: Arc<DirectoryLock>,
        segments: Segments,
        obsolete: Vec<Address>,
        medium: Medium,
    ) -> Log {
        let (segments, removing) = (Mutex::new(segments), Mutex::new(obsolete));
        Log { inner: Arc::new(Inner { directory, lock, medium, segments, removing }) }
    }

    /// Writes a batch atomically. It is durable after the next [`Log::sync`].
    ///
    /// # Errors
    /// `Gap` if the entries are not contiguous, `TooLarge`, or the disk failed. Nothing is changed, unless
    /// only the deletion of purged segments failed; the next purge retries that.
    pub fn write(&self, batch: LogBatch) -> Result<(), StorageError> {
        let mut segments = self.segments();
        self.check_disk(&segments)?;
        let mut frame = self.encode(&segments.index, &batch)?;
        if segments.active.is_full(segments.end) || segments.active.medium() != self.inner.medium {
            self.roll(&mut segments)?;
        }
        self.reserve(&mut segments, frame.len())?;
        let (number, end) = (segments.active.number(), segments.end);
        frame::seal(&mut frame, number, segments.durable);
        segments.active.write(&frame, end)?;
        let ops = frame::payload(&frame);
        for op in ops::read(ops) {
            // These cannot fail: `encode` validated the batch.
            let op = op.map_err(|why| self.corrupt(&why.to_string()))?;
            let at = (number, end + frame::HEADER_BYTES as u64);
            segments.index.apply(op, ops, at).map_err(|why| self.corrupt(&why.to_string()))?;
        }
        segments.end += frame.len() as u64;
        drop(segments);
        if batch.purge_upto.is_some() { self.remove_purged() } else { Ok(()) }
    }

    /// Validates a batch and encodes it as an unsealed frame.
    fn encode(&self, index: &Index, batch: &LogBatch) -> Result<Vec<u8>, StorageError> {
        let mut ops =
            frame::begin(128 + batch.append.iter().map(|(_, bytes)| bytes.len() + 16).sum::<usize>());
        for (name, value) in &batch.meta {
            ops::put_meta(&mut ops, name, value.as_deref());
        }
        if let Some(position) = batch.truncate_after {
            ops::put_truncate(&mut ops, position);
        }
        let last = index.last().map(|last| batch.truncate_after.map_or(last, |after| last.min(after)));
        let last = last.filter(|last| Some(*last) >= index.first());
        // A purge beyond the end goes first, so that later entries can follow it. The entries it covers are
        // skipped.
        let purged_first = batch.purge_upto.filter(|upto| last.is_none_or(|last| *upto > last));
        if let Some(position) = purged_first {
            ops::put_purge(&mut ops, position);
        }
        let mut before = last.max(index.purged()).max(purged_first);
        for (position, bytes) in batch.append.iter().filter(|(position, _)| Some(*position) > purged_first) {
            let directory = || self.inner.lock.path.clone();
            if let Some(expected) = before.map(|before| before + 1)
                && *position != expected
            {
                return Err(StorageError::Gap { directory: directory(), at: *position, expected });
            }
            if bytes.len() > ENTRY_BYTES_MAX || ops.len() + bytes.len() > BATCH_BYTES_MAX {
                return Err(StorageError::TooLarge { directory: directory(), bytes: bytes.len() });
            }
            ops::put_append(&mut ops, *position, bytes);
            before = Some(*position);
        }
        if let Some(position) = batch.purge_upto.filter(|_| purged_first.is_none()) {
            ops::put_purge(&mut ops, position);
        }
        Ok(ops)
    }

    /// Preallocates space for a frame, and for a sync marker or end-of-segment frame after it. Syncs only if
    /// hundreds of kilobytes were written since the last sync.
    fn reserve(&self, segments: &mut Segments, length: usize) -> Result<(), StorageError> {
        let end = segments.end + (length + frame::HEADER_BYTES + 1) as u64;
        if segments.active.grow_for(end)? { Ok(()) } else { self.sync_active(segments) }
    }

    /// Syncs and ends the active segment, and starts the next. In a deleted directory, the active one grows instead.
    fn roll(&self, segments: &mut Segments) -> Result<(), StorageError> {
        let rolled = self.inner.lock.condition.unless_deleted(|| self.switch_segment(segments));
        // Once a partial new segment exists, the previous one must take no more frames.
        segments.failed |= rolled.is_err();
        rolled
    }

    fn switch_segment(&self, segments: &mut Segments) -> Result<(), StorageError> {
        self.reserve(segments, 0)?;
        self.sync_active(segments)?;
        let number = segments.active.number() + 1;
        let Inner { directory, lock, medium, .. } = &*self.inner;
        let address =
            Address { data_dir: lock.path.clone(), directory: directory.clone(), number, medium: *medium };
        let (active, end) = begin_segment(address, &segments.index)?;
        end_segment(&*segments.active, segments.end)?;
        segments.all.insert(number, Arc::clone(&active));
        (segments.active, segments.end, segments.durable) = (active, end, end);
        Ok(())
    }

    /// Deletes fully purged segments, oldest first, so that an interruption leaves no gap. Blocks no other
    /// caller, except for one sync in sled.
    pub fn remove_purged(&self) -> Result<(), StorageError> {
        let mut obsolete = self.inner.removing.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(address) = obsolete.last() {
            self.inner.lock.condition.unless_deleted(|| address.remove())?;
            obsolete.pop();
        }
        let segments = self.segments();
        let needed =
            segments.index.first_segment().unwrap_or(segments.active.number()).min(segments.active.number());
        let purged: Vec<_> = segments.all.range(..needed).map(|(_, segment)| Arc::clone(segment)).collect();
        if purged.is_empty() {
            return Ok(());
        }
        // The purge must be durable first, or the missing segments would look like corruption.
        let (active, end) = (Arc::clone(&segments.active), segments.end);
        drop(segments);
        let outcome = active.sync_concurrently(end);
        self.synced(&mut self.segments(), active.number(), end, outcome)?;
        for segment in purged {
            self.inner.lock.condition.unless_deleted(|| segment.remove())?;
            self.segments().all.remove(&segment.number());
        }
        Ok(())
    }

    fn sync_active(&self, segments: &mut Segments) -> Result<(), StorageError> {
        let synced = segments.active.sync(segments.end);
        self.synced(segments, segments.active.number(), segments.end, synced)
    }

    /// Records the outcome of syncing segment `number` up to `upto`.
    fn synced(
        &self,
        segments: &mut Segments,
        number: u64,
        upto: u64,
        outcome: Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        outcome.inspect_err(|_| segments.failed = true)?;
        // The kernel reports an error only once, so a concurrent sync may have consumed it.
        self.check_disk(segments)?;
        if segments.active.number() == number {
            segments.durable = segments.durable.max(upto);
            if let Some(mark) = &segments.high_water {
                // Best effort. A failing disk will fail the next write too.
                let _ = mark.set(number, segments.durable);
            }
        }
        Ok(())
    }

    /// Makes all earlier writes durable, with one fdatasync. Blocks.
    ///
    /// # Errors
    /// The disk failed. Unsynced writes may be lost, and all later writes and syncs fail.
    pub fn sync(&self) -> Result<(), StorageError> {
        if agora_sabotage::breaks(Guarantee::Durability) {
            return Ok(());
        }
        let segments = self.segments();
        self.check_disk(&segments)?;
        let (active, end) = (Arc::clone(&segments.active), segments.end);
        // Spares a log with a mark, which would give this bug away before the checkers can find it.
        let may_fake = active.medium() == Medium::Files && segments.high_water.is_none();
        drop(segments);
        let is_faked = agora_sabotage::fakes_fsync() && may_fake;
        let outcome = if is_faked { Ok(()) } else { active.sync(end) };
        self.synced(&mut self.segments(), active.number(), end, outcome)
    }

    /// Records the durable end in a second file after each sync, so that recovery takes no acknowledged write for a
    /// torn one.
    ///
    /// # Errors
    /// The file can't be created.
    pub fn keep_high_water_mark(&self) -> Result<(), StorageError> {
        let failed = StorageError::io(&self.inner.lock.path, "write the log");
        self.segments().high_water = Some(HighWater::open(&self.inner.directory).map_err(failed)?);
        Ok(())
    }

    /// Writes a sync marker: an empty frame with the durable offset, which the next frame overwrites. Call it
    /// when the log goes idle. Without a later frame, corruption of the last acknowledged write looks like a
    /// torn write and is discarded.
    pub fn vouch(&self) {
        let (segments, mut empty) = (self.segments(), frame::begin(0));
        frame::seal(&mut empty, segments.active.number(), segments.durable);
        if !segments.failed {
            // Best effort. A failing disk will fail the next write too.
            let _ = segments.active.mark_durable(&empty, segments.end);
        }
    }

    /// Reads a range in order, up to about `max_bytes`. Returns at least one entry if the range has any.
    ///
    /// # Errors
    /// `Damaged` if an entry fails its checksum.
    pub fn read(
        &self,
        range: impl RangeBounds<u64>,
        max_bytes: usize,
    ) -> Result<Vec<(u64, Vec<u8>)>, StorageError> {
        let note = |error: &StorageError| self.inner.lock.condition.note_damage(error);
        let mut entries: Vec<(u64, Vec<u8>)> = Vec::new();
        // Holding the segments keeps them readable during a concurrent purge.
        for (position, location, segment) in self.locations(&range, max_bytes) {
            let bytes = segment.read(location.offset, location.length as usize).inspect_err(note)?;
            if crc32fast::hash(&bytes) != location.checksum {
                let what = format!("the entry at log position {position} does not match its checksum");
                return Err(self.corrupt(&what)).inspect_err(note);
            }
            entries.push((position, bytes));
        }
        Ok(entries)
    }

    fn locations(
        &self,
        range: &impl RangeBounds<u64>,
        max_bytes: usize,
    ) -> Vec<(u64, index::Location, Arc<dyn Segment>)> {
        let segments = self.segments();
        let mut bytes = 0;
        let mut found = Vec::new();
        for (position, location) in segments.index.within(range) {
            let Some(segment) = segments.all.get(&location.segment) else { break };
            found.push((position, location, Arc::clone(segment)));
            bytes += location.length as usize;
            if bytes >= max_bytes {
                break;
            }
        }
        found
    }

    /// The first position, or `None` if the log is empty.
    pub fn first(&self) -> Option<u64> {
        self.segments().index.first()
    }

    /// The last position, or `None` if the log is empty.
    pub fn last(&self) -> Option<u64> {
        self.segments().index.last()
    }

    /// The last position that was purged.
    pub fn purged(&self) -> Option<u64> {
        self.segments().index.purged()
    }

    /// A metadata value.
    pub fn meta(&self, name: &str) -> Option<Vec<u8>> {
        self.segments().index.meta(name).map(<[u8]>::to_vec)
    }

    /// Bytes on disk.
    pub fn disk_bytes(&self) -> u64 {
        self.segments().all.values().map(|segment| segment.disk_bytes()).sum()
    }

    /// Notices if the active segment was deleted.
    pub(crate) fn require_files(&self) {
        let segments = self.segments();
        self.inner.lock.condition.require(&segments.active.address().path());
    }

    fn segments(&self) -> MutexGuard<'_, Segments> {
        self.inner.segments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check_disk(&self, segments: &Segments) -> Result<(), StorageError> {
        let again = || std::io::Error::other("its disk has failed before");
        if segments.failed {
            Err(StorageError::io(&self.inner.lock.path, "write the log")(again()))
        } else {
            Ok(())
        }
    }

    fn corrupt(&self, what: &str) -> StorageError {
        StorageError::corrupt(&self.inner.lock.path, what)
    }
}

/// Creates a segment with a durable first frame. Returns it and the offset of its next frame.
fn begin_segment(address: Address, index: &Index) -> Result<(Arc<dyn Segment>, u64), StorageError> {
    agora_sabotage::room().map_err(address.failed("create a log segment"))?;
    let segment: Arc<dyn Segment> = match address.medium {
        Medium::Files => Arc::new(FileSegment::create(address.clone())?),
        Medium::Sled => Arc::new(SledSegment::create(address.clone())?),
    };
    let mut first = frame::begin(1024);
    index.put_summary(&mut first);
    if address.medium == Medium::Files {
        ops::put_margin(&mut first, file_segment::MARGIN_BYTES);
    }
    frame::seal(&mut first, address.number, 0);
    let end = first.len() as u64;
    if !segment.grow_for(end)? {
        segment.sync(0)?;
    }
    segment.write(&first, 0)?;
    segment.sync(end)?;
    sync_directory(&address.directory)?;
    Ok((segment, end))
}

/// Marks a durable segment as having a successor, so that the successor's loss is detected.
fn end_segment(segment: &dyn Segment, end: u64) -> Result<(), StorageError> {
    let mut last = frame::begin(1);
    ops::put_end(&mut last);
    frame::seal(&mut last, segment.number(), end);
    if !segment.grow_for(end + last.len() as u64)? {
        segment.sync(end)?;
    }
    segment.finish(&last, end)
}
