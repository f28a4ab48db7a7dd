//! An in-memory state machine with a write-behind state store.
//!
//! A background thread saves the changes of many commands at once, so a hot record is written only once. The
//! store lags by a bounded number of commands, and always holds the state between two batches. The protocol
//! must retain log entries until [`Replica::sync`] reports them durable.

mod compactor;
pub(crate) mod disk;
mod error;

use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::thread::JoinHandle;
use std::time::Duration;

use agora_machine::{Malformed, Record, Timestamp};
use agora_storage::{Block, StateStore, StorageError};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use self::compactor::Compactor;
use self::disk::StateDisk;
pub use self::error::ReplicaError;
use crate::handle::{Failure, GroupHandle, Query};
use crate::log_clock::LogClock;
use crate::machine::{AnyMachine, FrozenState, MachineKind};

/// Queries per acquisition of the read lock. A chunk overlaps its cache misses, and bounds how long a writer
/// waits.
pub(crate) const QUERY_CHUNK: usize = 16;
/// How long changes accumulate before they are saved.
const SAVE_DELAY: Duration = Duration::from_millis(200);
/// Backpressure: beyond this many unsaved commands, `apply` saves synchronously.
const LAG_COMMANDS_MAX: usize = 16_384;
/// Read-ahead while loading the state.
const BLOCKS_AHEAD: usize = 32;
/// How long a checksum waits for the requested position.
const AWAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Decodes the slot or log index of a position.
pub(crate) type IndexOf = fn(Option<&[u8]>) -> u64;
pub(crate) type Response = Result<Bytes, Malformed>;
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
    awaited: Mutex<Option<Awaited>>,
    clock: LogClock,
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

    fn query_all(&self, local_now: Timestamp, queries: &[Query]) -> Vec<Response> {
        let queries: Vec<&[u8]> = queries.iter().map(|query| &query.query[..]).collect();
        self.machine.query_all(local_now, &queries)
    }
}

