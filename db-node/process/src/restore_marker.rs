//! Keeps processes off a half-restored data directory, where a missing store would start empty.

use std::io;
use std::path::Path;

/// The subdirectory in which a restore is built, since no rename can replace a target that is a mount point.
/// It is removed last, so it also marks a restore that was killed.
pub const RESTORE_STAGING: &str = ".restoring";

/// Checks a cluster's data directory before any process uses it.
///
/// # Errors
/// A restore into it is running, or was killed.
pub fn refuse_unfinished_restore(data: &Path) -> io::Result<()> {
    let why = "a restore into it has not finished; if it was killed, empty the directory and restore again";
    if data.join(RESTORE_STAGING).exists() { Err(io::Error::other(why)) } else { Ok(()) }
}
