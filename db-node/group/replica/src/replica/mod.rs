//! An in-memory state machine with a write-behind state store.
//!
//! A background thread saves the changes of many commands at once, so a hot record is written only once. The
//! store lags by a bounded number of commands, and always holds the state between two batches. The protocol
//! must retain log entries until [`Replica::sync`] reports them durable.

mod compactor;
pub mod disk;
mod error;
pub mod history;
mod outbox;
mod store;
mod upkeep;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::time::Duration;

use agora_lineage::{Entry, is_marker};
use agora_machine::{HistoryRows, Malformed, Record, Timestamp};
use agora_storage::StateStore;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::mpsc as queue;

use self::compactor::{Compactor, Upkeep};
use self::disk::StateDisk;
pub use self::error::ReplicaError;
use self::history::{Alarm, catch_history_failure};
pub use self::store::LoadedState;
use self::store::Store;
use crate::branches::Branches;
use crate::handle::{Command, Failure, GroupHandle, Query};
use crate::log_clock::LogClock;
use crate::machine::{AnyMachine, FrozenState, MachineKind};
use crate::news::News;
use crate::runtime::Thread;
use crate::status::Publisher;
use crate::trail::Trail;

/// Queries per acquisition of the read lock. It bounds how long a writer waits.
pub const QUERY_CHUNK: usize = 16;
/// How long changes accumulate before they are saved.
const SAVE_DELAY: Duration = Duration::from_millis(200);
/// Backpressure: beyond this many unsaved commands, `apply` saves synchronously.
const LAG_COMMANDS_MAX: usize = 16_384;
/// A migration that failed, as for lack of space, is retried after this many saves.
const MIGRATION_BACKOFF_SAVES: u32 = 300;
/// In a deleted directory, the write buffers grow up to this size. Only nodes that still have their directories take
/// commands, so by then this one does not hold the last copy.
const UNFLUSHABLE_BYTES_MAX: usize = 512 << 20;
/// How long a checksum waits for the requested position.
const AWAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Decodes the slot or log index of a position.
pub type IndexOf = fn(Option<&[u8]>) -> u64;
pub type Response = Result<Bytes, Failure>;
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

/// A request for a snapshot at a future index.
#[derive(Debug)]
struct Awaited {
    index: u64,
    index_of: IndexOf,
    copy: SyncSender<Snapshot>,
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

    fn run_all(&self, local_now: Timestamp, queries: &[Query]) -> Vec<Response> {
        queries.iter().map(|query| run(&*self.machine, local_now, query)).collect()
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

fn run(machine: &dyn AnyMachine, local_now: Timestamp, query: &Query) -> Response {
    machine.query(local_now, &query.query).map_err(|Malformed(why)| Failure::Malformed(why))
}

/// Sends each response to the next query's client.
pub fn respond(responses: Vec<Response>, queries: &mut impl Iterator<Item = Query>) {
    for (response, query) in responses.into_iter().zip(queries) {
        // The client may have given up.
        let _ = query.answer.send(response);
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State").field("position", &self.position).finish_non_exhaustive()
    }
}

/// The exclusive lock on a replica's state, for applying one batch.
pub struct Applying<'a> {
    replica: &'a Replica,
    state: RwLockWriteGuard<'a, State>,
}

impl Applying<'_> {
    /// Applies log entries, each given with its log time. `batch` has their commands. See [`Replica::apply`].
    pub fn apply(
        self,
        entries: &[(Entry, Timestamp)],
        batch: &[(Timestamp, Bytes)],
        position: Vec<u8>,
    ) -> Result<Vec<Bytes>, ReplicaError> {
        let Applying { replica: Replica { core, saver, .. }, mut state } = self;
        if state.poisoned {
            return Err(ReplicaError::Torn);
        }
        state.poisoned = true;
        let responses = catch_history_failure(|| core.apply_to(&mut *state.machine, entries, batch))?;
        state.poisoned = false;
        core.trail.follow(&*state.machine, entries.last().map(|(entry, _)| entry));
        core.clock.observe(&*state.machine);
        state.position = Some(position);
        state.unsaved = true;
        state.unsaved_commands += batch.len();
        let lag = state.unsaved_commands;
        let is_reached =
            |awaited: &mut Awaited| (awaited.index_of)(state.position.as_deref()) >= awaited.index;
        if let Some(awaited) = core.awaited.lock().take_if(is_reached) {
            // The waiter may just have timed out.
            let _ = awaited.copy.try_send(state.snapshot());
        }
        drop(state);
        let saver_awake = saver.wake();
        if lag > LAG_COMMANDS_MAX || !saver_awake {
            core.save(Flush::IfFull)?;
        }
        Ok(responses)
    }
}

