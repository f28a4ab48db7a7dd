//! A durable log in files or in sled, and a state store over dense files and sled.
//!
//! A node's data directory holds an identity file, a lock, the segments of the log in `log/`, whose fdatasync is what an
//! acknowledged write waits for, and a state in `state-N/`, which is written without waiting because the log can rebuild
//! what it lacks: in `base-0`, `base-1` and so on, which `base` lists, all records as they once were, and in a sled database what
//! has changed since, or, of a large batch, where it lies in `bulk`. When that has become much, base and changes together become
//! the base of `state-N+1/`; files without changes are linked, not written again.
//!
//! The log is in plain files unless sled is asked for ([`Medium`]), which makes each sync take about twice as long. A base is not in
//! sled because sled takes almost three times as much for the same records even if it gets them in order, and gives nothing
//! back.
//!
//! What holds:
//! - a [`LogBatch`] is on disk as a whole or not at all, whenever the process dies;
//! - what [`Log::sync`] returned for is still there after kill -9 and power loss;
//! - a state and the position it was applied up to are never apart;
//! - a directory that is damaged, or that belongs to another node, is refused with a message that names it and the ways
//!   out; it is never silently started afresh;
//! - a directory keeps the [`DiskId`] that it was created with, and no other directory has it: a node that starts empty in
//!   the place of one that had promised something is known by that.
//!
//! It knows no protocol and no marketplace. All functions block: async callers use a thread of their own.

mod database;
mod directory;
mod error;
mod identity;
mod large_file;
mod log;
mod state;
mod sync;
mod sync_window;

pub use directory::Directory;
pub use error::StorageError;
pub use identity::{DiskId, Identity};
pub use large_file::LargeFile;
pub use log::{Log, LogBatch, Medium};
pub use state::{Block, Compaction, KeyValue, StagedState, StateStore, make_sure_of_room};
pub use sync::syncs;
