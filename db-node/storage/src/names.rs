//! The names in a data directory that several modules need.

/// The file that an open directory keeps locked.
pub(crate) const LOCK: &str = "lock";
/// The subdirectory for temporary files. Each start clears it.
pub(crate) const SCRATCH: &str = "scratch";
