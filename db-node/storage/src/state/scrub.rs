//! The state store's part of a scrub: a compaction that reads everything from the disk. The new generation has no
//! removed or overwritten record, not even in the free space of sled.

use std::sync::Arc;

use super::compaction::Retired;
use super::generation::{self, Generation};
use super::{StateStore, checkpoint};
use crate::error::StorageError;
use crate::identity_file;
use crate::uncached::{self, Pace};

impl StateStore {
    /// Verifies and replaces the current generation. Blocks.
    pub fn scrub(&self, pace: Pace<'_>) -> Result<(), StorageError> {
        let generation = self.generation();
        generation.checkpoint.spans().iter().for_each(checkpoint::Span::evict);
        generation.journal.evict();
        // No other compaction can run meanwhile, so this one must hurry once the journal is large.
        let pace = &mut || self.is_worth_compaction().unwrap_or(false) || pace();
        let scrubbed =
            self.verify_manifests(&generation).and_then(|()| match self.compact_and(Retired::Verify, pace) {
                Err(error) if error.is_full_disk() => self.read_all(&generation, pace).and(Err(error)),
                compacted => compacted.map(drop),
            });
        scrubbed.inspect_err(|error| self.inner.lock.condition.note_damage(error))
    }

    /// Only a start reads these files otherwise.
    fn verify_manifests(&self, generation: &Arc<Generation>) -> Result<(), StorageError> {
        let directory = &self.inner.lock.path;
        identity_file::read(directory)?;
        let verified =
            checkpoint::verify_manifest(&generation::path(directory, generation.number), directory);
        if Arc::ptr_eq(generation, &self.generation()) { verified } else { Ok(()) }
    }

    fn read_all(&self, generation: &Generation, pace: Pace<'_>) -> Result<(), StorageError> {
        let directory = &self.inner.lock.path;
        let cancelled = StorageError::io(directory, "read the state");
        generation
            .blocks(directory)
            .try_for_each(|block| block.and_then(|_| uncached::step(pace).map_err(&cancelled)))
    }
}