/// When a save also flushes the history tables' write buffers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flush {
    IfFull,
    Always,
}

/// The write-behind thread. It exits and releases the store with the last clone of the replica.
#[derive(Debug)]
struct Saver {
    wake: SyncSender<()>,
    _stop: SyncSender<()>,
    thread: Option<Thread>,
}

impl Saver {
    fn spawn(core: Arc<Core>) -> Saver {
        let (wake, woken) = mpsc::sync_channel(1);
        let (stop, stopped) = mpsc::sync_channel(1);
        let run = move || save_when_woken(&core, &woken, &stopped);
        // Without the thread, `apply` saves synchronously.
        Saver { wake, _stop: stop, thread: Thread::spawn("state-saver", run).ok() }
    }

    /// Returns whether the thread is running.
    fn wake(&self) -> bool {
        // A full channel means that it has been woken already.
        self.wake.try_send(()) != Err(TrySendError::Disconnected(()))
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

    /// Replaces the state in a store that no replica has open.
    pub(crate) fn seed(
        kind: MachineKind,
        store: &StateStore,
        state: &dyn FrozenState,
        position: &[u8],
    ) -> Result<(), ReplicaError> {
        let history = store.create_history(&Alarm::default());
        let mut state = catch_history_failure(|| {
            LoadedState::build(kind, history, state.records().map(Ok::<_, String>))
        })??;
        store::install(store, &mut state, Default::default(), position).map(drop)
    }

    /// The state of a replica whose store is about to be replaced.
    pub(crate) fn into_state(self) -> Arc<dyn FrozenState> {
        self.core.store.lock().history.keep(false);
        self.snapshot().1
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

    /// Applies commands that are in no log, in order, and advances to `position`. Must not be called concurrently. A panic
    /// in the state machine propagates, and poisons the replica.
    ///
    /// # Errors
    /// The state store has failed, or the replica is poisoned.
    pub fn apply(&self, batch: &[(Timestamp, Bytes)], position: Vec<u8>) -> Result<Vec<Bytes>, ReplicaError> {
        self.lock().apply(&[], batch, position)
    }

    pub fn lock(&self) -> Applying<'_> {
        Applying { replica: self, state: self.core.state.write() }
    }

    /// The lock, if applying these commands would wait for neither the disk nor readers.
    pub fn lock_inline<'a>(&self, mut commands: impl Iterator<Item = &'a Bytes>) -> Option<Applying<'_>> {
        let state = self.core.state.try_write().filter(|_| self.saver.thread.is_some())?;
        let is_ready = !state.poisoned
            && state.unsaved_commands < LAG_COMMANDS_MAX / 2
            && !commands.any(|command| state.machine.command_reads_history(command));
        is_ready.then_some(Applying { replica: self, state })
    }

    /// Runs a chunk of queries, or returns `None` if that could block or take long.
    pub fn try_query(&self, local_now: Timestamp, queries: &[Query]) -> Option<Vec<Response>> {
        let state = self.core.state.try_read().filter(|state| !state.poisoned)?;
        let is_long = queries.iter().any(|query| state.machine.is_long(&query.query));
        (!is_long).then(|| state.run_all(local_now, queries))
    }

    /// Answers queries until `has_time` is false or it would block. Returns the rest.
    pub fn answer_now(
        &self,
        local_now: Timestamp,
        queries: Vec<Query>,
        mut has_time: impl FnMut() -> bool,
    ) -> Vec<Query> {
        let mut queries = queries.into_iter();
        while let Some(chunk) = queries.as_slice().chunks(QUERY_CHUNK).next()
            && has_time()
            && let Some(responses) = self.try_query(local_now, chunk)
        {
            respond(responses, &mut queries);
        }
        queries.collect()
    }

    /// Answers all queries, and blocks. The long ones come last and run on a snapshot, so nothing waits for them.
    pub fn answer(&self, local_now: Timestamp, queries: Vec<Query>) {
        let state = self.core.read();
        let (long, short): (Vec<_>, _) = queries.into_iter().partition(|it| state.machine.is_long(&it.query));
        let snapshot = (!long.is_empty()).then(|| state.machine.cloned());
        drop(state);
        // Respond only at the end, or each response would cost a wakeup and a socket write.
        let chunks = short.chunks(QUERY_CHUNK).flat_map(|chunk| self.core.read().run_all(local_now, chunk));
        respond(chunks.collect(), &mut short.into_iter());
        let Some(snapshot) = snapshot else { return };
        let answer = |query: &Query| {
            if snapshot.is_premature(&query.query) {
                return Err(Failure::Unavailable("this node is still building its search index".into()));
            }
            let answered = catch_history_failure(|| run(&*snapshot, local_now, query));
            answered.unwrap_or_else(|_| Err(Failure::Unavailable("this node can't read its history".into())))
        };
        respond(long.iter().map(answer).collect(), &mut long.into_iter());
    }

    /// The maintenance command that is due, if any.
    pub fn maintenance(&self, local_now: Timestamp) -> Option<Bytes> {
        self.core.read().machine.maintenance(local_now)
    }

    /// Makes all commands applied so far durable, and returns the durable position.
    ///
    /// # Errors
    /// The state store has failed.
    pub fn sync(&self) -> Result<Option<Vec<u8>>, ReplicaError> {
        self.core.save(Flush::IfFull)?;
        let position = self.core.disk.position();
        self.core.disk.sync()?;
        Ok(position)
    }

    /// Call it before the protocol adds to the log. It withdraws the promise of [`Replica::seal`].
    ///
    /// # Errors
    /// The disk has failed.
    pub fn unseal(&self) -> Result<(), ReplicaError> {
        Ok(self
            .core
            .disk
            .files()
            .map_or(Ok(()), |files| files.replace_position(&self.core.trail.for_file()))?)
    }

    /// Call it once the protocol has stopped. The file `position` then says all that the directory holds, which counts if
    /// the next start can't read the stores.
    pub fn seal(&self) {
        // A save that is in flight would overwrite it.
        let _store = self.core.store.lock();
        self.core.trail.finish();
        self.core.disk.files().inspect(|files| files.note_position(&self.core.trail.for_file()));
    }

    /// A consistent copy of the state with its position, taken in constant time.
    pub fn snapshot(&self) -> Snapshot {
        self.core.read().snapshot()
    }

    /// Replaces the state atomically and durably, in memory and in the store.
    ///
    /// # Errors
    /// The state machine can't decode the records, or the store fails. The old state is kept.
    pub fn install(
        &self,
        records: impl Iterator<Item = Record>,
        position: Vec<u8>,
    ) -> Result<(), ReplicaError> {
        self.try_install(records.map(Ok::<_, String>), position)
    }

    /// As [`Replica::install`], from a fallible source of records.
    ///
    /// # Errors
    /// As [`Replica::install`], or the source fails. The old state is kept.
    pub fn try_install<E: ToString>(
        &self,
        records: impl Iterator<Item = Result<Record, E>>,
        position: Vec<u8>,
    ) -> Result<(), ReplicaError> {
        self.install_loaded(self.load(records)?, position)
    }

    /// Checks that a peer's snapshot at `index` may replace it.
    ///
    /// # Errors
    /// The snapshot is not known to have all writes of the state.
    pub fn admit(&self, snapshot: &LoadedState, index: u64) -> Result<(), ReplicaError> {
        let lineage = snapshot.machine.branches().lineage();
        if lineage.head().is_some_and(|head| head.is_recorded() && head.index != index) {
            return Err(ReplicaError::Refused("the snapshot's branches do not end at its position"));
        }
        self.core.trail.admit_snapshot(lineage, index).map_err(ReplicaError::Refused)
    }

    /// Builds a state beside this one, for [`Replica::install_loaded`].
    pub fn load<E: ToString>(
        &self,
        records: impl Iterator<Item = Result<Record, E>>,
    ) -> Result<LoadedState, ReplicaError> {
        LoadedState::build(self.core.kind, self.core.disk.create_history(&self.core.alarm), records)
    }

    /// As [`Replica::install`], with a state that was loaded already, and has not changed since.
    pub fn install_loaded(&self, mut state: LoadedState, position: Vec<u8>) -> Result<(), ReplicaError> {
        let mut store = self.core.store.lock();
        store.install(&mut state, &position)?;
        store.failed = None;
        // The new state may have any size.
        self.core.unmeasured_bytes.store(u64::MAX / 2, Ordering::Relaxed);
        self.core.trail.follow(&*state.machine, None);
        self.core.clock.observe(&*state.machine);
        // Closing the old history store may take long, so do it after releasing the lock.
        let _old =
            std::mem::replace(&mut *self.core.state.write(), State::new(state.machine, Some(position)));
        self.core.news.publish_all();
        Ok(())
    }

    /// The position, and a checksum of the whole state at it: equal on all nodes at equal positions.
    pub fn checksum(&self) -> (Option<Vec<u8>>, u32) {
        let (position, state) = self.snapshot();
        (position, state.checksum())
    }

    /// Waits up to [`AWAIT_TIMEOUT`] for `index`, and returns it with its checksum. Falls back to the current
    /// index if that is later or the wait times out. Must not be called concurrently.
    fn checksum_at(&self, index: u64, index_of: IndexOf) -> (u64, u32) {
        let (copy, copied) = mpsc::sync_channel(1);
        let state = self.core.read();
        let is_ahead = index > index_of(state.position.as_deref());
        *self.core.awaited.lock() = Some(Awaited { index, index_of, copy }).filter(|_| is_ahead);
        let at_once = (!is_ahead).then(|| state.snapshot());
        drop(state);
        let awaited = at_once.or_else(|| copied.recv_timeout(AWAIT_TIMEOUT).ok());
        *self.core.awaited.lock() = None;
        let (position, state) = awaited.unwrap_or_else(|| self.snapshot());
        (index_of(position.as_deref()), state.checksum())
    }

    /// The index that a checksum waits for. Callers of `apply` must end a batch there.
    pub fn awaited(&self) -> Option<u64> {
        self.core.awaited.lock().as_ref().map(|awaited| awaited.index)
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

    fn apply_to(
        &self,
        machine: &mut dyn AnyMachine,
        entries: &[(Entry, Timestamp)],
        batch: &[(Timestamp, Bytes)],
    ) -> Vec<Bytes> {
        let apply = |machine: &mut dyn AnyMachine, commands| {
            let responses = machine.apply_all(commands);
            self.news.publish(machine.news());
            responses
        };
        let is_recorded = machine.branches().lineage().is_recorded();
        let Some(first) = entries.iter().position(|(entry, _)| !is_recorded && entry.has_marker) else {
            machine.branches_mut().extend(entries);
            return apply(machine, batch);
        };
        // The record begins here. Replicas batch the log differently, so each looks at its state right at the marker.
        let (before, rest) = batch.split_at(batch.iter().take_while(|(_, it)| !is_marker(it)).count());
        let mut responses = apply(machine, before);
        *machine.branches_mut() = Branches::unrecorded(machine.has_user_data());
        machine.branches_mut().extend(&entries[first..]);
        responses.extend(apply(machine, rest));
        responses
    }

    fn is_deleted(&self) -> bool {
        self.disk.files().is_some_and(StateStore::is_deleted)
    }

    /// Commits the unsaved changes to the store.
    fn save(&self, flush: Flush) -> Result<(), ReplicaError> {
        let mut store = self.store.lock();
        if let Some(failed) = &store.failed {
            return Err(ReplicaError::Storage(Arc::clone(failed)));
        }
        let mut state = self.state.write();
        if state.poisoned {
            return Err(ReplicaError::Torn);
        }
        let Some(position) = state.position.clone().filter(|_| state.unsaved || flush == Flush::Always)
        else {
            return Ok(());
        };
        let changes = state.machine.take_changes();
        (state.unsaved, state.unsaved_commands) = (false, 0);
        let can_migrate = store.can_migrate(&mut *state.machine);
        let tables = state.machine.history_rows();
        let buffered_bytes = tables.iter().map(|rows| rows.buffered_bytes()).sum::<usize>();
        let mut flushed: Option<Vec<_>> = (buffered_bytes >= store.history.buffer_bytes()
            || flush == Flush::Always)
            .then(|| tables.into_iter().map(|rows| rows.clone()).collect());
        drop(state);
        // First, so that no stored state is ahead of it.
        self.disk.files().inspect(|files| files.note_position(&self.trail.for_file()));
        let saved = store.commit(&changes, &position).and_then(|bytes| {
            self.unmeasured_bytes.fetch_add(bytes, Ordering::Relaxed);
            match flushed.as_ref().map_or(Ok(()), |tables| store.flush(tables)) {
                // The node may hold the last copy, so it keeps the rows in the buffers for a backup.
                Err(_) if self.is_deleted() && buffered_bytes < UNFLUSHABLE_BYTES_MAX => flushed = None,
                written => written?,
            }
            Ok(())
        });
        if let Err(ReplicaError::Storage(error)) = &saved {
            store.failed = Some(Arc::clone(error));
        }
        saved?;
        if flushed.is_some() {
            // `flushed` shares the old buffers, so they are freed after the lock is released.
            self.state.write().machine.history_rows().into_iter().for_each(HistoryRows::rebase);
        }
        drop(store);
        if can_migrate {
            self.migrate();
        }
        Ok(())
    }

    /// Drops the history tables from the state store. If that fails, the store stays usable as it is.
    fn migrate(&self) {
        if self.migration_attempts.fetch_add(1, Ordering::Relaxed).is_multiple_of(MIGRATION_BACKOFF_SAVES) {
            match self.rewrite() {
                Ok(()) => tracing::info!("moved history out of the state store"),
                Err(error) => tracing::warn!(%error, "can't move history out of the state store yet"),
            }
        }
    }
}

