//! The disk under a WAL: real or simulated.

use std::fmt::Debug;
use std::ops::Range;

use agora_storage::{Log, LogBatch, StorageError};

use super::batch::Queue;
use super::health::DiskHealth;

/// A durable log of opaque entries by position, with key-value metadata.
pub trait LogDisk: Debug + Send + Sync {
    /// See [`Log::write`].
    fn write(&self, batch: LogBatch) -> Result<(), StorageError>;
    /// See [`Log::sync`].
    fn sync(&self) -> Result<(), StorageError>;
    /// See [`Log::vouch`]. Simulated disks never corrupt data.
    fn vouch(&self) {}
    /// See [`Log::read`].
    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Vec<u8>)>, StorageError>;
    /// See [`Log::first`].
    fn first(&self) -> Option<u64>;
    /// See [`Log::last`].
    fn last(&self) -> Option<u64>;
    /// See [`Log::purged`].
    fn purged(&self) -> Option<u64>;
    /// See [`Log::meta`].
    fn meta(&self, name: &str) -> Option<Vec<u8>>;
    /// See [`Log::disk_bytes`]. Simulated disks are never full.
    fn disk_bytes(&self) -> u64 {
        0
    }
    /// A simulated disk starts a task in place of the writer's thread, and returns its queue.
    fn simulated_writer(&self, _health: &DiskHealth) -> Option<Queue> {
        None
    }
}

impl LogDisk for Log {
    fn write(&self, batch: LogBatch) -> Result<(), StorageError> {
        Log::write(self, batch)
    }

    fn sync(&self) -> Result<(), StorageError> {
        Log::sync(self)
    }

    fn vouch(&self) {
        Log::vouch(self);
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Vec<u8>)>, StorageError> {
        Log::read(self, range, max_bytes)
    }

    fn first(&self) -> Option<u64> {
        Log::first(self)
    }

    fn last(&self) -> Option<u64> {
        Log::last(self)
    }

    fn purged(&self) -> Option<u64> {
        Log::purged(self)
    }

    fn meta(&self, name: &str) -> Option<Vec<u8>> {
        Log::meta(self, name)
    }

    fn disk_bytes(&self) -> u64 {
        Log::disk_bytes(self)
    }
}
