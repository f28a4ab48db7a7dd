//! Disks in memory that know what was synced: a crash takes what was not, or a part of it. They may stand still for a while, and
//! fail: then they refuse all until their member starts again, and nobody knows what they have of what came last.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use agora_machine::{Change, Changes};
use agora_storage::{Block, Compaction, LogBatch, StorageError};
use bytes::Bytes;
use parking_lot::Mutex;
use rand::Rng;
use tokio::time::Instant;

use super::executor;
use crate::state_disk::{Found, Staged, StateDisk};
use crate::wal::LogDisk;

/// What becomes of what disks are asked to make durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Disks {
    /// It is durable.
    #[default]
    Honest,
    /// They say so, and it is not.
    Pretending,
}

/// Whether a disk can be relied on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Works,
    /// The next write fails, or the sync after it.
    IsToFail,
    Failed,
}

/// An image with the changes on top of it that are not synced.
#[derive(Debug)]
struct Disk<I, C> {
    synced: I,
    current: I,
    unsynced: Vec<C>,
    kind: Disks,
    health: Health,
    /// It stands still until then.
    still_until: Option<Instant>,
    /// How long each sync takes at least.
    sync_takes: Duration,
}

/// What a disk holds.
trait Image<C>: Clone {
    fn apply(&mut self, change: C);
}

impl<I: Image<C> + Default, C: Clone> Default for Disk<I, C> {
    fn default() -> Self {
        Disk {
            synced: I::default(),
            current: I::default(),
            unsynced: Vec::new(),
            kind: Disks::Honest,
            health: Health::Works,
            still_until: None,
            sync_takes: Duration::ZERO,
        }
    }
}

impl<I: Image<C>, C: Clone> Disk<I, C> {
    fn write(&mut self, change: C) -> Result<(), StorageError> {
        if self.health == Health::Failed {
            return Err(self.fail());
        }
        self.unsynced.push(change.clone());
        if self.health == Health::IsToFail && executor::draw(|random| random.random()).unwrap_or(true) {
            // It may have got there all the same.
            return Err(self.fail());
        }
        self.current.apply(change);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        if self.health != Health::Works {
            return Err(self.fail());
        }
        if self.kind != Disks::Pretending {
            self.unsynced.clear();
            self.synced = self.current.clone();
        }
        Ok(())
    }

    fn copy(&self) -> Self {
        Disk { synced: self.synced.clone(), current: self.synced.clone(), unsynced: Vec::new(), ..*self }
    }

    fn fail(&mut self) -> StorageError {
        self.health = Health::Failed;
        let source = std::io::Error::other("it was to fail");
        StorageError::Io { directory: "of a simulated member".into(), action: "write to the disk", source }
    }

    /// Has the next write fail, or not; what has failed already stays so.
    fn set_to_fail(&mut self, is_to_fail: bool) {
        if self.health != Health::Failed {
            self.health = if is_to_fail { Health::IsToFail } else { Health::Works };
        }
    }

    /// Writes reach the disk in their order, so that a first part of them survives. Whoever starts again finds a disk that works.
    fn crash(&mut self) {
        (self.health, self.still_until) = (Health::Works, None);
        let survive = executor::draw(|random| random.random_range(0..=self.unsynced.len())).unwrap_or(0);
        for change in self.unsynced.drain(..).take(survive) {
            self.synced.apply(change);
        }
        self.current = self.synced.clone();
    }
}

#[derive(Clone, Debug, Default)]
struct LogImage {
    entries: BTreeMap<u64, Vec<u8>>,
    purged: Option<u64>,
    meta: BTreeMap<&'static str, Vec<u8>>,
}

impl Image<LogBatch> for LogImage {
    fn apply(&mut self, batch: LogBatch) {
        for (name, value) in batch.meta {
            match value {
                Some(value) => drop(self.meta.insert(name, value)),
                None => drop(self.meta.remove(name)),
            }
        }
        if let Some(after) = batch.truncate_after {
            self.entries.split_off(&(after + 1));
        }
        for (position, bytes) in batch.append {
            let last = self.entries.last_key_value().map(|(last, _)| *last).max(self.purged);
            let expected = last.max(batch.purge_upto.filter(|upto| Some(*upto) > last)).unwrap_or(0) + 1;
            assert!(last.is_none() || position == expected, "a gap in the log: {position} is not {expected}");
            self.entries.insert(position, bytes);
        }
        if let Some(upto) = batch.purge_upto {
            self.entries = self.entries.split_off(&(upto + 1));
            self.purged = self.purged.max(Some(upto));
        }
    }
}

/// A log's disk. All clones are the same disk.
#[derive(Clone, Debug)]
pub(super) struct MemoryLog(Arc<Mutex<Disk<LogImage, LogBatch>>>);

impl MemoryLog {
    /// Another disk with what is durable on this one.
    pub(super) fn copy(&self) -> MemoryLog {
        MemoryLog(Arc::new(Mutex::new(self.0.lock().copy())))
    }

