//! The history store: tables that outgrow RAM, in the LSM-tree engine fjall.
//!
//! The caller buffers and logs the writes itself, so each arrives sorted and is ingested as a file. fjall's own
//! journal and memtables hold no rows. Each table is a keyspace, and has a *mark*, which every write sets. It
//! tells the caller how current the table is, and that it has not vanished.

mod engine;
mod files;
mod reader;
mod snapshots;
mod space;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::condition::Condition;
use crate::error::StorageError;
use crate::lock::DirectoryLock;
use crate::state::StateStore;
use crate::uncached::Pace;
use engine::Engine;
pub use files::copy_histories;
pub(crate) use files::history_bytes;
pub use reader::HistoryReader;

/// The write buffers get this fraction of the cache size on top, and at least the minimum.
const BUFFER_FRACTION: u64 = 4;
const BUFFER_BYTES_MIN: u64 = 16 << 10;

/// A history store. It has no files before its first write, and dropping it deletes them unless it is
/// [kept](HistoryDb::keep). Writes must not be concurrent.
pub struct HistoryDb {
    /// That of the data directory.
    condition: Arc<Condition>,
    id: u64,
    cache_bytes: u64,
    engine: OnceLock<Engine>,
    is_kept: AtomicBool,
    _lock: Option<Arc<DirectoryLock>>,
}

impl std::fmt::Debug for HistoryDb {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "history store {}", self.path().display())
    }
}

impl HistoryDb {
    /// A new, empty store in any directory.
    pub fn temporary(directory: &Path, cache_bytes: u64) -> HistoryDb {
        let (id, (engine, is_kept)) = (uuid::Uuid::new_v4().as_u64_pair().1, Default::default());
        HistoryDb {
            condition: Condition::temporary(directory).into(),
            id,
            cache_bytes,
            engine,
            is_kept,
            _lock: None,
        }
    }

    /// A new, empty store beside a state store.
    pub fn create(state: &StateStore) -> HistoryDb {
        let mut db = HistoryDb::temporary(&state.lock().path, state.history_cache_bytes());
        db.condition = Arc::clone(&state.lock().condition);
        db._lock = Some(Arc::clone(state.lock()));
        db
    }

    /// Opens the store with this id and keeps it, or else creates one. Deletes all others in the directory, which
    /// crashes have left behind.
    ///
    /// # Errors
    /// The store is missing or corrupt, or I/O failed.
    pub fn open(state: &StateStore, id: Option<u64>) -> Result<HistoryDb, StorageError> {
        let mut db = HistoryDb::create(state);
        if let Some(id) = id {
            db.keep(true);
            db.id = id;
            files::verify(&db.condition.path, &db.path())?;
            db.engine = db.open_engine()?.into();
        }
        files::remove_all_but(&db.condition.path, &db.path())?;
        Ok(db)
    }

    /// Names it for [`HistoryDb::open`].
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Sets whether its files outlive it.
    pub fn keep(&self, is_kept: bool) {
        self.is_kept.store(is_kept, Ordering::Relaxed);
    }

    /// How much the caller should buffer before it writes.
    pub fn buffer_bytes(&self) -> usize {
        usize::try_from((self.cache_bytes / BUFFER_FRACTION).max(BUFFER_BYTES_MIN)).unwrap_or(usize::MAX)
    }

    /// The mark of each table that was written.
    pub fn marks(&self) -> BTreeMap<u8, u64> {
        self.engine.get().map(Engine::marks).unwrap_or_default()
    }

    /// Writes rows and the table's mark, atomically and durably. Keys are ascending and start with a byte below
    /// 255. `None` removes a row. Blocks while compaction is far behind.
    ///
    /// # Errors
    /// The disk failed, now or during a compaction.
    pub fn write(
        &self,
        table: u8,
        rows: &mut dyn Iterator<Item = (&[u8], Option<&[u8]>)>,
        mark: u64,
    ) -> Result<(), StorageError> {
        agora_sabotage::room().map_err(StorageError::io(&self.condition.path, "write the history store"))?;
        if self.engine.get().is_none() {
            self.condition.ensure_in_place()?;
            let created = files::create(&self.condition.path, &self.path()).and_then(|()| self.open_engine());
            let created = created.inspect_err(|error| self.condition.note(error))?;
            self.engine.get_or_init(|| created);
        }
        self.with_files(|engine| engine.write(table, rows, mark))
    }

    fn open_engine(&self) -> Result<Engine, StorageError> {
        Engine::open(Arc::clone(&self.condition), self.path(), self.cache_bytes)
    }

    /// Runs work that finds files by their paths, if the store has any.
    fn with_files<T: Default>(
        &self,
        work: impl FnOnce(&Engine) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let Some(engine) = self.engine.get() else { return Ok(T::default()) };
        self.condition.require(&engine.path.join("keyspaces"));
        self.condition.ensure_in_place()?;
        work(engine).inspect_err(|error| self.condition.note(error))
    }

    /// A table as it is now, if it was ever written. Drop it before the store. While it lives, the files that
    /// compaction replaces stay on disk.
    pub fn snapshot(&self, table: u8) -> Option<HistoryReader> {
        self.engine.get()?.snapshot(table)
    }

    /// The same without a snapshot: it sees later writes, and holds no files.
    pub fn latest(&self, table: u8) -> Option<HistoryReader> {
        self.engine.get()?.latest(table)
    }

    /// Rewrites the tables that are full of tombstones, and returns whether there were any. Their old files are
    /// deleted by the next call after the snapshots have been renewed.
    ///
    /// # Errors
    /// The disk failed, or a table is corrupt, now or during an earlier compaction.
    pub fn reclaim(&self) -> Result<bool, StorageError> {
        self.with_files(Engine::reclaim)
    }

    /// Whether a snapshot is older than the latest write or compaction, and so may hold replaced files.
    pub fn has_stale_snapshots(&self) -> bool {
        self.engine.get().is_some_and(Engine::has_stale_snapshots)
    }

    /// Deletes the replaced files that no snapshot holds.
    pub fn release(&self) -> Result<(), StorageError> {
        self.with_files(Engine::release)
    }

    /// Reads all files from the disk, and verifies them.
    pub fn verify(&self, pace: Pace<'_>) -> Result<(), StorageError> {
        self.with_files(|engine| engine.verify(pace))
    }

    /// Rids the files of a table's removed and overwritten rows. It waits for the open snapshots to be dropped.
    pub fn erase(&self, table: u8, pace: Pace<'_>) -> Result<(), StorageError> {
        self.with_files(|engine| engine.erase(table, pace))
    }

    /// Estimates the uncompressed size of the tables up to `last_table`, without I/O.
    pub fn row_bytes(&self, last_table: u8) -> u64 {
        self.engine.get().map_or(0, |engine| engine.row_bytes(last_table))
    }

    fn path(&self) -> PathBuf {
        files::path(&self.condition.path, self.id)
    }
}

impl Drop for HistoryDb {
    fn drop(&mut self) {
        drop(self.engine.take());
        if !*self.is_kept.get_mut() {
            self.condition.discard(&self.path());
        }
    }
}
