//! Compaction: merges the journal into a new checkpoint once the files have outgrown the live data.
//!
//! The new checkpoint holds the records as of the start, and reuses unchanged parts. Later commits go to both
//! generations. They block only briefly, during the switch.

use std::iter::empty;
use std::path::Path;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use super::block::{Block, Cursor};
use super::checkpoint::Checkpoint;
use super::failpoints::Step;
use super::journal::{Changes, Journal};
use super::merge::merged;
use super::staged::StagedState;
use super::{StateStore, generation};
use crate::error::StorageError;
use crate::free_space;
use crate::uncached::Pace;

/// Less overhead than this never triggers compaction.
const FLOOR_BYTES: u64 = 48 << 20;
/// More always does, since loading a state holds the whole journal in memory.
const CEILING_BYTES: u64 = 1 << 30;
/// The interval between cancellation checks.
const POLL_BYTES: u64 = 1 << 20;

/// A state's sizes in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sizes {
    pub(super) checkpoint: u64,
    pub(super) journal: u64,
    /// The next checkpoint's size if the state is known to have shrunk, else the current one's.
    pub(super) live: u64,
}

impl Sizes {
    /// During compaction the disk holds both checkpoints and the journal. This threshold limits that to 2.5
    /// times the live data of a large state.
    pub(super) fn are_worth_compaction(self) -> bool {
        self.checkpoint + self.journal - self.live > (self.live / 2).clamp(FLOOR_BYTES, CEILING_BYTES)
    }
}

/// A staged generation that receives a copy of every commit.
#[derive(Debug)]
pub(super) struct Mirror {
    number: u64,
    journal: Journal,
    failed: Option<StorageError>,
}

impl Mirror {
    /// A failure aborts the compaction, but not the commit.
    pub(super) fn apply(&mut self, changes: &Changes) {
        if self.failed.is_none() {
            self.failed = self.journal.apply(changes).err();
        }
    }
}

/// The outcome of a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// It completed.
    Done {
        /// The size of the state's files before, in bytes.
        before: u64,
        /// Their size afterwards.
        after: u64,
        /// Bytes reused from the old checkpoint.
        kept: u64,
    },
    /// The caller cancelled it.
    Stopped,
    /// Another state was installed meanwhile.
    Overtaken,
}

/// What happens to the old journal before it is deleted.
#[derive(Clone, Copy)]
pub(super) enum Retired {
    Ignore,
    /// Its files can be verified only now that they take no more writes.
    Verify,
}

impl StateStore {
    /// Whether [`StateStore::compact`] is due.
    ///
    /// # Errors
    /// I/O failed.
    pub fn is_worth_compaction(&self) -> Result<bool, StorageError> {
        Ok(self.sizes()?.are_worth_compaction())
    }

    fn sizes(&self) -> Result<Sizes, StorageError> {
        let generation = self.generation();
        let checkpoint = generation.checkpoint.bytes();
        let live = checkpoint.saturating_sub(generation.shrunk_by.load(Ordering::Relaxed));
        Ok(Sizes { checkpoint, journal: generation.journal.bytes()?, live })
    }

    /// Measures the live data for [`StateStore::is_worth_compaction`], since a tombstone does not record how
    /// much it frees. Scans all records, unless the files are small or nothing was removed since the last
    /// scan. Blocks, and polls `should_continue` as [`StateStore::compact`] does.
    ///
    /// # Errors
    /// The disk failed, or the state is corrupt.
    pub fn count_live(&self, should_continue: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        let generation = self.generation();
        let (checkpoint, removals) = (generation.checkpoint.bytes(), generation.journal.removals());
        let is_counted = removals == generation.removals_counted.load(Ordering::Relaxed);
        if is_counted || checkpoint + generation.journal.bytes()? <= FLOOR_BYTES {
            return Ok(());
        }
        let (mut live, mut polled_at) = (0, 0);
        for block in generation.blocks(&self.inner.lock.path) {
            live += block.inspect_err(|error| self.inner.lock.condition.note_damage(error))?.bytes();
            if live >= polled_at + POLL_BYTES {
                polled_at = live;
                if !should_continue() {
                    return Ok(());
                }
            }
        }
        generation.shrunk_by.store(checkpoint.saturating_sub(live), Ordering::Relaxed);
        generation.removals_counted.store(removals, Ordering::Relaxed);
        Ok(())
    }