    pub(super) fn new(kind: Disks) -> MemoryLog {
        MemoryLog(Arc::new(Mutex::new(Disk { kind, ..Disk::default() })))
    }

    pub(super) fn crash(&self) {
        self.0.lock().crash();
    }

    /// Has nothing written to it for so long.
    pub(super) fn stand_still(&self, time: Duration) {
        self.0.lock().still_until = Some(Instant::now() + time);
    }

    /// Has each sync take at least so long, also after a crash.
    pub(super) fn slow_down(&self, sync_takes: Duration) {
        self.0.lock().sync_takes = sync_takes;
    }

    pub(super) fn set_to_fail(&self, is_to_fail: bool) {
        self.0.lock().set_to_fail(is_to_fail);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.0.lock().health == Health::Failed
    }
}

impl LogDisk for MemoryLog {
    fn sync_takes(&self) -> Duration {
        self.0.lock().sync_takes
    }

    fn stands_still(&self) -> bool {
        self.0.lock().still_until.is_some_and(|until| Instant::now() < until)
    }

    fn write(&self, batch: LogBatch) -> Result<(), StorageError> {
        self.0.lock().write(batch)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.0.lock().sync()
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Vec<u8>)>, StorageError> {
        let (disk, mut bytes) = (self.0.lock(), 0);
        let mut found = Vec::new();
        for (position, entry) in disk.current.entries.range(range) {
            found.push((*position, entry.clone()));
            bytes += entry.len();
            if bytes >= max_bytes {
                break;
            }
        }
        Ok(found)
    }

    fn first(&self) -> Option<u64> {
        self.0.lock().current.entries.first_key_value().map(|(first, _)| *first)
    }

    fn last(&self) -> Option<u64> {
        self.0.lock().current.entries.last_key_value().map(|(last, _)| *last)
    }

    fn purged(&self) -> Option<u64> {
        self.0.lock().current.purged
    }

    fn meta(&self, name: &str) -> Option<Vec<u8>> {
        self.0.lock().current.meta.get(name).cloned()
    }
}

#[derive(Clone, Debug, Default)]
struct StateImage {
    records: BTreeMap<Vec<u8>, Vec<u8>>,
    position: Option<Vec<u8>>,
}

type Commit = (Vec<Change>, Vec<u8>);

impl Image<Commit> for StateImage {
    fn apply(&mut self, (changes, position): Commit) {
        for Change { key, value } in changes {
            match value {
                Some(value) => drop(self.records.insert(key.to_vec(), value.to_vec())),
                None => drop(self.records.remove(key.as_ref())),
            }
        }
        self.position = Some(position);
    }
}

/// A state's disk. All clones are the same disk.
#[derive(Clone, Debug, Default)]
pub(super) struct MemoryState(Arc<Mutex<Disk<StateImage, Commit>>>);

impl MemoryState {
    /// Another disk with what is durable on this one.
    pub(super) fn copy(&self) -> MemoryState {
        MemoryState(Arc::new(Mutex::new(self.0.lock().copy())))
    }

    pub(super) fn crash(&self) {
        self.0.lock().crash();
    }

    pub(super) fn set_to_fail(&self, is_to_fail: bool) {
        self.0.lock().set_to_fail(is_to_fail);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.0.lock().health == Health::Failed
    }
}

impl StateDisk for MemoryState {
    fn commit(&self, changes: &Changes, position: &[u8]) -> Result<(), StorageError> {
        self.0.lock().write((changes.encoded(), position.to_vec()))
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.0.lock().sync()
    }

    fn position(&self) -> Option<Vec<u8>> {
        self.0.lock().current.position.clone()
    }

    fn blocks(&self) -> Found {
        let mut block = Block::default();
        self.0.lock().current.records.iter().for_each(|(key, value)| block.put(key, value));
        Box::new(std::iter::once(Ok(block)))
    }

    fn stage(&self) -> Result<Box<dyn Staged>, StorageError> {
        Ok(Box::new(MemoryStaged { disk: self.clone(), records: Vec::new() }))
    }

    fn count_live(&self, _: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        Ok(())
    }

    fn is_worth_compaction(&self) -> Result<bool, StorageError> {
        Ok(false)
    }

    fn make_sure_of_room_for_copy(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn compact(&self, _: &mut dyn FnMut() -> bool) -> Result<Compaction, StorageError> {
        Ok(Compaction::Stopped)
    }
}

struct MemoryStaged {
    disk: MemoryState,
    records: Vec<(Bytes, Bytes)>,
}

impl Staged for MemoryStaged {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        Ok(())
    }

    fn install(self: Box<Self>, position: &[u8]) -> Result<(), StorageError> {
        let records = self.records.iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
        let mut disk = self.disk.0.lock();
        let old =
            std::mem::replace(&mut disk.current, StateImage { records, position: Some(position.to_vec()) });
        let installed = disk.sync();
        if installed.is_err() {
            disk.current = old;
        }
        installed
    }
}
