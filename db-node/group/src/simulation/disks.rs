//! In-memory disks on which a crash loses some or all unsynced writes.
//!
//! A disk can also stall, or fail. A failed disk rejects all writes until its member restarts, and its last
//! write may or may not have survived.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use agora_group_replica::replica::disk::{Blocks, Staged, StateDisk};
use agora_group_replica::replica::history::{Alarm, HistoryDisk};
use agora_group_replica::runtime;
use agora_group_replica::wal::{Batch, DiskHealth, LogDisk, Queue, Write};
use agora_machine::{Change, WriteChange};
use agora_storage::{Block, Compaction, LogBatch, StorageError};
use bytes::Bytes;
use parking_lot::Mutex;
use rand::Rng;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::executor;
use super::history_disk::{HistoryImage, SimulatedHistory};

/// The behaviour of `sync`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Disks {
    /// It makes writes durable.
    #[default]
    Honest,
    /// It reports success and does nothing.
    SkipsSync,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Works,
    /// The next write fails, or the sync after it.
    Armed,
    Failed,
}

/// A durable image, and the unsynced changes on top of it.
#[derive(Debug)]
struct Disk<I, C> {
    synced: I,
    current: I,
    unsynced: Vec<C>,
    kind: Disks,
    health: Health,
    /// Writes and syncs until a failure is armed.
    steps_left: Option<u32>,
    stalled_until: Option<Instant>,
    sync_latency: Duration,
}

/// The contents of a disk.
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
            steps_left: None,
            stalled_until: None,
            sync_latency: Duration::ZERO,
        }
    }
}

impl<I: Image<C>, C: Clone> Disk<I, C> {
    fn step(&mut self) -> Health {
        if self.steps_left == Some(0) {
            self.arm_failure(true);
        }
        self.steps_left = self.steps_left.and_then(|left| left.checked_sub(1));
        self.health
    }

