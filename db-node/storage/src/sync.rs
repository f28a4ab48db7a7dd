//! All fsyncs go through here, to be counted and timed.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::error::StorageError;

static SYNCS: AtomicU64 = AtomicU64::new(0);

/// The number of fsync and fdatasync calls that this process has made for its data directories.
pub fn syncs() -> u64 {
    SYNCS.load(Ordering::Relaxed)
}

/// fdatasync.
pub(crate) fn sync_data(file: &File) -> io::Result<()> {
    measured(|| file.sync_data())
}

/// fsync.
pub(crate) fn sync_all(file: &File) -> io::Result<()> {
    measured(|| file.sync_all())
}

pub(crate) fn sync_directory(directory: &Path) -> Result<(), StorageError> {
    let synced = File::open(directory).and_then(|directory| sync_all(&directory));
    synced.map_err(StorageError::io(directory, "sync the directory"))
}

fn measured(sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    SYNCS.fetch_add(1, Ordering::Relaxed);
    let started = Instant::now();
    let synced = sync();
    metrics::histogram!("agora_fsync_seconds").record(started.elapsed());
    synced
}
