//! Bounds what sled writes between two fsyncs.
//!
//! sled moves durable pages to the end of its log, and reuses their old place without an fsync, once a whole
//! segment follows the copies. So no whole segment may be written between two fsyncs. sled does not report
//! what it writes: the bound comes from a model of sled 0.34.7 under ascending keys, and debug builds check
//! it against the file.

use std::fs::File;
use std::os::unix::fs::FileExt;

const SEGMENT_BYTES: u64 = 512 << 10;
/// A leaf splits at this many values, and its left half keeps [`LEAF_VALUES`].
const SPLIT_VALUES: u64 = 17;
const LEAF_VALUES: u64 = 9;
const INDEX_PAGE_BYTES: u64 = 4 << 10;
/// A value's key and framing.
const OVERHEAD_BYTES: u64 = 32;
/// The limit for small values.
const WRITES_MAX: u64 = 40;

/// A write to sled.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Write {
    /// Inserts a value of this many bytes.
    Insert(usize),
    /// It may merge pages, so it takes a window of its own.
    Remove,
}

/// The writes since the last fsync.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncWindow {
    written: u64,
    synced: u64,
    /// In the whole database, since the cleaner may move any page.
    largest_value: usize,
    /// The newest segment at the last flush.
    segment: Option<u64>,
}

impl SyncWindow {
    /// For an existing database. Recovery writes too, so the window starts full.
    pub(crate) fn reopened(largest_value: usize) -> Self {
        SyncWindow { written: WRITES_MAX, largest_value, ..SyncWindow::default() }
    }

    pub(crate) fn has_room(&self, write: Write) -> bool {
        let after = self.after(write);
        let writes = after.written - after.synced;
        self.written == self.synced
            || (writes <= WRITES_MAX && log_bytes_max(writes, after.largest_value) < SEGMENT_BYTES)
    }

    pub(crate) fn record(&mut self, write: Write) {
        assert!(self.has_room(write), "{write:?} needs an fsync first: {self:?}");
        *self = self.after(write);
    }

    fn after(self, write: Write) -> Self {
        let (writes, bytes) = match write {
            Write::Insert(bytes) => (1, bytes),
            Write::Remove => (WRITES_MAX, 0),
        };
        SyncWindow { written: self.written + writes, largest_value: self.largest_value.max(bytes), ..self }
    }

    /// Call after a flush, before any further write. Returns the mark for [`SyncWindow::synced`].
    pub(crate) fn flushed(&mut self, file: &File) -> u64 {
        if cfg!(debug_assertions) {
            let before = std::mem::replace(&mut self.segment, newest_segment(file));
            let is_bounded = before.is_none_or(|before| self.segment <= Some(before + 1));
            assert!(is_bounded, "sled wrote a whole segment without an fsync: {self:?}");
        }
        self.written
    }

    pub(crate) fn synced(&mut self, mark: u64) {
        self.synced = self.synced.max(mark);
    }
}

/// How far this many inserts can advance sled's log.
fn log_bytes_max(inserts: u64, largest_value: usize) -> u64 {
    let value = largest_value as u64 + OVERHEAD_BYTES;
    let leaf = LEAF_VALUES * value;
    // A split replaces a page and its parent, and the cleaner moves one page with each replacement.
    let split = |page| page + INDEX_PAGE_BYTES + 2 * leaf;
    let leaf_splits = inserts / LEAF_VALUES + 1;
    // A page that does not fit leaves the rest of its segment empty.
    let padding = leaf;
    inserts * value + leaf_splits * split(SPLIT_VALUES * value) + split(INDEX_PAGE_BYTES) + padding
}

/// Reads sled's segment headers: a checksum, the segment's log offset, and the stable offset, all inverted.
fn newest_segment(file: &File) -> Option<u64> {
    let number = |offset| {
        let mut header = [0; 20];
        crate::error::again(|| file.read_exact_at(&mut header, offset)).ok()?;
        let (checksum, offsets) = header.split_first_chunk()?;
        let start = u64::from_le_bytes(*offsets.first_chunk()?) ^ (u64::MAX >> 1);
        (!u32::from_le_bytes(*checksum) == crc32fast::hash(offsets)).then_some(start / SEGMENT_BYTES)
    };
    (0..file.metadata().ok()?.len()).step_by(SEGMENT_BYTES as usize).filter_map(number).max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::database::{DATABASE_FILE, Database, PIECE_BYTES, STATE};

    #[test]
    fn a_window_holds_40_small_values_or_17_pieces_or_one_removal() {
        for (write, room) in [(Write::Insert(500), 40), (Write::Insert(PIECE_BYTES), 17), (Write::Remove, 1)]
        {
            let mut window = SyncWindow::default();
            (0..room).for_each(|_| window.record(write));
            assert!(!window.has_room(write), "{write:?}");
        }
    }

    #[test]
    fn sled_writes_no_whole_segment_between_fsyncs() {
        // The first two are nearly the largest values that get 40 and 17 writes.
        for sizes in [[1900, 1900], [4400, 4400], [PIECE_BYTES, 100]] {
            let root = tempfile::tempdir().unwrap();
            let database = Database::create(root.path(), root.path(), &STATE).unwrap();
            let (file, mut segment) = (File::open(root.path().join(DATABASE_FILE)).unwrap(), 0);
            for key in 0..4000_usize {
                let value = vec![7; sizes[key / 500 % 2]];
                let write = Write::Insert(value.len());
                if !database.has_room(write) {
                    database.sync().unwrap();
                    let before = std::mem::replace(&mut segment, newest_segment(&file).unwrap());
                    assert!(segment <= before + 1, "{sizes:?}, key {key}");
                }
                database.write(write, |sled| sled.insert(key.to_be_bytes(), value)).unwrap();
            }
            assert!(segment > 30, "{sizes:?} filled only {segment} segments");
        }
    }
}
