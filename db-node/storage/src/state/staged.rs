//! Writing a new generation, and switching to it atomically.
//!
//! Each step is durable before the next: complete the checkpoint and journal, name the new generation in the
//! identity file, delete the old one. A crash leaves the old or the new state intact, and the next start
//! deletes the other.

use std::sync::Arc;

use super::checkpoint::{CheckpointWriter, Span};
use super::failpoints::{Step, reached};
use super::generation::{self, Generation};
use super::journal::{Changes, Journal};
use super::{Current, StateStore};
use crate::error::StorageError;
use crate::identity::FORMAT;
use crate::identity_file;

/// The batch size for records that arrive out of order.
const OUT_OF_ORDER_BYTES: usize = 4 << 20;

/// A new state under construction, which replaces the current one atomically.
#[derive(Debug)]
pub struct StagedState {
    pub(super) store: StateStore,
    pub(super) number: u64,
    pub(super) journal: Journal,
    checkpoint: CheckpointWriter,
    out_of_order: Changes,
    /// Whether its files must survive a drop.
    kept: bool,
}

impl Drop for StagedState {
    fn drop(&mut self) {
        if !self.kept {
            self.stop_mirroring();
            self.remove(self.number);
        }
    }
}

impl StagedState {
    pub(super) fn begin(store: &StateStore, number: u64) -> Result<StagedState, StorageError> {
        let directory = &store.inner.lock.path;
        let started = generation::begin(directory, number);
        let (checkpoint, journal) = started.inspect_err(|_| drop(generation::remove(directory, number)))?;
        let out_of_order = Changes::default();
        let staged =
            StagedState { store: store.clone(), number, journal, checkpoint, out_of_order, kept: false };
        staged.reached(Step::Begun)?;
        Ok(staged)
    }

    /// Adds a record. Ascending key order is the most efficient.
    ///
    /// # Errors
    /// The disk failed.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        let path = &self.store.inner.lock.path;
        if self
            .checkpoint
            .put(key, value)
            .map_err(|error| StorageError::io(path, "write the state")(error))?
        {
            return Ok(());
        }
        // A record out of order stays in the journal until the next compaction.
        self.out_of_order.put(key, Some(value));
        if self.out_of_order.bytes() < OUT_OF_ORDER_BYTES {
            return Ok(());
        }
        self.journal.apply(&std::mem::take(&mut self.out_of_order))
    }

    /// See [`CheckpointWriter::keep`].
    pub(super) fn keep(&mut self, span: &Span) -> Result<Option<u64>, StorageError> {
        self.checkpoint.keep(span).map_err(StorageError::io(&self.store.inner.lock.path, "write the state"))
    }

    /// Makes the state durable and current, and deletes the previous one. Blocks.
    ///
    /// # Errors
    /// The disk failed; the old state stays.
    pub fn install(mut self, position: &[u8]) -> Result<(), StorageError> {
        self.out_of_order.set_position(position);
        self.journal.apply(&std::mem::take(&mut self.out_of_order))?;
        let generation = self.complete()?;
        let old = self.switch(&mut self.store.clone().inner.current(), generation)?;
        self.discard(&old)
    }

    /// Finishes the generation and makes it durable.
    pub(super) fn complete(&mut self) -> Result<Generation, StorageError> {
        let written = (&mut self.checkpoint, self.journal.clone());
        let generation = Generation::complete(&self.store.inner.lock.path, self.number, written)?;
        self.reached(Step::Durable)?;
        Ok(generation)
    }

    /// Makes `generation` current and returns the previous one.
    pub(super) fn switch(
        &mut self,
        current: &mut Current,
        generation: Generation,
    ) -> Result<Arc<Generation>, StorageError> {
        let directory = &self.store.inner.lock.path;
        current.check(directory)?;
        self.store.inner.lock.condition.ensure_in_place()?;
        let mut identity = current.identity.clone();
        (identity.state, identity.format) = (self.number, identity.format.max(FORMAT));
        identity_file::prepare(directory, &identity)?;
        self.reached(Step::Prepared)?;
        self.kept = true;
        let published = identity_file::publish(directory).and_then(|()| self.reached(Step::Current));
        // After a failure here, a restart may find either generation, unless the directory is gone.
        let condition = &self.store.inner.lock.condition;
        current.undecided =
            published.as_ref().inspect_err(|error| condition.note(error)).is_err() && !condition.is_deleted();
        published?;
        (current.identity, current.mirror) = (identity, None);
        Ok(std::mem::replace(&mut current.generation, Arc::new(generation)))
    }

    pub(super) fn discard(&self, old: &Generation) -> Result<(), StorageError> {
        self.remove(old.number);
        self.reached(Step::Removed)
    }

    fn remove(&self, number: u64) {
        let lock = &self.store.inner.lock;
        lock.condition.discard(&generation::path(&lock.path, number));
    }

    pub(super) fn reached(&self, step: Step) -> Result<(), StorageError> {
        reached(step).map_err(StorageError::io(&self.store.inner.lock.path, "write a new state"))
    }
}
