//! A state machine in memory, with its records in the state store behind it.
//!
//! Commands are applied in memory, and what they changed is written to the store a little later, by a thread of its own,
//! many commands at a time: a record that changed often need be written only once. The store lags behind memory by
//! a bounded number of commands, always at a position between two of them; whoever replicates keeps its log until
//! [`Replica::sync`] has said that the store has come far enough.

use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::thread::JoinHandle;
use std::time::Duration;

use agora_machine::{CorruptRecord, Malformed, Record, Timestamp};
use agora_storage::{Block, StateStore, StorageError};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::compactor::Compactor;
use crate::handle::{Failure, GroupHandle, Query};
use crate::log_clock::LogClock;
use crate::machine::{AnyMachine, FrozenState, MachineKind};
use crate::state_disk::StateDisk;

/// Why a replica can't go on.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The state store failed, now or earlier.
    #[error(transparent)]
    Storage(Arc<StorageError>),
    /// A record is not one that this state machine wrote.
    #[error(transparent)]
    Corrupt(#[from] CorruptRecord),
    /// The state machine panicked while it applied commands: what it left is not saved.
    #[error("the state machine panicked while applying commands")]
    Torn,
    /// The records to install could not be read.
    #[error("the records to install can't be read: {0}")]
    Unreadable(String),
}

impl From<StorageError> for ReplicaError {
    fn from(error: StorageError) -> Self {
        ReplicaError::Storage(Arc::new(error))
    }
}

/// So many queries are answered together: what they need is fetched from memory at the same time. The state is let go after them, so
/// that who applies waits for no more.
pub(crate) const QUERIES_TOGETHER: usize = 16;
/// How long changes gather before they are written: five writes a second.
const GATHER: Duration = Duration::from_millis(200);
/// How many commands the store may lag behind memory; whoever applies more helps to write.
const LAG_COMMANDS_MAX: usize = 16_384;
/// How many blocks the thread that reads the store may be ahead of the one that loads the machine.
const BLOCKS_AHEAD: usize = 32;
/// How long a position is waited for, of which a checksum is wanted.
const AWAITED_FOR: Duration = Duration::from_secs(3);

/// Tells the slot or log index that a position stands for.
pub(crate) type IndexOf = fn(Option<&[u8]>) -> u64;
/// What the state says to a query.
pub(crate) type Response = Result<Bytes, Malformed>;
/// A state that no longer changes, with its position.
type Snapshot = (Option<Vec<u8>>, Arc<dyn FrozenState>);

/// A replica of a state machine. Cheap to clone; all clones are the same replica. All methods block for a moment.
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
    /// Held while changes are on their way from memory to the store, so that they arrive in order.
    store: Mutex<Store>,
    awaited: Mutex<Option<Awaited>>,
    clock: LogClock,
}

/// Somebody waits for the state as it will be at an index.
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
    /// Commands are being applied; still so when the lock is free: the state machine panicked, and the state is neither the one
    /// before nor the one after.
    torn: bool,
}

impl State {
    fn new(machine: Box<dyn AnyMachine>, position: Option<Vec<u8>>) -> Self {
        State { machine, position, unsaved_commands: 0, unsaved: false, torn: false }
    }

    fn snapshot(&self) -> Snapshot {
        (self.position.clone(), self.machine.frozen())
    }

    fn query_all(&self, local_now: Timestamp, queries: &[Query]) -> Vec<Response> {
        let queries: Vec<&[u8]> = queries.iter().map(|query| &query.query[..]).collect();
        self.machine.query_all(local_now, &queries)
    }
}

/// Gives the next queries their responses.
pub(crate) fn tell(responses: Vec<Response>, queries: &mut impl Iterator<Item = Query>) {
    for (response, query) in responses.into_iter().zip(queries) {
        // Nobody waits any more when the client gave up.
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

/// The thread that saves. It ends, and lets the store go, when the last clone of the replica is dropped.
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
        // If the system has no thread to give, changes are written by whoever makes them.
        let thread = std::thread::Builder::new().name("state-saver".into()).spawn(run).ok();
        Saver { wake: Some(wake), stop: Some(stop), thread }
    }

    /// Whether there is a thread that will save.
    fn wake(&self) -> bool {
        // A full channel means that it has been woken already.
        self.wake.as_ref().is_some_and(|wake| wake.try_send(()) != Err(TrySendError::Disconnected(())))
    }
}

impl Drop for Saver {
    fn drop(&mut self) {
        (self.wake, self.stop) = (None, None);
        if let Some(thread) = self.thread.take() {
            // A panic in there has been reported by the panic hook already.
            let _ = thread.join();
        }
    }
}

impl Replica {
    /// The replica whose records are in this store.
    ///
    /// # Errors
    /// The store fails, or its records are not those of this state machine.
    pub fn open(kind: MachineKind, store: StateStore) -> Result<Self, ReplicaError> {
        Self::over(kind, Arc::new(store))
    }

