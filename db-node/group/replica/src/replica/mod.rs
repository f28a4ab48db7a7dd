//! An in-memory state machine with a write-behind state store.
//!
//! A background thread saves the changes of many commands at once, so a hot record is written only once. The
//! store lags by a bounded number of commands, and always holds the state between two batches. The protocol
//! must retain log entries until [`Replica::sync`] reports them durable.

mod apply;
mod checksum;
mod compactor;
pub mod disk;
mod error;
pub mod history;
mod outbox;
mod queries;
mod saver;
mod snapshots;
mod store;
#[cfg(test)]
mod tests;
mod upkeep;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use agora_machine::Timestamp;
use agora_storage::StateStore;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::mpsc as queue;

pub use self::apply::Applying;
use self::checksum::Awaited;
use self::compactor::Compactor;
use self::disk::StateDisk;
pub use self::error::ReplicaError;
use self::history::Alarm;
pub use self::queries::{QUERY_CHUNK, Response, respond};
use self::saver::Saver;
pub use self::store::LoadedState;
use self::store::Store;
use crate::handle::{Command, GroupHandle, Query};
use crate::log_clock::LogClock;
use crate::machine::{AnyMachine, FrozenState, MachineKind};
use crate::news::News;
use crate::status::Publisher;
use crate::trail::Trail;

/// Decodes the slot or log index of a position.
pub type IndexOf = fn(Option<&[u8]>) -> u64;
/// A position, and the immutable state at it.
type Snapshot = (Option<Vec<u8>>, Arc<dyn FrozenState>);

/// A replica of a state machine. Clones share it. All methods may block.
#[derive(Clone, Debug)]
pub struct Replica {
    core: Arc<Core>,
    saver: Arc<Saver>,
    _compactor: Arc<Compactor>,
}

#[derive(Debug)]
struct Core {
    kind: MachineKind,
    state: RwLock<State>,
    /// Held throughout a save, which keeps saves in order.
    store: Mutex<Store>,
    disk: Arc<dyn StateDisk>,
    alarm: Alarm,
    migration_attempts: AtomicU32,
    snapshot_bytes: AtomicU64,
    /// The most that a snapshot has grown since that estimate.
    unmeasured_bytes: AtomicU64,
    /// Keeps an older estimate from overwriting a newer one.
    measuring: Mutex<()>,
    awaited: Mutex<Option<Awaited>>,
    clock: LogClock,
    trail: Trail,
    news: News,
}

struct State {
    machine: Box<dyn AnyMachine>,
    position: Option<Vec<u8>>,
    unsaved_commands: usize,
    unsaved: bool,
    /// Poison flag, set while a batch is applied. If it outlasts the write lock, the state machine panicked
    /// mid-batch.
    poisoned: bool,
}

impl State {
    fn new(machine: Box<dyn AnyMachine>, position: Option<Vec<u8>>) -> Self {
        State { machine, position, unsaved_commands: 0, unsaved: false, poisoned: false }
    }

    fn snapshot(&self) -> Snapshot {
        (self.position.clone(), self.machine.frozen())
    }
}

/// Freeing a million rows takes over a second, for which no exit should wait. Only the history store closes at once.
impl Drop for State {
    fn drop(&mut self) {
        let mut machine = self.machine.take();
        machine.history_rows().into_iter().for_each(agora_machine::HistoryRows::close);
        // Without a thread, it is freed here.
        let _ = std::thread::Builder::new().name("state-freer".into()).spawn(move || drop(machine));
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State").field("position", &self.position).finish_non_exhaustive()
    }
}

impl Replica {
    /// Loads a replica from its store.
    ///
    /// # Errors
    /// The store fails, or the state machine can't decode its records.
    pub fn open(kind: MachineKind, store: StateStore) -> Result<Self, ReplicaError> {
        Self::over(kind, Arc::new(store))
    }

