//! An open fjall database: its options and ingestion.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fjall::compaction::Leveled;
use fjall::config::{PartitioningPolicy, PinningPolicy};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode, Readable};
use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit};

use super::files;
use super::reader::{HistoryReader, READ};
use super::snapshots::Snapshots;
use crate::condition::Condition;
use crate::error::StorageError;
use crate::free_space::disk_space;
use crate::sync::sync_directory;

/// The key of a table's mark, above all its rows.
const MARK: [u8; 1] = [u8::MAX];
/// About the size of a flush. With larger files, merging level 0 would rewrite far more than it adds.
pub(super) const FILE_BYTES: u64 = 8 << 20;
/// A write waits for compaction beyond this many files in level 0, each of which a read may have to search.
const LEVEL_0_FILES_MAX: usize = 64;
const STALL_POLL: Duration = Duration::from_millis(10);
/// With at least this limit on open files, a store may keep all its files open, so that it stays readable if its
/// directory is deleted.
const AMPLE_OPEN_FILES: u64 = 16_384;
/// Otherwise it keeps this many: two stores and a node's connections fit into the lowest common limit, 1,024.
const OPEN_FILES_MAX: usize = 128;
const WRITE: &str = "write the history store";

pub(super) struct Engine {
    pub(super) condition: Arc<Condition>,
    pub(super) path: PathBuf,
    pub(super) database: Database,
    /// Each table's keyspace and mark.
    tables: Mutex<BTreeMap<u8, (Keyspace, u64)>>,
    pub(super) snapshots: Snapshots,
    /// See [`Engine::remember_catalog`].
    pub(super) catalog: Mutex<BTreeMap<PathBuf, u128>>,
    /// The tables whose rewrite has failed. Its files stay until the next start, so repeating it would fill the disk.
    failed_rewrites: Mutex<Vec<PathBuf>>,
}

impl Engine {
    pub(super) fn open(
        condition: Arc<Condition>,
        path: PathBuf,
        cache_bytes: u64,
    ) -> Result<Engine, StorageError> {
        let (directory, is_new) = (condition.path.clone(), !path.join("version").exists());
        let failed = |error| match StorageError::history(&directory, "open the history store")(error) {
            // fjall seeks back from the end of each table, which fails like this if the file is too short.
            StorageError::Io { source, .. } if !is_new && source.kind() == io::ErrorKind::InvalidInput => {
                StorageError::corrupt(&directory, "a file of its history store is cut short")
            }
            error => error,
        };
        // With a second worker, fjall's first one spins while the other compacts.
        let builder = Database::builder(&path).cache_size(cache_bytes).worker_threads(1);
        let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(limit, _)| limit);
        // A new store will be about as large as the one that it replaces.
        let open_files = open_files_max(limit, files::table_files(&condition.path));
        let database = builder.max_cached_files(open_files).open().map_err(&failed)?;
        let mut tables = BTreeMap::new();
        for table in database.list_keyspace_names().iter().filter_map(|name| name.parse::<u8>().ok()) {
            let keyspace = database.keyspace(&table.to_string(), options).map_err(&failed)?;
            let mark = database.snapshot().get(&keyspace, MARK).map_err(&failed)?;
            let mark = mark.and_then(|mark| (*mark).try_into().ok());
            tables.extend(mark.map(|mark| (table, (keyspace, u64::from_be_bytes(mark)))));
        }
        let (snapshots, catalog, failed_rewrites) = Default::default();
        let engine = Engine {
            condition,
            path,
            database,
            tables: Mutex::new(tables),
            snapshots,
            catalog,
            failed_rewrites,
        };
        engine.remember_catalog();
        Ok(engine)
    }

    pub(super) fn failed(&self, action: &'static str, error: fjall::Error) -> StorageError {
        StorageError::history(&self.condition.path, action)(error)
    }

    pub(super) fn keyspaces(&self, last_table: u8) -> Vec<Keyspace> {
        self.tables().range(..=last_table).map(|(_, (keyspace, _))| keyspace.clone()).collect()
    }

    /// Includes those that hold no table, since a start opens them too.
    pub(super) fn all_keyspaces(&self) -> Result<Vec<Keyspace>, StorageError> {
        let mut names = self.database.list_keyspace_names();
        // Callers lock them in this order.
        names.sort();
        names
            .iter()
            .map(|name| self.database.keyspace(name, options).map_err(|error| self.failed(READ, error)))
            .collect()
    }

    fn tables(&self) -> MutexGuard<'_, BTreeMap<u8, (Keyspace, u64)>> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn failed_rewrites(&self) -> MutexGuard<'_, Vec<PathBuf>> {
        self.failed_rewrites.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn marks(&self) -> BTreeMap<u8, u64> {
        self.tables().iter().map(|(table, (_, mark))| (*table, *mark)).collect()
    }

    pub(super) fn latest(&self, table: u8) -> Option<HistoryReader> {
        let keyspace = self.tables().get(&table)?.0.clone();
        Some(HistoryReader { condition: Arc::clone(&self.condition), keyspace, snapshot: None })
    }

    pub(super) fn snapshot(&self, table: u8) -> Option<HistoryReader> {
        Some(HistoryReader { snapshot: Some(self.snapshots.open(&self.database)), ..self.latest(table)? })
    }

    pub(super) fn write(
        &self,
        table: u8,
        rows: &mut dyn Iterator<Item = (&[u8], Option<&[u8]>)>,
        mark: u64,
    ) -> Result<(), StorageError> {
        let failed = StorageError::history(&self.condition.path, WRITE);
        let keyspace = self.database.keyspace(&table.to_string(), options).map_err(&failed)?;
        if !self.tables().contains_key(&table) {
            keyspace.path().ancestors().take(2).try_for_each(sync_directory)?;
            self.remember_catalog();
        }
        while keyspace.l0_table_count() >= LEVEL_0_FILES_MAX && self.database.active_compactions() > 0 {
            std::thread::sleep(STALL_POLL);
        }
        // Until then writes can do without compaction, and `reclaim` looks for the cause without holding them up.
        if keyspace.l0_table_count() >= LEVEL_0_FILES_MAX {
            self.check_compactions()?;
        }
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
        self.release()
    }

    /// Fails if fjall has stopped compacting. It only logs why, so the cause is looked for here, in all files.
    pub(super) fn check_compactions(&self) -> Result<(), StorageError> {
        match self.database.persist(PersistMode::Buffer) {
            Err(fjall::Error::Poisoned) => {}
            persisted => return persisted.map_err(|error| self.failed(WRITE, error)),
        }
        let directory = &self.condition.path;
        if let Some(cause) = self.condition.damage() {
            return Err(StorageError::corrupt(directory, cause));
        }
        let failed = StorageError::io(directory, "compact the history store");
        if disk_space(directory).is_ok_and(|(free, _)| free < FILE_BYTES) {
            return Err(failed(Errno::ENOSPC.into()));
        }
        self.verify(&mut || true)?;
        Err(failed(io::Error::other("it failed as logged, but its files are intact: restart the node")))
    }
}

/// `None` keeps all files open. Connections leave a quarter of the limit to files, and a rewrite doubles their number.
pub(super) fn open_files_max(limit: u64, files: u64) -> Option<usize> {
    (limit < AMPLE_OPEN_FILES || 2 * files >= limit / 4).then_some(OPEN_FILES_MAX)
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
