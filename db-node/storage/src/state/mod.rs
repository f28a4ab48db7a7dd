//! The state store: a state machine's records and applied position, updated atomically.
//!
//! A state is stored as a generation: an immutable checkpoint and a journal in sled. Snapshot installation
//! and compaction both write a new generation, and then switch to it with one rename.

mod block;
mod bulk;
mod checkpoint;
mod compaction;
mod failpoints;
mod generation;
mod journal;
mod merge;
mod part;
mod record;
mod scrub;
mod sort;
mod staged;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::database::DATABASE_FILE;
use crate::error::StorageError;
use crate::identity::{FORMAT, HISTORY_FORMAT};
use crate::identity_file::{self, IdentityFile};
use crate::lock::DirectoryLock;
use compaction::Mirror;
use generation::Generation;
use journal::Changes;

pub use block::{Block, KeyValue};
pub use compaction::Compaction;
pub use staged::StagedState;

/// The generation that a new directory begins with.
pub(crate) const FIRST_GENERATION: u64 = 1;

/// The default size of a history store's block cache.
pub const HISTORY_CACHE_BYTES: u64 = 64 << 20;

/// A store of records. Cheap to clone; all clones are the same store.
#[derive(Clone, Debug)]
pub struct StateStore {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    lock: Arc<DirectoryLock>,
    current: Mutex<Current>,
    /// The number of the next generation that is written.
    next: AtomicU64,
    history_cache_bytes: AtomicU64,
    /// Held throughout a compaction.
    compacting: Mutex<()>,
}

/// Its lock serializes commits and generation switches.
#[derive(Debug)]
struct Current {
    identity: IdentityFile,
    generation: Arc<Generation>,
    mirror: Option<Mirror>,
    /// A switch failed midway, so a restart might find either generation.
    undecided: bool,
}

impl Inner {
    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateStore {
    /// Creates an empty store, durably, in a new data directory.
    pub(crate) fn create(
        lock: Arc<DirectoryLock>,
        identity: IdentityFile,
    ) -> Result<StateStore, StorageError> {
        let generation = Generation::create(&lock.path, identity.state)?;
        Ok(Self::new(lock, identity, generation))
    }

    pub(crate) fn open(lock: Arc<DirectoryLock>, identity: IdentityFile) -> Result<StateStore, StorageError> {
        let generation = match Generation::open(&lock.path, identity.state) {
            // Leftover generations may occupy the space that opening needs.
            Err(error) if error.is_full_disk() => {
                generation::remove_all_but(&lock.path, identity.state)?;
                Generation::open(&lock.path, identity.state)?
            }
            opened => opened?,
        };
        generation::remove_all_but(&lock.path, identity.state)?;
        Ok(Self::new(lock, identity, generation))
    }

    fn new(lock: Arc<DirectoryLock>, identity: IdentityFile, generation: Generation) -> StateStore {
        let next = AtomicU64::new(generation.number + 1);
        let current = Current { identity, generation: Arc::new(generation), mirror: None, undecided: false };
        let (current, history_cache_bytes) = (Mutex::new(current), HISTORY_CACHE_BYTES.into());
        StateStore {
            inner: Arc::new(Inner { lock, current, next, history_cache_bytes, compacting: Mutex::default() }),
        }
    }

    /// Deletes the leftovers of an interrupted creation.
    pub(crate) fn remove_all(directory: &Path) -> Result<(), StorageError> {
        generation::all(directory)?.into_iter().try_for_each(|number| generation::remove(directory, number))
    }

    /// Atomically writes records and the applied position. `None` removes a record, and values must not be
    /// empty. Until the next [`StateStore::sync`], a crash may roll back to an earlier commit.
    ///
    /// # Errors
    /// The disk failed; nothing was changed.
    pub fn commit<K, V>(
        &self,
        changes: impl Iterator<Item = (K, Option<V>)>,
        position: &[u8],
    ) -> Result<(), StorageError>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        self.commit_each(
            |put| changes.for_each(|(key, value)| put(key.as_ref(), value.as_ref().map(AsRef::as_ref))),
            position,
        )
    }

    /// As [`StateStore::commit`], with `each` supplying the changes through a callback.
    ///
    /// # Errors
    /// The disk failed; nothing was changed.
    pub fn commit_each(
        &self,
        each: impl FnOnce(&mut dyn FnMut(&[u8], Option<&[u8]>)),
        position: &[u8],
    ) -> Result<(), StorageError> {
        let mut all = Changes::default();
        each(&mut |key, value| all.put(key, value));
        all.set_position(position);
        let mut current = self.inner.current();
        current.check(&self.inner.lock.path)?;
        if current.identity.format < FORMAT {
            // Not done on open: a node that refuses to start may need the previous release again.
            identity_file::write(&self.inner.lock.path, &current.identity)?;
            current.identity.format = FORMAT;
        }
        current.generation.journal.apply(&all)?;
        if let Some(mirror) = &mut current.mirror {
            mirror.apply(&all);
        }
        Ok(())
    }