/// Sends each response to the next query's client.
pub(crate) fn respond(responses: Vec<Response>, queries: &mut impl Iterator<Item = Query>) {
    for (response, query) in responses.into_iter().zip(queries) {
        // The client may have given up.
        let _ = query.answer.send(response.map_err(|malformed| Failure::Malformed(malformed.0)));
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State").field("position", &self.position).finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct Store {
    store: Arc<dyn StateDisk>,
    failed: Option<Arc<StorageError>>,
}

impl Store {
    fn install(&self, state: &dyn FrozenState, position: &[u8]) -> Result<(), StorageError> {
        let mut staged = self.store.stage()?;
        state.records().try_for_each(|record| staged.put(&record.key, &record.value))?;
        staged.install(position)
    }
}

/// The write-behind thread. It exits and releases the store with the last clone of the replica.
#[derive(Debug)]
struct Saver {
    wake: Option<SyncSender<()>>,
    stop: Option<SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Saver {
    fn spawn(core: Arc<Core>) -> Saver {
        let (wake, woken) = mpsc::sync_channel(1);
        let (stop, stopped) = mpsc::sync_channel(1);
        let run = move || save_when_woken(&core, &woken, &stopped);
        #[cfg(test)]
        if crate::simulation::executor::is_running() {
            return Saver { wake: None, stop: None, thread: None };
        }
        // Without the thread, `apply` saves synchronously.
        let thread = std::thread::Builder::new().name("state-saver".into()).spawn(run).ok();
        Saver { wake: Some(wake), stop: Some(stop), thread }
    }

    /// Returns whether the thread is running.
    fn wake(&self) -> bool {
        // A full channel means that it has been woken already.
        self.wake.as_ref().is_some_and(|wake| wake.try_send(()) != Err(TrySendError::Disconnected(())))
    }
}

impl Drop for Saver {
    fn drop(&mut self) {
        (self.wake, self.stop) = (None, None);
        if let Some(thread) = self.thread.take() {
            // The panic hook has reported any panic.
            let _ = thread.join();
        }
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
    pub(crate) fn over(kind: MachineKind, store: Arc<dyn StateDisk>) -> Result<Self, ReplicaError> {
        let machine = load(kind, &*store)?;
        let position = store.position();
        let clock = LogClock::default();
        clock.observe(machine.system());
        let state = State::new(machine, position);
        let core = Arc::new(Core {
            kind,
            state: RwLock::new(state),
            store: Mutex::new(Store { store: Arc::clone(&store), failed: None }),
            awaited: Mutex::default(),
            clock,
        });
        let saver = Arc::new(Saver::spawn(Arc::clone(&core)));
        let in_memory = Arc::clone(&core);
        let compactor = Arc::new(Compactor::spawn(store, Box::new(move || in_memory.rewrite())));
        Ok(Replica { core, saver, _compactor: compactor })
    }

    pub(crate) fn kind(&self) -> MachineKind {
        self.core.kind
    }

    pub(crate) fn clock(&self) -> &LogClock {
        &self.core.clock
    }

    /// Gives a handle access to this replica.
    pub(crate) fn attach(&self, handle: GroupHandle, index_of: IndexOf) -> GroupHandle {
        let replica = self.clone();
        let snapshot = move || {
            let (position, state) = replica.snapshot();
            (index_of(position.as_deref()), state)
        };
        handle.with_state(self.clock().clone(), Arc::new(snapshot))
    }

    /// The position of the last applied batch, or of the installed state.
    pub fn position(&self) -> Option<Vec<u8>> {
        self.core.read().position.clone()
    }

    /// Applies commands in order, and advances to `position`. Must not be called concurrently. A panic in the
    /// state machine propagates, and poisons the replica.
    ///
    /// # Errors
    /// The state store has failed, or the replica is poisoned.
    pub fn apply(&self, batch: &[(Timestamp, Bytes)], position: Vec<u8>) -> Result<Vec<Bytes>, ReplicaError> {
        let mut state = self.core.state.write();
        if state.poisoned {
            return Err(ReplicaError::Torn);
        }
        state.poisoned = true;
        let responses = state.machine.apply_all(batch);
        state.poisoned = false;
        self.core.clock.observe(state.machine.system());
        state.position = Some(position);
        state.unsaved = true;
        state.unsaved_commands += batch.len();
        let lag = state.unsaved_commands;
        let is_reached =
            |awaited: &mut Awaited| (awaited.index_of)(state.position.as_deref()) >= awaited.index;
        if let Some(awaited) = self.core.awaited.lock().take_if(is_reached) {
            // The waiter may just have timed out.
            let _ = awaited.copy.try_send(state.snapshot());
        }
        drop(state);
        let saver_awake = self.saver.wake();
        if lag > LAG_COMMANDS_MAX || !saver_awake {
            self.core.save()?;
        }
        Ok(responses)
    }

    /// Whether `apply` would block on neither the disk nor readers.
    pub(crate) fn can_apply_inline(&self) -> bool {
        let is_ready = |state: RwLockWriteGuard<'_, State>| {
            !state.poisoned && state.unsaved_commands < LAG_COMMANDS_MAX / 2
        };
        self.saver.thread.is_some() && self.core.state.try_write().is_some_and(is_ready)
    }

    /// Runs a chunk of queries, or returns `None` if that would block.
    pub(crate) fn try_query(&self, local_now: Timestamp, queries: &[Query]) -> Option<Vec<Response>> {
        let state = self.core.state.try_read().filter(|state| !state.poisoned)?;
        Some(state.query_all(local_now, queries))
    }

    /// Answers queries until `has_time` is false or it would block. Returns the rest.
    pub(crate) fn answer_now(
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

    /// Answers all queries. Blocks.
    pub(crate) fn answer(&self, local_now: Timestamp, queries: Vec<Query>) {
        // Respond only at the end, or each response would cost a wakeup and a socket write.
        let responses =
            queries.chunks(QUERY_CHUNK).flat_map(|chunk| self.core.read().query_all(local_now, chunk));
        respond(responses.collect(), &mut queries.into_iter());
    }

    /// Runs a query on the local state, at this node's time `local_now`.
    ///
    /// # Errors
    /// The query is malformed.
    pub fn query(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        self.core.read().machine.query(local_now, query)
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
        self.core.save()?;
        let store = Arc::clone(&self.core.store.lock().store);
        let position = store.position();
        store.sync()?;
        Ok(position)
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
        mut records: impl Iterator<Item = Result<Record, E>>,
        position: Vec<u8>,
    ) -> Result<(), ReplicaError> {
        let mut store = self.core.store.lock();
        let mut staged = store.store.stage()?;
        let mut failure = None;
        let mut readable = std::iter::from_fn(|| match records.next()? {
            Err(error) => {
                failure = Some(ReplicaError::Unreadable(error.to_string()));
                None
            }
            Ok(record) => match staged.put(&record.key, &record.value) {
                Ok(()) => Some(record),
                Err(error) => {
                    failure = Some(error.into());
                    None
                }
            },
        });
        let loaded = (self.core.kind.load)(&mut readable);
        // Report the root cause, not the machine's complaint about truncated input.
        if let Some(failure) = failure {
            return Err(failure);
        }
        let machine = loaded?;
        staged.install(&position)?;
        self.core.replace(&mut store, machine, position);
        Ok(())
    }

    /// As [`Replica::install`], with a state that was loaded already, and has not changed since.
    pub(crate) fn install_loaded(
        &self,
        machine: Box<dyn AnyMachine>,
        position: Vec<u8>,
    ) -> Result<(), ReplicaError> {
        let mut store = self.core.store.lock();
        store.install(&*machine.frozen(), &position)?;
        self.core.replace(&mut store, machine, position);
        Ok(())
    }

    /// The position, and a checksum of the whole state at it: equal on all nodes at equal positions.
    pub fn checksum(&self) -> (Option<Vec<u8>>, u32) {
        let (position, state) = self.snapshot();
        (position, state.checksum())
    }

    /// Waits up to [`AWAIT_TIMEOUT`] for `index`, and returns it with its checksum. Falls back to the current
    /// index if that is later or the wait times out. Must not be called concurrently.
    pub(crate) fn checksum_at(&self, index: u64, index_of: IndexOf) -> (u64, u32) {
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
    pub(crate) fn awaited(&self) -> Option<u64> {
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

    /// Replaces the in-memory state with one that was just installed in the store.
    fn replace(&self, store: &mut Store, machine: Box<dyn AnyMachine>, position: Vec<u8>) {
        store.failed = None;
        self.clock.observe(machine.system());
        // The old state may be large, so free it after releasing the lock.
        let _old = std::mem::replace(&mut *self.state.write(), State::new(machine, Some(position)));
    }

    /// Rewrites the store from memory. Saves block meanwhile, so `apply` may too.
    fn rewrite(&self) -> Result<(), ReplicaError> {
        let store = self.store.lock();
        store.store.make_sure_of_room_for_copy()?;
        let state = self.state.read();
        if state.poisoned {
            return Err(ReplicaError::Torn);
        }
        let (position, frozen) = state.snapshot();
        drop(state);
        // Unsaved changes stay marked, since saving them again is idempotent.
        position.map_or(Ok(()), |position| Ok(store.install(&*frozen, &position)?))
    }

    /// Commits the unsaved changes to the store.
    fn save(&self) -> Result<(), ReplicaError> {
        let mut store = self.store.lock();
        if let Some(failed) = &store.failed {
            return Err(ReplicaError::Storage(Arc::clone(failed)));
        }
        let mut state = self.state.write();
        if state.poisoned {
            return Err(ReplicaError::Torn);
        }
        if !state.unsaved {
            return Ok(());
        }
        let changes = state.machine.take_changes();
        let position = state.position.clone().unwrap_or_default();
        state.unsaved = false;
        state.unsaved_commands = 0;
        drop(state);
        if let Err(error) = store.store.commit(&changes, &position) {
            // These changes are no longer tracked, so any later commit would leave a gap.
            let error = Arc::new(error);
            store.failed = Some(Arc::clone(&error));
            return Err(ReplicaError::Storage(error));
        }
        Ok(())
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
        if let Err(error) = core.save() {
            // The next `apply` or `sync` returns the error.
            tracing::error!(%error, "can't save the state");
            return;
        }
    }
}

/// Loads all records: one thread reads the store while this one builds the machine.
fn load(kind: MachineKind, store: &dyn StateDisk) -> Result<Box<dyn AnyMachine>, ReplicaError> {
    let mut blocks = store.blocks();
    let (full, filled) = mpsc::sync_channel(BLOCKS_AHEAD);
    // The closure owns the receiver, so that an early return unblocks the sender.
    std::thread::scope(move |scope| {
        scope.spawn(move || {
            blocks.try_for_each(|block| {
                let proceed = block.is_ok();
                (full.send(block).is_ok() && proceed).then_some(())
            })
        });
        let mut failure = None;
        let blocks = filled.iter().map_while(|block| block.map_err(|error| failure = Some(error)).ok());
        let mut records = blocks.flat_map(Block::into_records).map(|(key, value)| Record { key, value });
        let loaded = (kind.load)(&mut records);
        match failure {
            Some(failure) => Err(failure.into()),
            None => Ok(loaded?),
        }
    })
}

#[cfg(test)]
mod tests {
    use agora_storage::{Directory, Identity};
    use tokio::sync::oneshot;

    use super::*;
    use crate::simulation::machine::{Counters, add, number};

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