/// Runs until the replica is dropped or a save fails.
fn save_when_woken(core: &Core, woken: &Receiver<()>, stopped: &Receiver<()>) {
    while woken.recv().is_ok() {
        if stopped.recv_timeout(SAVE_DELAY) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
        // This save covers the pending wakeup.
        let _ = woken.try_recv();
        if let Err(error) = core.save(Flush::IfFull) {
            // The next `apply` or `sync` returns the error.
            tracing::error!(%error, "can't save the state");
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use agora_storage::{Directory, Identity};
    use tokio::sync::oneshot;

    use super::*;
    use crate::support::{Counters, add, number};

    fn counters(root: &std::path::Path) -> Replica {
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let store = Directory::open(root, &identity).unwrap().state();
        Replica::open(MachineKind::of::<Counters>(), store).unwrap()
    }

    #[test]
    fn a_checksum_waits_for_the_requested_index_unless_it_has_passed() {
        let root = tempfile::tempdir().unwrap();
        let replica = counters(root.path());
        let index_of: IndexOf = |position| position.map_or(0, |position| position[0].into());
        let sum_after = |index| {
            replica.apply(&[(Timestamp(1), add("c", 1))], vec![index]).unwrap();
            replica.checksum().1
        };
        std::thread::scope(|scope| {
            let asked = scope.spawn(|| replica.checksum_at(2, index_of));
            while replica.awaited().is_none() && !asked.is_finished() {
                std::thread::yield_now();
            }
            let [_, second, third] = [1, 2, 3].map(sum_after);
            assert_ne!(second, third);
            assert_eq!((asked.join().unwrap(), replica.awaited()), ((2, second), None));
            assert_eq!(replica.checksum_at(2, index_of), (3, third));
        });
    }

    #[test]
    fn the_size_of_a_snapshot_is_estimated_again_as_soon_as_it_may_not_fit() {
        let root = tempfile::tempdir().unwrap();
        let replica = counters(root.path());
        for round in 1..4 {
            let room = replica.snapshot_bytes() + 500;
            let commands = Vec::from_iter((0..100).map(|n| (Timestamp(1), add(&format!("c{round}-{n}"), 1))));
            replica.apply(&commands, vec![round]).unwrap();
            replica.sync().unwrap();
            assert!(crate::handle::Stores::snapshot_bytes(&replica, &|bytes| bytes <= room) > room);
        }
    }

    #[test]
    fn what_may_take_long_never_runs_inline() {
        use agora_proto::v1::product::{
            Command, GetTotals, ListSold, Query as Question, Sweep, TextSearch, command, query,
        };
        use prost::Message;

        let root = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let store = Directory::open(root.path(), &identity).unwrap().state();
        let replica = Replica::open(MachineKind::of::<agora_product::ProductDb>(), store).unwrap();
        let sweep =
            Command { idempotency: None, body: Some(command::Body::Sweep(Sweep {})) }.encode_to_vec().into();
        let is_applied = |batch: &[Bytes]| replica.lock_inline(batch.iter()).is_some();
        assert!(is_applied(&[Bytes::new()]) && !is_applied(&[Bytes::new(), sweep]));
        let is_answered = |body| {
            let query = Query {
                query: Question { body: Some(body) }.encode_to_vec().into(),
                answer: oneshot::channel().0,
            };
            replica.try_query(Timestamp(1), &[query]).is_some()
        };
        assert!(is_answered(query::Body::GetTotals(GetTotals {})));
        assert!(!is_answered(query::Body::ListSold(ListSold { limit: 1 })));
        assert!(!is_answered(query::Body::TextSearch(TextSearch::default())));
    }

    #[test]
    fn responses_match_their_queries_when_the_time_budget_runs_out() {
        let root = tempfile::tempdir().unwrap();
        let replica = counters(root.path());
        let all = 0..4 * QUERY_CHUNK as u64 + 3;
        let commands: Vec<_> = all.clone().map(|n| (Timestamp(1), add(&format!("c{n}"), n))).collect();
        replica.apply(&commands, vec![1]).unwrap();
        let ask = |n| {
            let (answer, answered) = oneshot::channel();
            (Query { query: format!("c{n}").into(), answer }, answered)
        };
        let (queries, answered): (Vec<_>, Vec<_>) = all.clone().map(ask).unzip();
        let mut turns = 0..2;
        let left = replica.answer_now(Timestamp(1), queries, || turns.next().is_some());
        assert_eq!(left.len(), 2 * QUERY_CHUNK + 3);
        replica.answer(Timestamp(1), left);
        assert!(
            answered.into_iter().map(|mut answered| number(&answered.try_recv().unwrap().unwrap())).eq(all)
        );
    }
}
