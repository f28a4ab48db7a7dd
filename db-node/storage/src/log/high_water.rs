//! The log's durable end, kept outside its segments. It exposes a corrupt last write, a zeroed tail or a stale segment.
//!
//! It is a lower bound, so it needs no fsync, and an unreadable one is ignored.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::error::again;
use crate::names::HIGH_WATER;

#[derive(Debug)]
pub(super) struct HighWater(File);

impl HighWater {
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(directory.join(HIGH_WATER))
            .map(HighWater)
    }

    pub(super) fn set(&self, segment: u64, offset: u64) -> io::Result<()> {
        self.0.write_all_at([segment, offset, !segment, !offset].map(u64::to_be_bytes).as_flattened(), 0)
    }
}

/// A segment's number, and an offset up to which it was durable.
pub(super) fn read(directory: &Path) -> Option<(u64, u64)> {
    let bytes = again(|| fs::read(directory.join(HIGH_WATER))).ok()?;
    let [segment, offset, not_segment, not_offset] =
        bytes.as_chunks().0.first_chunk()?.map(u64::from_be_bytes);
    (segment == !not_segment && offset == !not_offset).then_some((segment, offset))
}