    /// Checks that the disk has space for a second copy of the state, plus the log's reserve.
    ///
    /// # Errors
    /// The disk is too full.
    pub fn make_sure_of_room_for_copy(&self) -> Result<(), StorageError> {
        let (Sizes { live, journal, .. }, path) = (self.sizes()?, &self.inner.lock.path);
        free_space::make_sure_of_room(live + journal, path)
            .map_err(StorageError::io(path, "rewrite the state"))
    }

    /// Writes a new checkpoint while commits continue. Blocks. Polls `should_continue`, which may sleep to throttle
    /// it or return false to cancel it.
    ///
    /// # Errors
    /// The disk failed or is too full. The old state remains.
    pub fn compact(&self, should_continue: &mut dyn FnMut() -> bool) -> Result<Compaction, StorageError> {
        self.compact_and(Retired::Ignore, should_continue)
            .inspect_err(|error| self.inner.lock.condition.note_damage(error))
    }

    pub(super) fn compact_and(
        &self,
        retired: Retired,
        should_continue: Pace<'_>,
    ) -> Result<Compaction, StorageError> {
        let _compacting = self.inner.compacting.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.sizes()?;
        let path = &self.inner.lock.path;
        ensure_free_space(before.live, path)?;
        let mut rewrite =
            Rewrite { staged: self.stage()?, directory: path, should_continue, unpolled_bytes: 0 };
        let (checkpoint, changes) = rewrite.staged.start_mirroring()?;
        let kept = match rewrite.run(&checkpoint, Cursor::new(changes)) {
            Ok(kept) => kept,
            Err(Abandoned(outcome)) => return outcome,
        };
        if !rewrite.staged.promote(retired, rewrite.should_continue)? {
            return Ok(Compaction::Overtaken);
        }
        let after = self.sizes()?;
        Ok(Compaction::Done {
            before: before.checkpoint + before.journal,
            after: after.checkpoint + after.journal,
            kept,
        })
    }
}

fn ensure_free_space(bytes: u64, directory: &Path) -> Result<(), StorageError> {
    free_space::make_sure_of_room(bytes, directory).map_err(StorageError::io(directory, "compact the state"))
}

/// Writes the next checkpoint.
struct Rewrite<'a> {
    staged: StagedState,
    directory: &'a Path,
    should_continue: &'a mut dyn FnMut() -> bool,
    /// Bytes since the last cancellation check.
    unpolled_bytes: u64,
}

/// The result of a compaction that ended early.
struct Abandoned(Result<Compaction, StorageError>);

impl From<StorageError> for Abandoned {
    fn from(error: StorageError) -> Self {
        Abandoned(Err(error))
    }
}

impl Rewrite<'_> {
    /// Merges a checkpoint with its changes. Returns the bytes reused.
    fn run(
        &mut self,
        checkpoint: &Checkpoint,
        mut changes: Cursor<impl Iterator<Item = Result<Block, StorageError>>>,
    ) -> Result<u64, Abandoned> {
        let mut kept = 0;
        for span in checkpoint.spans() {
            self.write(merged(empty(), changes.take_while(|key| span.begins_after(key))))?;
            let (old, is_unchanged) =
                (span.blocks(self.directory), changes.key()?.is_none_or(|key| span.ends_before(key)));
            if is_unchanged && let Some(bytes) = self.staged.keep(span)? {
                kept += bytes;
                // Verify the part: corruption can be repaired from memory now, but not after a restart.
                for block in old {
                    self.count(block?.bytes())?;
                }
            } else {
                self.write(merged(old, changes.take_while(|key| !span.ends_before(key))))?;
            }
        }
        self.write(merged(empty(), changes.take_while(|_| true)))?;
        Ok(kept)
    }

    fn write(&mut self, blocks: impl Iterator<Item = Result<Block, StorageError>>) -> Result<(), Abandoned> {
        for block in blocks {
            let mut block = block?;
            let bytes = block.bytes();
            while let Some((key, value)) = block.take() {
                self.staged.put(key, value)?;
            }
            self.count(bytes)?;
        }
        Ok(())
    }

    /// Records progress, and periodically checks whether to continue.
    fn count(&mut self, bytes: u64) -> Result<(), Abandoned> {
        self.unpolled_bytes += bytes;
        if self.unpolled_bytes < POLL_BYTES {
            return Ok(());
        }
        self.unpolled_bytes = 0;
        ensure_free_space(POLL_BYTES, self.directory)?;
        self.staged.reached(Step::Piece)?;
        if !(self.should_continue)() {
            return Err(Abandoned(Ok(Compaction::Stopped)));
        }
        if self.staged.is_mirrored()? { Ok(()) } else { Err(Abandoned(Ok(Compaction::Overtaken))) }
    }
}

