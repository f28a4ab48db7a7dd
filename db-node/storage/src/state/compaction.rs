//! Compaction: writes the state anew, densely, when its files have grown too large for what is in them.
//!
//! The new generation's base is made of the current generation's records as they are at the beginning; parts in which nothing
//! has changed are kept as they are. All changes that are made from then on go into both generations. Nobody waits for this but for
//! a moment, while the new generation becomes current.

use std::iter::empty;
use std::path::Path;
use std::sync::atomic::Ordering;

use super::base::Base;
use super::block::{Block, Cursor};
use super::merge::merged;
use super::recent::{Changes, Recent};
use super::staged::StagedState;
use super::steps::Step;
use super::{StateStore, room};
use crate::error::StorageError;

/// Less than this is never too much.
const FLOOR_BYTES: u64 = 48 << 20;
/// More than this always is: whoever loads a state has all changes in memory for a moment.
const CEILING_BYTES: u64 = 1 << 30;
/// After so many bytes it is asked whether to go on.
const PIECE_BYTES: u64 = 1 << 20;
/// Of so many parts that are kept, one is checked on the disk, each time another; the rest wherever the system has them.
const PARTS_PER_SCRUB: u64 = 8;

/// How large the files of a state are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sizes {
    /// Its base, which is dense.
    pub(super) base: u64,
    /// What has changed since, which is not.
    pub(super) recent: u64,
    /// What its next base will take, if it is known to have shrunk; otherwise the same as its base.
    pub(super) live: u64,
}

impl Sizes {
    /// Whether the state is to be written anew. While it is, the disk has the old base, what changed, and the new base: at most
    /// two and a half times what is live, if that is large.
    pub(super) fn are_worth_compaction(self) -> bool {
        self.base + self.recent - self.live > (self.live / 2).clamp(FLOOR_BYTES, CEILING_BYTES)
    }
}

/// A generation that takes all changes that the current one takes.
#[derive(Debug)]
pub(super) struct Follower {
    number: u64,
    recent: Recent,
    failed: Option<StorageError>,
}

impl Follower {
    /// Takes changes. If it can't it is of no use any more, but whoever makes them need not know.
    pub(super) fn apply(&mut self, changes: &Changes) {
        if self.failed.is_none() {
            self.failed = self.recent.apply(changes).err();
        }
    }
}

/// What became of a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// It is done.
    Done {
        /// Bytes of the state's files before.
        before: u64,
        /// And afterwards.
        after: u64,
        /// So many of those did not have to be written.
        kept: u64,
    },
    /// It was to stop.
    Stopped,
    /// Another state was installed meanwhile.
    Overtaken,
}

impl StateStore {
    /// Whether [`StateStore::compact`] is worth while.
    ///
    /// # Errors
    /// The file system refused.
    pub fn is_worth_compaction(&self) -> Result<bool, StorageError> {
        Ok(self.sizes()?.are_worth_compaction())
    }

    fn sizes(&self) -> Result<Sizes, StorageError> {
        let generation = self.generation();
        let base = generation.base.bytes();
        let live = base.saturating_sub(generation.shrunk_by.load(Ordering::Relaxed));
        Ok(Sizes { base, recent: generation.recent.bytes()?, live })
    }

    /// Finds out whether the state has shrunk, for [`StateStore::is_worth_compaction`]: a removal takes a few bytes and does not say
    /// how many it frees. So it reads all records, unless none was removed since the last count, or the files are small. Blocks, and
    /// asks the caller as [`StateStore::compact`] does.
    ///
    /// # Errors
    /// The disk failed, or the state is damaged.
    pub fn count_live(&self, goes_on: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        let generation = self.generation();
        let (base, removals) = (generation.base.bytes(), generation.recent.removals());
        let is_counted = removals == generation.removals_counted.load(Ordering::Relaxed);
        if is_counted || base + generation.recent.bytes()? <= FLOOR_BYTES {
            return Ok(());
        }
        let (mut live, mut asked_at) = (0, 0);
        for block in generation.blocks(&self.inner.held.path) {
            live += block?.bytes();
            if live >= asked_at + PIECE_BYTES {
                asked_at = live;
                if !goes_on() {
                    return Ok(());
                }
            }
        }
        generation.shrunk_by.store(base.saturating_sub(live), Ordering::Relaxed);
        generation.removals_counted.store(removals, Ordering::Relaxed);
        Ok(())
    }

    /// Makes sure that the state can be written once more, and that the log has room then.
    ///
    /// # Errors
    /// The disk is too full.
    pub fn make_sure_of_room_for_copy(&self) -> Result<(), StorageError> {
        let (Sizes { live, recent, .. }, path) = (self.sizes()?, &self.inner.held.path);
        room::make_sure_of(live + recent, path).map_err(StorageError::io(path, "rewrite the state"))
    }

    /// Writes the state anew, densely, while changes go on. Blocks for as long as that takes; the caller is asked on the way
    /// whether to go on, and may take its time to answer. One at a time.
    ///
    /// # Errors
    /// The disk failed, or is too full; the old state stays.
    pub fn compact(&self, goes_on: &mut dyn FnMut() -> bool) -> Result<Compaction, StorageError> {
        let before = self.sizes()?;
        let path = &self.inner.held.path;
        make_sure_of_room(before.live, path)?;
        let mut rewrite = Rewrite { staged: self.stage()?, directory: path, goes_on, piece: 0 };
        let (base, changes) = rewrite.staged.follow()?;
        let kept = match rewrite.run(&base, Cursor::new(changes)) {
            Ok(kept) => kept,
            Err(Abandoned(outcome)) => return outcome,
        };
        if !rewrite.staged.take_over()? {
            return Ok(Compaction::Overtaken);
        }
        let after = self.sizes()?;
        Ok(Compaction::Done { before: before.base + before.recent, after: after.base + after.recent, kept })
    }
}