    /// As [`Replica::open`], over a real or simulated disk.
    pub fn over(kind: MachineKind, disk: Arc<dyn StateDisk>) -> Result<Self, ReplicaError> {
        let alarm = Alarm::default();
        let (store, machine) = Store::open(kind, Arc::clone(&disk), &alarm).inspect_err(|error| {
            if let (ReplicaError::Storage(error), Some(files)) = (error, disk.files()) {
                files.note_damage(error);
            }
        })?;
        let trail = Trail::new(kind.is_write, disk.files().and_then(StateStore::noted_position));
        trail.follow(&*machine, None);
        let clock = LogClock::default();
        clock.observe(&*machine);
        let core = Arc::new(Core {
            kind,
            state: RwLock::new(State::new(machine, disk.position())),
            store: Mutex::new(store),
            disk: Arc::clone(&disk),
            alarm,
            migration_attempts: AtomicU32::new(0),
            snapshot_bytes: AtomicU64::new(0),
            unmeasured_bytes: AtomicU64::new(0),
            measuring: Mutex::default(),
            awaited: Mutex::default(),
            clock,
            trail,
            news: News::default(),
        });
        let saver = Arc::new(Saver::spawn(Arc::clone(&core)));
        let compactor = Arc::new(Compactor::spawn(disk, core.clone()));
        Ok(Replica { core, saver, _compactor: compactor })
    }

    /// Raised when a read of the history store fails.
    pub fn alarm(&self) -> Alarm {
        self.core.alarm.clone()
    }

    /// Why its directory is marked as corrupt, if it is.
    pub fn damage(&self) -> Option<String> {
        self.core.disk.files()?.damage()
    }

    /// Marks its directory as corrupt, for a loss that only the protocol can see.
    pub fn note_damage(&self, what: &str) {
        self.core.disk.files().inspect(|files| files.note_damage(&self.core.disk.corrupt(what)));
    }

    /// A recent estimate of a snapshot's size, or 0 before the first. It never blocks.
    pub fn snapshot_bytes(&self) -> u64 {
        self.core.snapshot_bytes.load(Ordering::Relaxed)
    }

    pub fn kind(&self) -> MachineKind {
        self.core.kind
    }

    pub fn clock(&self) -> &LogClock {
        &self.core.clock
    }

    pub fn trail(&self) -> &Trail {
        &self.core.trail
    }

    /// The handle of this replica's group, and the queues from which the protocol takes its calls.
    pub fn handle(
        &self,
        calls_max: usize,
        publisher: &Publisher,
        index_of: IndexOf,
    ) -> (GroupHandle, queue::Receiver<Command>, queue::Receiver<Query>) {
        let (command_queue, commands) = queue::channel(calls_max.max(1));
        let (query_queue, queries) = queue::channel(calls_max.max(1));
        let (published, summed, replica) = (publisher.status(), self.clone(), self.clone());
        let status = Arc::new(move || published.borrow().clone());
        let checksum = Arc::new(move |index| summed.checksum_at(index, index_of));
        let snapshot = Arc::new(move || {
            let (position, state) = replica.snapshot();
            (index_of(position.as_deref()), state)
        });
        let handle = GroupHandle::new(self.kind().check, command_queue, query_queue, status, checksum)
            .with_stores(Arc::new(self.clone()));
        let (clock, news) = (self.clock().clone(), self.core.news.clone());
        (handle.with_state(clock, news, snapshot, publisher.diagnostics()), commands, queries)
    }

    /// The position of the last applied batch, or of the installed state.
    pub fn position(&self) -> Option<Vec<u8>> {
        self.core.read().position.clone()
    }

    /// The maintenance command that is due, if any.
    pub fn maintenance(&self, local_now: Timestamp) -> Option<Bytes> {
        self.core.read().machine.maintenance(local_now)
    }
}

impl Core {
    /// Locks the state for reading.
    ///
    /// # Panics
    /// If the replica is poisoned: a partial state must never be read, saved or sent.
    fn read(&self) -> RwLockReadGuard<'_, State> {
        let state = self.state.read();
        assert!(!state.poisoned, "the state machine panicked while applying commands");
        state
    }
}
