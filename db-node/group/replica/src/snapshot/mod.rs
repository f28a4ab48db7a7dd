//! Snapshot transfer, under both protocols: a [`Source`] cuts a state into checksummed chunks, and a [`Sink`] spools them to a file.
//!
//! A [`Window`] of chunks is in flight. After a broken connection they are sent again, so a transfer resumes where it stopped. A
//! Raft leader pushes the chunks and a broadcast member pulls them.

mod disk_space;
mod file;
mod sink;
mod source;
mod spool;
#[cfg(test)]
mod tests;
mod transfer;

pub use disk_space::needed_bytes;
pub use file::{Progress, SnapshotFile};
pub use sink::Sink;
pub use source::{DAMAGED, Source};
pub use transfer::{RESUME_WITHIN, Window, encode_reply, exchange};