    /// The replica whose records are on this disk.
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
        let compactor = Arc::new(Compactor::spawn(store, Box::new(move || in_memory.write_anew())));
        Ok(Replica { core, saver, _compactor: compactor })
    }

    /// What kind of state machine it replicates.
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
        self.core.whole().position.clone()
    }

    /// Applies commands in their order; afterwards the replica is at `position`. Not to be called by two at a time. If the state
    /// machine panics, so does this; the replica is of no use then.
    ///
    /// # Errors
    /// The state store has failed, or the state machine has panicked earlier.
    pub fn apply(&self, batch: &[(Timestamp, Bytes)], position: Vec<u8>) -> Result<Vec<Bytes>, ReplicaError> {
        let mut state = self.core.state.write();
        if state.torn {
            return Err(ReplicaError::Torn);
        }
        state.torn = true;
        let responses = state.machine.apply_all(batch);
        state.torn = false;
        self.core.clock.observe(state.machine.system());
        state.position = Some(position);
        state.unsaved = true;
        state.unsaved_commands += batch.len();
        let lag = state.unsaved_commands;
        let is_reached =
            |awaited: &mut Awaited| (awaited.index_of)(state.position.as_deref()) >= awaited.index;
        if let Some(awaited) = self.core.awaited.lock().take_if(is_reached) {
            // Who waited may have given up just now.
            let _ = awaited.copy.try_send(state.snapshot());
        }
        drop(state);
        let saver_awake = self.saver.wake();
        if lag > LAG_COMMANDS_MAX || !saver_awake {
            self.core.save()?;
        }
        Ok(responses)
    }

    /// Whether commands can be applied now without waiting for the disk, or for who reads.
    pub(crate) fn is_free(&self) -> bool {
        let is_ready =
            |state: RwLockWriteGuard<'_, State>| !state.torn && state.unsaved_commands < LAG_COMMANDS_MAX / 2;
        self.saver.thread.is_some() && self.core.state.try_write().is_some_and(is_ready)
    }

    /// The responses to these few queries, as [`Replica::query`] gives them. None: they would have to wait.
    pub(crate) fn try_query(&self, local_now: Timestamp, queries: &[Query]) -> Option<Vec<Response>> {
        let state = self.core.state.try_read().filter(|state| !state.torn)?;
        Some(state.query_all(local_now, queries))
    }

    /// Answers queries as [`Replica::query`] does, for as long as there is time and none would have to wait. It gives back the others.
    pub(crate) fn answer_now(
        &self,
        local_now: Timestamp,
        queries: Vec<Query>,
        mut has_time: impl FnMut() -> bool,
    ) -> Vec<Query> {
        let mut queries = queries.into_iter();
        while let Some(together) = queries.as_slice().chunks(QUERIES_TOGETHER).next()
            && has_time()
            && let Some(responses) = self.try_query(local_now, together)
        {
            tell(responses, &mut queries);
        }
        queries.collect()
    }

    /// Answers queries as [`Replica::query`] does, however long that takes.
    pub(crate) fn answer(&self, local_now: Timestamp, queries: Vec<Query>) {
        // All are found before any is told: each by itself would wake a worker, and leave in a write of its own.
        let responses = queries
            .chunks(QUERIES_TOGETHER)
            .flat_map(|together| self.core.whole().query_all(local_now, together));
        tell(responses.collect(), &mut queries.into_iter());
    }

    /// Answers a query from the state as it is. It is this time on this node.
    ///
    /// # Errors
    /// The bytes are no query.
    pub fn query(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        self.core.whole().machine.query(local_now, query)
    }

    /// The maintenance command that is worth replicating now, if one is.
    pub fn maintenance(&self, local_now: Timestamp) -> Option<Bytes> {
        self.core.whole().machine.maintenance(local_now)
    }

    /// Makes all that was applied before this call durable, and returns the position that is durable then.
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
        self.core.whole().snapshot()
    }

    /// Replaces the state, in memory and in the store, durably and as a whole.
    ///
    /// # Errors
    /// The records are not those of this state machine, or the store fails; the old state stays.
    pub fn install(
        &self,
        records: impl Iterator<Item = Record>,
        position: Vec<u8>,
    ) -> Result<(), ReplicaError> {
        self.try_install(records.map(Ok::<_, String>), position)
    }

    /// As [`Replica::install`], from records that may turn out to be unreadable on the way.
    ///
    /// # Errors
    /// As for `install`, or a record is an error; the old state stays.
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
        // The machine may not like what was cut off there, but that is not the reason.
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

    /// The checksum at this index, for which it waits a few seconds. If it is past, or does not come, that at another one: which, is
    /// told with it. Not to be called by two at a time.
    pub(crate) fn checksum_at(&self, index: u64, index_of: IndexOf) -> (u64, u32) {
        let (copy, copied) = mpsc::sync_channel(1);
        let state = self.core.whole();
        let is_ahead = index > index_of(state.position.as_deref());
        *self.core.awaited.lock() = Some(Awaited { index, index_of, copy }).filter(|_| is_ahead);
        let at_once = (!is_ahead).then(|| state.snapshot());
        drop(state);
        let awaited = at_once.or_else(|| copied.recv_timeout(AWAITED_FOR).ok());
        *self.core.awaited.lock() = None;
        let (position, state) = awaited.unwrap_or_else(|| self.snapshot());
        (index_of(position.as_deref()), state.checksum())
    }

    /// The index that somebody waits for: who applies has a batch end there.
    pub(crate) fn awaited(&self) -> Option<u64> {
        self.core.awaited.lock().as_ref().map(|awaited| awaited.index)
    }
}

