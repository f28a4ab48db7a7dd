//! The state store: the records of a state machine, and the position up to which they were applied, never apart.
//!
//! A state lies in a generation: a dense base, which is written once, and a sled database with what has changed since. A whole
//! new state, be it another one or the same without the gaps, is written as the next generation and then made current by
//! one small write.

mod base;
mod block;
mod bulk;
mod compaction;
mod generation;
mod merge;
mod newest;
mod part;
mod recent;
mod record;
mod room;
mod staged;
mod steps;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::directory::Held;
use crate::error::StorageError;
use crate::identity::{self, Found};
use compaction::Follower;
use generation::Generation;
use recent::Changes;

pub use block::Block;
pub use compaction::Compaction;
pub use room::make_sure_of as make_sure_of_room;
pub use staged::StagedState;

/// The generation that a new directory begins with.
pub(crate) const FIRST_GENERATION: u64 = 1;

/// A store of records. Cheap to clone; all clones are the same store.
#[derive(Clone, Debug)]
pub struct StateStore {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    held: Arc<Held>,
    current: Mutex<Current>,
    /// The number of the next generation that is written.
    next: AtomicU64,
}

/// What is current. Changes are made, and generations switched, by whoever holds it.
#[derive(Debug)]
struct Current {
    /// What the identity file says.
    found: Found,
    generation: Arc<Generation>,
    follower: Option<Follower>,
    /// It is not known which generation a restart would find.
    undecided: bool,
}

/// A key with its value.
pub type KeyValue = (Vec<u8>, Vec<u8>);

impl Inner {
    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateStore {
    /// An empty store, durable, in a data directory that is being created.
    pub(crate) fn create(held: Arc<Held>, found: Found) -> Result<StateStore, StorageError> {
        let generation = Generation::create(&held.path, found.state)?;
        Ok(Self::over(held, found, generation))
    }

    /// The store that is there.
    pub(crate) fn open(held: Arc<Held>, found: Found) -> Result<StateStore, StorageError> {
        let generation = match Generation::open(&held.path, found.state) {
            // What was cut off may take the room that opening needs.
            Err(error) if error.is_full_disk() => {
                generation::remove_all_but(&held.path, found.state)?;
                Generation::open(&held.path, found.state)?
            }
            opened => opened?,
        };
        generation::remove_all_but(&held.path, found.state)?;
        Ok(Self::over(held, found, generation))
    }

    fn over(held: Arc<Held>, found: Found, generation: Generation) -> StateStore {
        let next = AtomicU64::new(generation.number + 1);
        let current = Current { found, generation: Arc::new(generation), follower: None, undecided: false };
        StateStore { inner: Arc::new(Inner { held, current: Mutex::new(current), next }) }
    }

    /// Removes what a creation that was cut off has left.
    pub(crate) fn remove_all(directory: &Path) -> Result<(), StorageError> {
        generation::all(directory)?.into_iter().try_for_each(|number| generation::remove(directory, number))
    }

    /// Writes (or, without a value, removes) records together with the position that they lead to, atomically. A value is never
    /// empty. It becomes durable with the next [`StateStore::sync`]; until then a crash may bring back an earlier state with
    /// its position.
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

    /// As [`StateStore::commit`]: `each` calls its argument with each key, and its value, if it has one.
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
        current.check(&self.inner.held.path)?;
        if current.found.format < identity::FORMAT {
            // Not when it is opened: a node that refuses to start may need the earlier version once more.
            identity::write(&self.inner.held.path, &current.found)?;
            current.found.format = identity::FORMAT;
        }
        current.generation.recent.apply(&all)?;
        if let Some(follower) = &mut current.follower {
            follower.apply(&all);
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
            current.check(&self.inner.held.path)?;
            Arc::clone(&current.generation)
        };
        // If another generation becomes current meanwhile, it is durable by then.
        generation.recent.sync()
    }

    /// The position of the last commit or installation.
    pub fn position(&self) -> Option<Vec<u8>> {
        self.generation().recent.position()
    }

    /// All records as they are now, in the order of their keys.
    pub fn records(&self) -> impl Iterator<Item = Result<KeyValue, StorageError>> + Send + use<> {
        block::records(self.blocks())
    }

    /// The same in blocks of some 64 KiB, which is quicker.
    pub fn blocks(&self) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        self.generation().blocks(&self.inner.held.path)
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

    /// Begins a new state beside the current one.
    ///
    /// # Errors
    /// The disk failed.
    pub fn stage(&self) -> Result<StagedState, StorageError> {
        StagedState::begin(self, self.inner.next.fetch_add(1, Ordering::Relaxed))
    }

    /// Bytes on disk, with those of a state that is being written.
    ///
    /// # Errors
    /// The file system refused.
    pub fn disk_bytes(&self) -> Result<u64, StorageError> {
        generation::bytes(&self.inner.held.path)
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
