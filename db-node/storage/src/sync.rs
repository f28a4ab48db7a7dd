//! The one place where the disk is waited for, so that what that costs can be counted.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

static SYNCS: AtomicU64 = AtomicU64::new(0);

/// How often this process has made a file or a directory of a data directory durable.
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

fn measured(sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    SYNCS.fetch_add(1, Ordering::Relaxed);
    let started = Instant::now();
    let synced = sync();
    metrics::histogram!("agora_fsync_seconds").record(started.elapsed());
    synced
}
