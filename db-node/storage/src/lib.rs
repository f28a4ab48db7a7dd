//! A write-ahead log (WAL), a checkpointed state store and a history store.
//!
//! A node's data directory holds an identity file, a lock file, and:
//! - `log/`: the WAL's segments. A write is acknowledged after their fdatasync.
//! - `state-N/`: a checkpoint and a journal of later changes, synced lazily because the WAL can be replayed.
//!   The checkpoint is the manifest `base` and its parts `base-0`, `base-1` and so on. The journal is a sled
//!   database, with large batches in `bulk`. Compaction merges both into `state-N+1/`, and hard-links
//!   unchanged parts.
//! - `history-ID/`: the tables that outgrow RAM.
//! - `damaged`, once corruption was found.
//! - `position`, by which it is compared with other copies, and `repairs/`, once the node has repaired itself.
//!
//! The caller chooses the WAL's [`Medium`]: sled about doubles the sync latency of plain files. Checkpoints avoid
//! sled, which takes almost three times the space even for sorted input, and never returns it.
//!
//! Guarantees:
//! - A [`LogBatch`] is atomic across crashes.
//! - Writes that precede a successful [`Log::sync`] survive kill -9 and power loss.
//! - A state and its applied position change atomically.
//! - A corrupt or foreign directory is refused with an error that names it and the remedy. It is never
//!   silently reinitialized.
//! - A directory has a unique, permanent [`DiskId`], which reveals a node that restarts empty after it has
//!   voted.
//!
//! This crate knows nothing of replication or the marketplace. All functions block, so async callers use a
//! dedicated thread.

mod condition;
mod copies;
mod database;
mod directory;
mod error;
mod free_space;
mod history;
mod identity;
mod identity_file;
mod large_file;
mod lock;
mod log;
mod names;
mod repairs;
mod state;
mod sync;
mod sync_window;
mod uncached;

pub use copies::{copies_of, copy_data, position_of};
pub use directory::Directory;
pub use error::{REMEDIES, StorageError};
pub use free_space::{check_room, disk_space, make_sure_of_room, unwritable_because};
pub use history::{HistoryDb, HistoryReader, copy_histories};
pub use identity::{DiskId, Identity};
pub use large_file::LargeFile;
pub use log::{Log, LogBatch, Medium};
pub use repairs::Repair;
pub use state::{Block, Compaction, HISTORY_CACHE_BYTES, KeyValue, StagedState, StateStore};
pub use sync::syncs;