    fn write(&mut self, change: C) -> Result<(), StorageError> {
        if self.step() == Health::Failed {
            return Err(self.fail());
        }
        self.unsynced.push(change.clone());
        if self.health == Health::Armed && executor::draw(|random| random.random()).unwrap_or(true) {
            // The failed write may still reach the disk.
            return Err(self.fail());
        }
        self.current.apply(change);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        if self.step() != Health::Works {
            return Err(self.fail());
        }
        if self.kind != Disks::SkipsSync {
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
        let source = std::io::Error::other("injected failure");
        StorageError::Io { directory: "of a simulated member".into(), action: "write to the disk", source }
    }

    /// Arms or disarms a failure of the next write. A failed disk stays failed.
    fn arm_failure(&mut self, armed: bool) {
        if self.health != Health::Failed {
            self.health = if armed { Health::Armed } else { Health::Works };
        }
    }

    /// Keeps a random prefix of the unsynced writes, and clears failures and stalls.
    fn crash(&mut self) {
        (self.health, self.stalled_until, self.steps_left) = (Health::Works, None, None);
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
    /// An independent copy of the durable contents.
    pub(super) fn copy(&self) -> MemoryLog {
        MemoryLog(Arc::new(Mutex::new(self.0.lock().copy())))
    }

    /// All entries, end to end.
    pub(super) fn bytes(&self) -> Vec<u8> {
        self.0.lock().current.entries.values().flatten().copied().collect()
    }

    pub(super) fn new(kind: Disks) -> MemoryLog {
        MemoryLog(Arc::new(Mutex::new(Disk { kind, ..Disk::default() })))
    }

    pub(super) fn crash(&self) {
        self.0.lock().crash();
    }

    pub(super) fn stall_disk(&self, time: Duration) {
        self.0.lock().stalled_until = Some(Instant::now() + time);
    }

    /// Sets the minimum sync latency, which outlasts crashes.
    pub(super) fn slow_down(&self, sync_latency: Duration) {
        self.0.lock().sync_latency = sync_latency;
    }

    pub(super) fn arm_failure(&self, armed: bool) {
        self.0.lock().arm_failure(armed);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.0.lock().health == Health::Failed
    }

    fn sync_latency(&self) -> Duration {
        self.0.lock().sync_latency
    }

    fn is_stalled(&self) -> bool {
        self.0.lock().stalled_until.is_some_and(|until| Instant::now() < until)
    }
}

impl LogDisk for MemoryLog {
    fn simulated_writer(&self, health: &DiskHealth) -> Option<Queue> {
        let (writes, queue) = mpsc::unbounded_channel();
        runtime::spawn(write_queued(self.clone(), health.clone(), queue));
        Some(Box::new(move |write| drop(writes.send(write))))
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

/// The maximum latency of a write or sync: normally, and during a spike.
const FAST: Duration = Duration::from_millis(3);
const SLOW: Duration = Duration::from_millis(400);
const SLOW_ONE_IN: u32 = 200;

/// The WAL writer as a task, with simulated disk latency.
async fn write_queued(
    log: MemoryLog,
    health: DiskHealth,
    mut queue: mpsc::UnboundedReceiver<Box<dyn Write>>,
) {
    while let Some(first) = queue.recv().await {
        let (batch, writes) = Batch::gather(first, || queue.try_recv().ok());
        let outcome = write(&log, &health, batch).await;
        health.end_write(&outcome);
        writes.into_iter().for_each(|write| write.complete(outcome.clone()));
    }
}

async fn write(log: &MemoryLog, health: &DiskHealth, batch: LogBatch) -> Result<(), Arc<StorageError>> {
    health.begin_write()?;
    take_time(log).await;
    log.write(batch)?;
    let slow = log.sync_latency();
    if !slow.is_zero() {
        sleep(slow).await;
    }
    take_time(log).await;
    Ok(log.sync()?)
}

async fn take_time(log: &MemoryLog) {
    let slow = executor::draw(|random| rand::Rng::random_ratio(random, 1, SLOW_ONE_IN)).unwrap_or(false);
    if let Some(time) =
        executor::random_below(if slow && executor::seed() != Some(executor::QUIET) { SLOW } else { FAST })
        && time > FAST / 3
    {
        sleep(time).await;
    }
    while log.is_stalled() {
        sleep(FAST).await;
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

type Histories = BTreeMap<u64, Arc<HistoryImage>>;

/// A state's disk, with its history stores by id. All clones are the same disk.
#[derive(Clone, Debug, Default)]
pub(super) struct MemoryState(Arc<Mutex<Disk<StateImage, Commit>>>, Arc<Mutex<Histories>>);

impl MemoryState {
    /// An independent copy of the durable contents.
    pub(super) fn copy(&self) -> MemoryState {
        let histories = self.1.lock().iter().map(|(id, image)| (*id, Arc::new((**image).clone()))).collect();
        MemoryState(Arc::new(Mutex::new(self.0.lock().copy())), Arc::new(Mutex::new(histories)))
    }

    /// The keys of all records, end to end.
    pub(super) fn keys(&self) -> Vec<u8> {
        self.0.lock().current.records.keys().flatten().copied().collect()
    }

    /// This state store with another disk's history stores.
    pub(super) fn with_histories_of(&self, other: &MemoryState) -> MemoryState {
        MemoryState(self.copy().0, other.copy().1)
    }

    /// Fails after this many more writes and syncs of either store.
    pub(super) fn fail_after(&self, steps: u32) {
        self.0.lock().steps_left = Some(steps);
    }

    fn history(&self, id: u64) -> Arc<dyn HistoryDisk> {
        let (disk, image) = (Arc::clone(&self.0), Arc::clone(self.1.lock().entry(id).or_default()));
        let fault = Box::new(move || {
            let mut disk = disk.lock();
            if disk.step() == Health::Works { Ok(()) } else { Err(disk.fail()) }
        });
        Arc::new(SimulatedHistory { id, image, mark: 0.into(), fault })
    }

    pub(super) fn crash(&self) {
        self.0.lock().crash();
    }

    pub(super) fn arm_failure(&self, armed: bool) {
        self.0.lock().arm_failure(armed);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.0.lock().health == Health::Failed
    }
}

impl StateDisk for MemoryState {
    fn commit(&self, each: &dyn Fn(&mut WriteChange<'_>), position: &[u8]) -> Result<(), StorageError> {
        let mut changes = Vec::new();
        each(&mut |key, value| {
            changes
                .push(Change { key: Bytes::copy_from_slice(key), value: value.map(Bytes::copy_from_slice) });
        });
        self.0.lock().write((changes, position.to_vec()))
    }

    fn create_history(&self, _: &Alarm) -> Arc<dyn HistoryDisk> {
        let id = self.1.lock().last_key_value().map_or(1, |(id, _)| id + 1);
        self.history(id)
    }

    fn open_history(&self, id: Option<u64>, alarm: &Alarm) -> Result<Arc<dyn HistoryDisk>, StorageError> {
        let history = id.map_or_else(|| self.create_history(alarm), |id| self.history(id));
        self.1.lock().retain(|id, _| *id == history.id());
        Ok(history)
    }

    fn allow_history(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn corrupt(&self, what: &str) -> StorageError {
        StorageError::Damaged { directory: "of a simulated member".into(), what: what.into() }
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.0.lock().sync()
    }

    fn position(&self) -> Option<Vec<u8>> {
        self.0.lock().current.position.clone()
    }

    fn blocks(&self) -> Blocks {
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
