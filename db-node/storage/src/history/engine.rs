//! An open fjall database: its options, ingestion and space reclamation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fjall::compaction::Leveled;
use fjall::config::{PartitioningPolicy, PinningPolicy};
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode, Readable};

use super::reader::HistoryReader;
use crate::error::StorageError;
use crate::state::make_sure_of_room;
use crate::sync::sync_directory;

/// The key of a table's mark, above all its rows.
const MARK: [u8; 1] = [u8::MAX];
/// About the size of a flush. With larger files, merging level 0 would rewrite far more than it adds.
const FILE_BYTES: u64 = 8 << 20;
/// A write waits for compaction beyond this many files in level 0, each of which a read may have to search.
const LEVEL_0_FILES_MAX: usize = 64;
const STALL_POLL: Duration = Duration::from_millis(10);
/// Two stores and a node's connections fit into the lowest common limit, 1,024.
const OPEN_FILES_MAX: usize = 128;
/// A table is rewritten once one in this many of its entries is a tombstone. Leveled compaction alone would
/// never pick the tombstones of a queue, which are small and overlap much.
const ENTRIES_PER_TOMBSTONE: u64 = 4;
const RECLAIMED_BYTES_MIN: u64 = 1 << 20;
/// A keyspace without rows of ours.
const SPARE: &str = "spare";

pub(super) struct Engine {
    directory: PathBuf,
    database: Database,
    /// Each table's keyspace and mark.
    tables: Mutex<BTreeMap<u8, (Keyspace, u64)>>,
    has_replaced_files: AtomicBool,
}

impl Engine {
    pub(super) fn open(directory: &Path, path: &Path, cache_bytes: u64) -> Result<Engine, StorageError> {
        let failed = StorageError::history(directory, "open the history store");
        // With a second worker, fjall's first one spins while the other compacts.
        let builder = Database::builder(path).cache_size(cache_bytes).worker_threads(1);
        let database = builder.max_cached_files(Some(OPEN_FILES_MAX)).open().map_err(&failed)?;
        let mut tables = BTreeMap::new();
        for table in database.list_keyspace_names().iter().filter_map(|name| name.parse::<u8>().ok()) {
            let keyspace = database.keyspace(&table.to_string(), options).map_err(&failed)?;
            let mark = database.snapshot().get(&keyspace, MARK).map_err(&failed)?;
            let mark = mark.and_then(|mark| (*mark).try_into().ok());
            tables.extend(mark.map(|mark| (table, (keyspace, u64::from_be_bytes(mark)))));
        }
        let (directory, tables) = (directory.to_owned(), Mutex::new(tables));
        Ok(Engine { directory, database, tables, has_replaced_files: AtomicBool::new(false) })
    }

    fn tables(&self) -> MutexGuard<'_, BTreeMap<u8, (Keyspace, u64)>> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn marks(&self) -> BTreeMap<u8, u64> {
        self.tables().iter().map(|(table, (_, mark))| (*table, *mark)).collect()
    }

    pub(super) fn latest(&self, table: u8) -> Option<HistoryReader> {
        let keyspace = self.tables().get(&table)?.0.clone();
        Some(HistoryReader { directory: self.directory.clone(), keyspace, snapshot: None })
    }

    pub(super) fn snapshot(&self, table: u8) -> Option<HistoryReader> {
        Some(HistoryReader { snapshot: Some(self.database.snapshot()), ..self.latest(table)? })
    }

    pub(super) fn write(
        &self,
        table: u8,
        rows: &mut dyn Iterator<Item = (&[u8], Option<&[u8]>)>,
        mark: u64,
    ) -> Result<(), StorageError> {
        let failed = StorageError::history(&self.directory, "write the history store");
        let keyspace = self.database.keyspace(&table.to_string(), options).map_err(&failed)?;
        if !self.tables().contains_key(&table) {
            keyspace.path().ancestors().take(2).try_for_each(sync_directory)?;
        }
        while keyspace.l0_table_count() >= LEVEL_0_FILES_MAX && self.database.active_compactions() > 0 {
            std::thread::sleep(STALL_POLL);
        }
        // An ingestion would not notice that compaction has failed.
        self.database.persist(PersistMode::Buffer).map_err(&failed)?;
        let mut ingestion = keyspace.start_ingestion().map_err(&failed)?;
        for (key, value) in rows {
            let written = match value {
                Some(value) => ingestion.write(key, value),
                None => ingestion.write_tombstone(key),
            };
            written.map_err(&failed)?;
        }
        ingestion.write(MARK, mark.to_be_bytes()).and_then(|()| ingestion.finish()).map_err(&failed)?;
        self.tables().insert(table, (keyspace, mark));
        self.has_replaced_files.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn reclaim(&self) -> Result<bool, StorageError> {
        let failed = StorageError::history(&self.directory, "compact the history store");
        self.database.persist(PersistMode::Buffer).map_err(&failed)?;
        let spare = self.database.keyspace(SPARE, options).map_err(&failed)?;
        if self.has_replaced_files.swap(false, Ordering::Relaxed) {
            // fjall deletes replaced files only after another compaction, or when any memtable is rotated.
            spare.insert(MARK, []).and_then(|()| spare.rotate_memtable()).map_err(&failed)?;
        }
        let keyspaces: Vec<_> = self.tables().values().map(|(keyspace, _)| keyspace.clone()).collect();
        let mut has_compacted = false;
        for keyspace in keyspaces.iter().filter(|keyspace| self.is_worth_rewriting(keyspace)) {
            keyspace.major_compact().map_err(&failed)?;
            // Puts new snapshots beyond the replaced files.
            spare.insert(MARK, []).map_err(&failed)?;
            has_compacted = true;
        }
        self.has_replaced_files.fetch_or(has_compacted, Ordering::Relaxed);
        Ok(has_compacted)
    }

    fn is_worth_rewriting(&self, keyspace: &Keyspace) -> bool {
        let (tombstones, entries) = (keyspace.tree.tombstone_count(), keyspace.approximate_len() as u64);
        // Each tombstone hides one more entry.
        let remaining = keyspace.disk_space() / entries.max(1) * entries.saturating_sub(2 * tombstones);
        tombstones * ENTRIES_PER_TOMBSTONE >= entries
            && keyspace.disk_space() >= RECLAIMED_BYTES_MIN
            && make_sure_of_room(2 * remaining, &self.directory).is_ok()
    }
}

/// Filters and indexes are partitioned and compete for the cache, so that memory does not grow with the data.
fn options() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .compaction_strategy(Arc::new(Leveled::default().with_table_target_size(FILE_BYTES)))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_pinning_policy(PinningPolicy::all(false))
        .index_block_pinning_policy(PinningPolicy::all(false))
}
