//! How removed rows and replaced files leave the disk.
//!
//! fjall keeps each version of a table, with its files, while an older snapshot of any table is open. It looks for
//! versions to drop only when it compacts that table again, which a quiet node never does. So the engine tracks its
//! snapshots itself.

use std::io;
use std::time::Duration;

use fjall::{AbstractTree, Keyspace, SeqNo};

use super::engine::{Engine, FILE_BYTES};
use crate::error::StorageError;
use crate::free_space::make_sure_of_room;
use crate::uncached::{self, Pace};

const COMPACT: &str = "compact the history store";
/// A table is rewritten once one in this many of its entries is a tombstone. Leveled compaction alone would
/// never pick the tombstones of a queue, which are small and overlap much.
const ENTRIES_PER_TOMBSTONE: u64 = 4;
const RECLAIMED_BYTES_MIN: u64 = 1 << 20;
/// The size of fjall's blocks before compression.
const BLOCK_BYTES: u64 = 4 << 10;
const READERS_POLL: Duration = Duration::from_millis(100);

impl Engine {
    fn oldest_snapshot(&self) -> SeqNo {
        self.snapshots.oldest(&self.database)
    }

    pub(super) fn has_stale_snapshots(&self) -> bool {
        self.oldest_snapshot() < self.database.visible_seqno()
    }

    pub(super) fn release(&self) -> Result<(), StorageError> {
        let oldest = self.oldest_snapshot();
        for keyspace in self.keyspaces(u8::MAX).iter().filter(|it| it.tree.version_free_list_len() > 0) {
            let released = keyspace.tree.get_version_history_lock().maintenance(keyspace.path(), oldest);
            released.map_err(|error| self.failed(COMPACT, error.into()))?;
        }
        Ok(())
    }

    pub(super) fn reclaim(&self) -> Result<bool, StorageError> {
        self.check_compactions()?;
        self.release()?;
        let mut has_compacted = false;
        for keyspace in self.keyspaces(u8::MAX) {
            let is_worth_it = keyspace.tree.tombstone_count() * ENTRIES_PER_TOMBSTONE
                >= keyspace.approximate_len() as u64
                && keyspace.disk_space() >= RECLAIMED_BYTES_MIN;
            if is_worth_it && self.check_rewritable(&keyspace).is_ok() {
                self.rewrite(&keyspace)?;
                has_compacted = true;
            }
        }
        Ok(has_compacted)
    }

    pub(super) fn erase(&self, table: u8, pace: Pace<'_>) -> Result<(), StorageError> {
        let Some(keyspace) = self.latest(table).map(|reader| reader.keyspace) else { return Ok(()) };
        // A rewrite keeps the rows that a snapshot sees.
        self.wait_for_readers(pace)?;
        // An overwritten value leaves no tombstone, so nothing tells whether a table needs this.
        self.check_rewritable(&keyspace)?;
        // A file's last holder deletes it. fjall would delete them all at once, under a lock that reads need.
        let replaced: Vec<_> = keyspace.tree.current_version().iter_tables().cloned().collect();
        self.rewrite(&keyspace)?;
        self.wait_for_readers(pace)?;
        let deleted = replaced.into_iter().try_for_each(|_file| uncached::step(pace));
        deleted.map_err(StorageError::io(&self.condition.path, COMPACT))
    }

    /// Waits until the files that are replaced by now can be deleted, and deletes them.
    fn wait_for_readers(&self, pace: Pace<'_>) -> Result<(), StorageError> {
        let now = self.database.visible_seqno();
        loop {
            uncached::step(pace).map_err(StorageError::io(&self.condition.path, COMPACT))?;
            self.condition.ensure_in_place()?;
            if self.oldest_snapshot() >= now {
                return self.release();
            }
            std::thread::sleep(READERS_POLL);
        }
    }

    fn rewrite(&self, keyspace: &Keyspace) -> Result<(), StorageError> {
        keyspace.tree.major_compact(FILE_BYTES, self.oldest_snapshot()).map_err(|error| {
            self.failed_rewrites().push(keyspace.path().into());
            self.failed(COMPACT, error.into())
        })
    }

    fn check_rewritable(&self, keyspace: &Keyspace) -> Result<(), StorageError> {
        let path = &self.condition.path;
        if self.failed_rewrites().iter().any(|failed| failed == keyspace.path()) {
            let why = io::Error::other(
                "an earlier rewrite failed as logged: remove the cause, and restart the node",
            );
            return Err(StorageError::io(path, COMPACT)(why));
        }
        make_sure_of_room(2 * live_share(keyspace, keyspace.disk_space()), path)
            .map_err(StorageError::io(path, COMPACT))
    }

    pub(super) fn row_bytes(&self, last_table: u8) -> u64 {
        let of_table = |keyspace: &Keyspace| {
            let version = keyspace.tree.current_version();
            let files = version.iter_tables().map(|file| &file.metadata);
            live_share(
                keyspace,
                files.map(|file| file.file_size.max(file.data_block_count * BLOCK_BYTES)).sum(),
            )
        };
        self.keyspaces(last_table).iter().map(of_table).sum()
    }
}

/// The part of a table's `bytes` that a rewrite would leave. Each tombstone hides one more entry.
fn live_share(keyspace: &Keyspace, bytes: u64) -> u64 {
    let (tombstones, entries) = (keyspace.tree.tombstone_count(), keyspace.approximate_len() as u64);
    bytes.div_ceil(entries.max(1)) * entries.saturating_sub(2 * tombstones)
}