impl Core {
    /// The state, between two batches of commands.
    ///
    /// # Panics
    /// The state machine has panicked before: nobody may see, store or give away what it left, as with a poisoned lock.
    fn whole(&self) -> RwLockReadGuard<'_, State> {
        let state = self.state.read();
        assert!(!state.torn, "the state machine panicked while applying commands");
        state
    }

    /// Puts the state that the store has now in the place of the one in memory.
    fn replace(&self, store: &mut Store, machine: Box<dyn AnyMachine>, position: Vec<u8>) {
        store.failed = None;
        self.clock.observe(machine.system());
        // Freed when others may read again: it may be large.
        let _old = std::mem::replace(&mut *self.state.write(), State::new(machine, Some(position)));
    }

    /// Replaces all that the store has by the state in memory. Meanwhile nothing is saved, so who applies much waits.
    fn write_anew(&self) -> Result<(), ReplicaError> {
        let store = self.store.lock();
        store.store.make_sure_of_room_for_copy()?;
        let state = self.state.read();
        if state.torn {
            return Err(ReplicaError::Torn);
        }
        let (position, frozen) = state.snapshot();
        drop(state);
        // What was not saved yet stays so: to write it once more does no harm.
        position.map_or(Ok(()), |position| Ok(store.install(&*frozen, &position)?))
    }

    /// Writes what has changed to the store.
    fn save(&self) -> Result<(), ReplicaError> {
        let mut store = self.store.lock();
        if let Some(failed) = &store.failed {
            return Err(ReplicaError::Storage(Arc::clone(failed)));
        }
        let mut state = self.state.write();
        if state.torn {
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
            // The changes are gone from memory's notes: nothing may be written after them.
            let error = Arc::new(error);
            store.failed = Some(Arc::clone(&error));
            return Err(ReplicaError::Storage(error));
        }
        Ok(())
    }
}

/// Saves for as long as there is something to save and someone who holds the replica.
fn save_when_woken(core: &Core, woken: &Receiver<()>, stopped: &Receiver<()>) {
    while woken.recv().is_ok() {
        if stopped.recv_timeout(GATHER) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
        // What is applied from here on wakes again.
        let _ = woken.try_recv();
        if let Err(error) = core.save() {
            // Whoever applies or syncs next is told.
            tracing::error!(%error, "can't save the state");
            return;
        }
    }
}

/// Loads all records: one thread reads the store while this one builds the machine.
fn load(kind: MachineKind, store: &dyn StateDisk) -> Result<Box<dyn AnyMachine>, ReplicaError> {
    let mut blocks = store.blocks();
    let (full, filled) = mpsc::sync_channel(BLOCKS_AHEAD);
    // The receiver goes with the closure: who still sends when loading has ended would wait forever.
    std::thread::scope(move |scope| {
        scope.spawn(move || {
            blocks.try_for_each(|block| {
                let goes_on = block.is_ok();
                (full.send(block).is_ok() && goes_on).then_some(())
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
    fn a_checksum_is_of_the_index_that_is_asked_for_unless_that_is_past() {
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
    fn each_query_gets_its_own_response_also_when_time_runs_out_on_the_way() {
        let root = tempfile::tempdir().unwrap();
        let replica = counters(root.path());
        let all = 0..4 * QUERIES_TOGETHER as u64 + 3;
        let commands: Vec<_> = all.clone().map(|n| (Timestamp(1), add(&format!("c{n}"), n))).collect();
        replica.apply(&commands, vec![1]).unwrap();
        let ask = |n| {
            let (answer, answered) = oneshot::channel();
            (Query { query: format!("c{n}").into(), answer }, answered)
        };
        let (queries, answered): (Vec<_>, Vec<_>) = all.clone().map(ask).unzip();
        let mut turns = 0..2;
        let left = replica.answer_now(Timestamp(1), queries, || turns.next().is_some());
        assert_eq!(left.len(), 2 * QUERIES_TOGETHER + 3);
        replica.answer(Timestamp(1), left);
        assert!(
            answered.into_iter().map(|mut answered| number(&answered.try_recv().unwrap().unwrap())).eq(all)
        );
    }
}