impl StagedState {
    /// Mirrors all later commits to this generation. Returns the current checkpoint and its changes so far.
    fn start_mirroring(
        &self,
    ) -> Result<(Checkpoint, impl Iterator<Item = Result<Block, StorageError>> + use<>), StorageError> {
        let mut current = self.store.inner.current();
        if let Some(position) = current.generation.journal.position() {
            let mut changes = Changes::default();
            changes.set_position(&position);
            self.journal.apply(&changes)?;
        }
        let mirror = Mirror { number: self.number, journal: self.journal.clone(), failed: None };
        current.mirror = Some(mirror);
        Ok((current.generation.checkpoint.clone(), current.generation.journal.blocks()))
    }

    /// Must precede the deletion of this generation's files.
    pub(super) fn stop_mirroring(&self) {
        self.store.inner.current().mirror.take_if(|mirror| mirror.number == self.number);
    }

    /// Whether it has received every commit. False once another state is installed.
    fn is_mirrored(&self) -> Result<bool, StorageError> {
        self.check(&mut self.store.inner.current().mirror)
    }

    fn check(&self, mirror: &mut Option<Mirror>) -> Result<bool, StorageError> {
        match mirror.take_if(|mirror| mirror.number == self.number && mirror.failed.is_some()) {
            Some(Mirror { failed: Some(failed), .. }) => Err(failed),
            _ => Ok(mirror.as_ref().is_some_and(|mirror| mirror.number == self.number)),
        }
    }

    /// Makes it durable and current, provided it has received every commit.
    fn promote(mut self, retired: Retired, pace: Pace<'_>) -> Result<bool, StorageError> {
        let generation = self.complete()?;
        let store = self.store.clone();
        let mut current = store.inner.current();
        if !self.check(&mut current.mirror)? {
            return Ok(false);
        }
        // Covers the few commits since `complete`.
        self.journal.sync()?;
        let old = self.switch(&mut current, generation)?;
        drop(current);
        let verified = match retired {
            Retired::Ignore => Ok(()),
            Retired::Verify => {
                old.journal.verify(&generation::path(&store.inner.lock.path, old.number), pace)
            }
        };
        self.discard(&old)?;
        verified.map(|()| true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worth(checkpoint_mib: u64, journal_mib: u64) -> bool {
        Sizes { checkpoint: checkpoint_mib << 20, journal: journal_mib << 20, live: checkpoint_mib << 20 }
            .are_worth_compaction()
    }

    #[test]
    fn a_shrunk_state_is_compacted_at_50_percent_overhead() {
        let worth = |live_mib: u64| {
            Sizes { checkpoint: 280 << 20, journal: 20 << 20, live: live_mib << 20 }.are_worth_compaction()
        };
        assert!(!worth(280) && !worth(200) && worth(199) && worth(0));
    }

    #[test]
    fn a_small_state_is_left_alone() {
        assert!(!worth(0, 0) && !worth(0, 48) && !worth(1, 48) && !worth(96, 48));
        assert!(worth(0, 49) && worth(1, 49) && worth(96, 49));
    }

    #[test]
    fn a_large_state_is_compacted_when_the_journal_exceeds_half_the_checkpoint() {
        assert!(!worth(1000, 500) && worth(1000, 501));
        assert!(!worth(4000, 1024) && worth(4000, 1025));
    }

    #[test]
    fn peak_disk_use_stays_below_three_checkpoints() {
        for checkpoint in [100_u64, 200, 1000, 10_000] {
            let journal = (0..).find(|journal| worth(checkpoint, *journal)).unwrap();
            assert!(
                checkpoint + journal + checkpoint < 3 * checkpoint,
                "{checkpoint} MiB, and {journal} of changes"
            );
        }
    }
}
