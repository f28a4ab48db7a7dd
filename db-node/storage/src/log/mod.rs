//! The log: contiguous entries of opaque bytes by position, and a few named values beside them, changed together.
//!
//! It lies in segments, which are files or sled databases, and only ever written at their end: a frame for each batch of changes. A
//! frame counts as a whole or not at all, by its checksum. What the log holds, and where, is kept in memory, and found again at the
//! start by reading the segments; one fdatasync makes all frames before it durable. A segment begins with all that is known besides
//! entries, so those before it can go once their entries are purged.

mod file_segment;
mod frame;
mod index;
mod ops;
mod recover;
mod segment;
mod sled_segment;

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeBounds;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use agora_sabotage::Promise;

use crate::directory::Held;
use crate::error::StorageError;
use crate::identity::sync_directory;
use index::Index;
pub use segment::Medium;
use segment::{Address, Segment};

/// The largest entry.
const ENTRY_BYTES_MAX: usize = 256 << 20;
/// The largest batch. A member that was away for long writes all that others have kept for it, up to a gibibyte, at once.
const BATCH_BYTES_MAX: usize = 2 << 30;

/// Changes to the log that take effect as a whole, in the order of the fields; only the removal of purged entries may lag.
#[derive(Clone, Debug, Default)]
pub struct LogBatch {
    /// Named values to set, or (None) to remove.
    pub meta: Vec<(&'static str, Option<Vec<u8>>)>,
    /// Removes all entries above this position.
    pub truncate_after: Option<u64>,
    /// Entries to append, contiguous, behind the last that is left.
    pub append: Vec<(u64, Vec<u8>)>,
    /// Forgets all entries up to and including this position, which may lie beyond the last.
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
    held: Arc<Held>,
    /// Of new segments.
    medium: Medium,
    segments: Mutex<Segments>,
    /// Held by who removes segments.
    removing: Mutex<()>,
}

#[derive(Debug)]
struct Segments {
    index: Index,
    /// By number, without gaps. All but the last are complete and durable.
    all: BTreeMap<u64, Arc<dyn Segment>>,
    /// The last of them, and where its next frame goes.
    active: Arc<dyn Segment>,
    end: u64,
    /// Up to where the last one is durable.
    durable: u64,
    /// A sync has failed: what is on the disk is not known any more, and no later sync can tell.
    failed: bool,
}

impl Log {
    /// A new log in a directory of its own.
    pub(crate) fn create(directory: PathBuf, held: Arc<Held>, medium: Medium) -> Result<Log, StorageError> {
        fs::create_dir_all(&directory).map_err(StorageError::io(&held.path, "create the log"))?;
        let index = Index::default();
        let address = Address { home: held.path.clone(), directory: directory.clone(), number: 1, medium };
        let (active, end) = begin_segment(address, &index)?;
        let all = BTreeMap::from([(1, Arc::clone(&active))]);
        let segments = Segments { index, all, active, end, durable: end, failed: false };
        Ok(Log::over(directory, held, segments, medium))
    }

    /// The log that was created there. It goes on in this medium, whichever it has so far.
    pub(crate) fn open(directory: PathBuf, held: Arc<Held>, medium: Medium) -> Result<Log, StorageError> {
        let segments = recover::recover(&directory, &held.path)?;
        Ok(Log::over(directory, held, segments, medium))
    }

    fn over(directory: PathBuf, held: Arc<Held>, segments: Segments, medium: Medium) -> Log {
        let (segments, removing) = (Mutex::new(segments), Mutex::default());
        Log { inner: Arc::new(Inner { directory, held, medium, segments, removing }) }
    }

    /// Makes changes, all or none of which survive a crash; they are durable after the next [`Log::sync`].
    ///
    /// # Errors
    /// `Gap` if the entries are not contiguous, `TooLarge`, or the disk failed. Nothing was changed, unless it was the
    /// removal of purged entries that failed: then the next purge goes on with it.
    pub fn write(&self, batch: LogBatch) -> Result<(), StorageError> {
        let mut segments = self.segments();
        self.check_disk(&segments)?;
        let mut frame = self.checked(&segments.index, &batch)?;
        if segments.active.is_full(segments.end) || segments.active.medium() != self.inner.medium {
            let rolled = self.roll(&mut segments);
            // What is left of a half begun segment must not be followed by frames in the one before.
            segments.failed |= rolled.is_err();
            rolled?;
        }
        self.make_room(&mut segments, frame.len())?;
        let (number, end) = (segments.active.number(), segments.end);
        frame::seal(&mut frame, number, segments.durable);
        segments.active.write(&frame, end)?;
        let ops = frame::payload(&frame);
        for op in ops::read(ops) {
            // These can't fail: they were checked before they were put there.
            let op = op.map_err(|why| self.damaged(&why))?;
            let at = (number, end + frame::HEADER_BYTES as u64);
            segments.index.apply(op, ops, at).map_err(|why| self.damaged(&why))?;
        }
        segments.end += frame.len() as u64;
        drop(segments);
        if batch.purge_upto.is_some() { self.remove_purged() } else { Ok(()) }
    }