    /// Makes everything that was committed before this call durable. Blocks.
    ///
    /// # Errors
    /// The disk failed.
    pub fn sync(&self) -> Result<(), StorageError> {
        let generation = {
            let current = self.inner.current();
            current.check(&self.inner.lock.path)?;
            Arc::clone(&current.generation)
        };
        // If another generation becomes current meanwhile, it is durable by then.
        generation.journal.sync()
    }

    /// The position of the last commit or installation.
    pub fn position(&self) -> Option<Vec<u8>> {
        self.generation().journal.position()
    }

    /// All current records in key order.
    pub fn records(&self) -> impl Iterator<Item = Result<KeyValue, StorageError>> + Send + use<> {
        block::records(self.blocks())
    }

    /// As [`StateStore::records`], but faster, in blocks of about 64 KiB.
    pub fn blocks(&self) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        self.generation().blocks(&self.inner.lock.path)
    }

    /// Replaces the whole state, atomically and durably. Blocks.
    ///
    /// # Errors
    /// The disk failed; the old state stays.
    pub fn install<K, V>(
        &self,
        records: impl Iterator<Item = (K, V)>,
        position: &[u8],
    ) -> Result<(), StorageError>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        let mut staged = self.stage()?;
        for (key, value) in records {
            staged.put(key.as_ref(), value.as_ref())?;
        }
        staged.install(position)
    }

    /// Starts writing a replacement for the current state.
    ///
    /// # Errors
    /// The disk failed.
    pub fn stage(&self) -> Result<StagedState, StorageError> {
        self.inner.lock.condition.ensure_in_place()?;
        StagedState::begin(self, self.inner.next.fetch_add(1, Ordering::Relaxed))
    }

    /// Bytes on disk, including any staged state.
    ///
    /// # Errors
    /// I/O failed.
    pub fn disk_bytes(&self) -> Result<u64, StorageError> {
        generation::bytes(&self.inner.lock.path)
    }

    /// Sets the cache size of the history stores that are opened beside it from now on.
    pub fn set_history_cache_bytes(&self, bytes: u64) {
        self.inner.history_cache_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The size of the history store's cache.
    pub fn history_cache_bytes(&self) -> u64 {
        self.inner.history_cache_bytes.load(Ordering::Relaxed)
    }

    /// Raises the directory's format, as it must be before a state refers to a history store.
    ///
    /// # Errors
    /// The disk failed.
    pub fn allow_history(&self) -> Result<(), StorageError> {
        let mut current = self.inner.current();
        current.check(&self.inner.lock.path)?;
        if current.identity.format < HISTORY_FORMAT {
            let raised = IdentityFile { format: HISTORY_FORMAT, ..current.identity.clone() };
            identity_file::write(&self.inner.lock.path, &raised)?;
            current.identity = raised;
        }
        Ok(())
    }

    /// The error for records that contradict each other or the history store.
    pub fn corrupt(&self, what: &str) -> StorageError {
        StorageError::corrupt(&self.inner.lock.path, what)
    }

    /// Marks the directory, in memory, if the error shows corruption.
    pub fn note_damage(&self, error: &StorageError) {
        self.inner.lock.condition.note_damage(error);
    }

    /// What was found corrupt, if anything.
    pub fn damage(&self) -> Option<String> {
        self.inner.lock.condition.damage()
    }

    /// Whether the data directory was removed under the running node.
    pub fn is_deleted(&self) -> bool {
        self.inner.lock.condition.is_deleted()
    }

    /// The position that was last noted for its directory.
    pub fn noted_position(&self) -> Option<agora_proto::repair::Position> {
        crate::position_of(&self.lock().path)
    }

    /// Notes the directory's position. A failure leaves an earlier one, and fails the next write of the stores too.
    pub fn note_position(&self, position: &agora_proto::repair::Position) {
        if !self.is_deleted() {
            let _ = crate::copies::write_position(&self.lock().path, position);
        }
    }

    /// Notes the directory's position, and makes sure that no crash brings the former one back.
    ///
    /// # Errors
    /// I/O failed.
    pub fn replace_position(&self, position: &agora_proto::repair::Position) -> Result<(), StorageError> {
        crate::copies::replace_position(&self.lock().path, position)
    }

    /// Notices if the identity file or the current generation was deleted.
    pub(crate) fn require_files(&self) {
        let (current, lock) = (self.inner.current(), &self.inner.lock);
        lock.condition.require(&lock.path.join(crate::names::IDENTITY));
        let generation = generation::path(&lock.path, current.generation.number);
        for file in [checkpoint::MANIFEST, DATABASE_FILE] {
            lock.condition.require(&generation.join(file));
        }
    }

    pub(crate) fn lock(&self) -> &Arc<DirectoryLock> {
        &self.inner.lock
    }

    fn generation(&self) -> Arc<Generation> {
        Arc::clone(&self.inner.current().generation)
    }
}

impl Current {
    fn check(&self, directory: &Path) -> Result<(), StorageError> {
        let undecided = std::io::Error::other("replacing its identity file may have failed");
        if self.undecided {
            Err(StorageError::io(directory, "determine the current state")(undecided))
        } else {
            Ok(())
        }
    }
}