fn make_sure_of_room(bytes: u64, directory: &Path) -> Result<(), StorageError> {
    room::make_sure_of(bytes, directory).map_err(StorageError::io(directory, "compact the state"))
}

/// The writing of the next base.
struct Rewrite<'a> {
    staged: StagedState,
    directory: &'a Path,
    goes_on: &'a mut dyn FnMut() -> bool,
    /// Bytes since it was last asked whether to go on.
    piece: u64,
}

/// It has ended before the base was written: with this.
struct Abandoned(Result<Compaction, StorageError>);

impl From<StorageError> for Abandoned {
    fn from(error: StorageError) -> Self {
        Abandoned(Err(error))
    }
}

impl Rewrite<'_> {
    /// Makes it of a base and its changes, and tells how many bytes it has kept.
    fn run(
        &mut self,
        base: &Base,
        mut changes: Cursor<impl Iterator<Item = Result<Block, StorageError>>>,
    ) -> Result<u64, Abandoned> {
        let mut kept = 0;
        for (turn, span) in (self.staged.number..).zip(base.spans()) {
            self.write(merged(empty(), changes.take_while(|key| span.begins_after(key))))?;
            let (old, is_unchanged) =
                (span.blocks(self.directory), changes.key()?.is_none_or(|key| span.ends_before(key)));
            if is_unchanged && let Some(bytes) = self.staged.keep(span)? {
                kept += bytes;
                if turn % PARTS_PER_SCRUB == 0 {
                    span.evict();
                }
                // Damage can be mended now, from memory; at the next start it can't.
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

    /// So many more bytes are done. After each piece it looks whether it may go on.
    fn count(&mut self, bytes: u64) -> Result<(), Abandoned> {
        self.piece += bytes;
        if self.piece < PIECE_BYTES {
            return Ok(());
        }
        self.piece = 0;
        make_sure_of_room(PIECE_BYTES, self.directory)?;
        self.staged.reached(Step::Piece)?;
        if !(self.goes_on)() {
            return Err(Abandoned(Ok(Compaction::Stopped)));
        }
        if self.staged.is_followed()? { Ok(()) } else { Err(Abandoned(Ok(Compaction::Overtaken))) }
    }
}

impl StagedState {
    /// Has all changes from here on made in this one, too, and returns the base and its changes up to here.
    fn follow(
        &self,
    ) -> Result<(Base, impl Iterator<Item = Result<Block, StorageError>> + use<>), StorageError> {
        let mut current = self.store.inner.current();
        if let Some(position) = current.generation.recent.position() {
            let mut changes = Changes::default();
            changes.set_position(&position);
            self.recent.apply(&changes)?;
        }
        let follower = Follower { number: self.number, recent: self.recent.clone(), failed: None };
        current.follower = Some(follower);
        Ok((current.generation.base.clone(), current.generation.recent.blocks()))
    }

    /// No more changes are made in this one: its files go.
    pub(super) fn unfollow(&self) {
        self.store.inner.current().follower.take_if(|follower| follower.number == self.number);
    }

    /// Whether it has all changes; not if another state was installed.
    fn is_followed(&self) -> Result<bool, StorageError> {
        self.check(&mut self.store.inner.current().follower)
    }

    fn check(&self, follower: &mut Option<Follower>) -> Result<bool, StorageError> {
        match follower.take_if(|follower| follower.number == self.number && follower.failed.is_some()) {
            Some(Follower { failed: Some(failed), .. }) => Err(failed),
            _ => Ok(follower.as_ref().is_some_and(|follower| follower.number == self.number)),
        }
    }

    /// Makes it durable and current if it has all changes.
    fn take_over(mut self) -> Result<bool, StorageError> {
        let generation = self.complete()?;
        let store = self.store.clone();
        let mut current = store.inner.current();
        if !self.check(&mut current.follower)? {
            return Ok(false);
        }
        // What was changed since it was completed; there is not much of it.
        self.recent.sync()?;
        let old = self.switch(&mut current, generation)?;
        drop(current);
        self.discard(&old)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worth(base_mib: u64, recent_mib: u64) -> bool {
        Sizes { base: base_mib << 20, recent: recent_mib << 20, live: base_mib << 20 }.are_worth_compaction()
    }

    #[test]
    fn one_that_has_shrunk_is_written_anew_when_its_files_take_half_as_much_again_as_what_is_left() {
        let worth = |live_mib: u64| {
            Sizes { base: 280 << 20, recent: 20 << 20, live: live_mib << 20 }.are_worth_compaction()
        };
        assert!(!worth(280) && !worth(200) && worth(199) && worth(0));
    }

    #[test]
    fn a_small_state_is_left_alone() {
        assert!(!worth(0, 0) && !worth(0, 48) && !worth(1, 48) && !worth(96, 48));
        assert!(worth(0, 49) && worth(1, 49) && worth(96, 49));
    }

    #[test]
    fn a_large_one_is_written_anew_when_its_changes_take_half_of_its_base() {
        assert!(!worth(1000, 500) && worth(1000, 501));
        assert!(!worth(4000, 1024) && worth(4000, 1025));
    }

    #[test]
    fn with_the_new_base_beside_it_a_large_state_never_takes_three_times_its_base() {
        for base in [100_u64, 200, 1000, 10_000] {
            let recent = (0..).find(|recent| worth(base, *recent)).unwrap();
            assert!(base + recent + base < 3 * base, "{base} MiB, and {recent} of changes");
        }
    }
}