    /// The changes as a frame without its header, in the order in which they are made.
    fn checked(&self, index: &Index, batch: &LogBatch) -> Result<Vec<u8>, StorageError> {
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
        // A purge beyond the end makes room for entries that follow it, and not for the entries before.
        let purged_first = batch.purge_upto.filter(|upto| last.is_none_or(|last| *upto > last));
        if let Some(position) = purged_first {
            ops::put_purge(&mut ops, position);
        }
        let mut before = last.max(index.purged()).max(purged_first);
        for (position, bytes) in batch.append.iter().filter(|(position, _)| Some(*position) > purged_first) {
            let directory = || self.inner.held.path.clone();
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

    /// Sees to it that a frame of this length may be written, and behind it one that vouches for it or ends the segment. It
    /// waits for the disk only if hundreds of kilobytes have come since the last sync.
    fn make_room(&self, segments: &mut Segments, length: usize) -> Result<(), StorageError> {
        let end = segments.end + (length + frame::HEADER_BYTES + 1) as u64;
        if segments.active.grow_for(end)? { Ok(()) } else { self.sync_active(segments) }
    }

    /// Ends the active segment and begins another one. All that was written is durable then.
    fn roll(&self, segments: &mut Segments) -> Result<(), StorageError> {
        self.make_room(segments, 0)?;
        self.sync_active(segments)?;
        let number = segments.active.number() + 1;
        let Inner { directory, held, medium, .. } = &*self.inner;
        let address =
            Address { home: held.path.clone(), directory: directory.clone(), number, medium: *medium };
        let (active, end) = begin_segment(address, &segments.index)?;
        end_segment(&*segments.active, segments.end)?;
        segments.all.insert(number, Arc::clone(&active));
        (segments.active, segments.end, segments.durable) = (active, end, end);
        Ok(())
    }

    /// Removes the segments of which nothing is left, the oldest first: whatever interrupts it, the rest is without gaps. Nobody else
    /// waits for it, but in sled for one sync.
    fn remove_purged(&self) -> Result<(), StorageError> {
        let _removing = self.inner.removing.lock().unwrap_or_else(PoisonError::into_inner);
        let segments = self.segments();
        let needed =
            segments.index.first_segment().unwrap_or(segments.active.number()).min(segments.active.number());
        let purged: Vec<_> = segments.all.range(..needed).map(|(_, segment)| Arc::clone(segment)).collect();
        if purged.is_empty() {
            return Ok(());
        }
        // Were the purge lost and the segments gone, the log would seem damaged.
        let (active, end) = (Arc::clone(&segments.active), segments.end);
        drop(segments);
        let outcome = active.sync_apart(end);
        self.synced(&mut self.segments(), active.number(), end, outcome)?;
        for segment in purged {
            segment.remove()?;
            self.segments().all.remove(&segment.number());
        }
        Ok(())
    }

    fn sync_active(&self, segments: &mut Segments) -> Result<(), StorageError> {
        let synced = segments.active.sync(segments.end);
        self.synced(segments, segments.active.number(), segments.end, synced)
    }

    /// Takes note of a sync of a segment that covered all up to `upto`.
    fn synced(
        &self,
        segments: &mut Segments,
        number: u64,
        upto: u64,
        outcome: Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        outcome.inspect_err(|_| segments.failed = true)?;
        // The system tells of an error once. Whoever syncs at the same time as the one who was told hears that all is well.
        self.check_disk(segments)?;
        if segments.active.number() == number {
            segments.durable = segments.durable.max(upto);
        }
        Ok(())
    }

    /// Makes everything that was written before this call durable, with one fdatasync. Blocks.
    ///
    /// # Errors
    /// The disk failed; nothing is known then about what was not durable before, and no later write or sync succeeds.
    pub fn sync(&self) -> Result<(), StorageError> {
        if agora_sabotage::breaks(Promise::Durability) {
            return Ok(());
        }
        let segments = self.segments();
        self.check_disk(&segments)?;
        let (active, end) = (Arc::clone(&segments.active), segments.end);
        drop(segments);
        let is_faked = agora_sabotage::fakes_fsync() && active.medium() == Medium::Files;
        let outcome = if is_faked { Ok(()) } else { active.sync(end) };
        self.synced(&mut self.segments(), active.number(), end, outcome)
    }

    /// Says behind the last frame how much is durable, in an empty one that the next takes the place of. Without either, damage to
    /// what was acknowledged last looks like a write that a crash has torn, and is cut off. For who has nothing to write for a while.
    pub fn vouch(&self) {
        let (segments, mut empty) = (self.segments(), frame::begin(0));
        frame::seal(&mut empty, segments.active.number(), segments.durable);
        if !segments.failed {
            // Nothing rests on it. A disk that fails does so again at the next write.
            let _ = segments.active.vouch(&empty, segments.end);
        }
    }

    /// The entries of a range, in order, up to about `max_bytes` of them, but at least one if there is one.
    ///
    /// # Errors
    /// `Damaged` if an entry is not what was written.
    pub fn read(
        &self,
        range: impl RangeBounds<u64>,
        max_bytes: usize,
    ) -> Result<Vec<(u64, Vec<u8>)>, StorageError> {
        let mut entries: Vec<(u64, Vec<u8>)> = Vec::new();
        // What is to be read is looked up first: a segment that is purged meanwhile stays readable while it is held.
        for (position, place, segment) in self.places(&range, max_bytes) {
            let bytes = segment.read(place.offset, place.length as usize)?;
            if crc32fast::hash(&bytes) != place.checksum {
                let what = format!("the entry at log position {position} does not match its checksum");
                return Err(self.damaged(&what));
            }
            entries.push((position, bytes));
        }
        Ok(entries)
    }

    fn places(
        &self,
        range: &impl RangeBounds<u64>,
        max_bytes: usize,
    ) -> Vec<(u64, index::Place, Arc<dyn Segment>)> {
        let segments = self.segments();
        let mut bytes = 0;
        let mut found = Vec::new();
        for (position, place) in segments.index.within(range) {
            let Some(segment) = segments.all.get(&place.segment) else { break };
            found.push((position, place, Arc::clone(segment)));
            bytes += place.length as usize;
            if bytes >= max_bytes {
                break;
            }
        }
        found
    }

    /// The first position that is still there; None if the log is empty.
    pub fn first(&self) -> Option<u64> {
        self.segments().index.first()
    }

    /// The last position; None if the log is empty.
    pub fn last(&self) -> Option<u64> {
        self.segments().index.last()
    }

    /// The last position that was purged.
    pub fn purged(&self) -> Option<u64> {
        self.segments().index.purged()
    }

    /// A named value.
    pub fn meta(&self, name: &str) -> Option<Vec<u8>> {
        self.segments().index.meta(name).map(<[u8]>::to_vec)
    }

    /// Bytes on disk.
    pub fn disk_bytes(&self) -> u64 {
        self.segments().all.values().map(|segment| segment.disk_bytes()).sum()
    }

    fn segments(&self) -> MutexGuard<'_, Segments> {
        self.inner.segments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check_disk(&self, segments: &Segments) -> Result<(), StorageError> {
        let again = || std::io::Error::other("its disk has failed before");
        if segments.failed {
            Err(StorageError::io(&self.inner.held.path, "write the log")(again()))
        } else {
            Ok(())
        }
    }

    fn damaged(&self, what: &str) -> StorageError {
        StorageError::damaged(&self.inner.held.path, what)
    }
}

/// A new segment with its first frame, durable; and where the next frame goes.
fn begin_segment(address: Address, index: &Index) -> Result<(Arc<dyn Segment>, u64), StorageError> {
    let segment = address.clone().create()?;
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

/// Says behind the last frame of a segment, which is durable, that another one follows: from here on its loss is noticed.
fn end_segment(segment: &dyn Segment, end: u64) -> Result<(), StorageError> {
    let mut last = frame::begin(1);
    ops::put_end(&mut last);
    frame::seal(&mut last, segment.number(), end);
    if !segment.grow_for(end + last.len() as u64)? {
        segment.sync(end)?;
    }
    segment.finish(&last, end)
}
