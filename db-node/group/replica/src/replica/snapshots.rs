//! Copies a replica's whole state, and replaces it with another.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use agora_machine::Record;
use agora_storage::StateStore;

use super::disk::StateDisk;
use super::history::{Alarm, catch_history_failure};
use super::{LoadedState, Replica, ReplicaError, Snapshot, State, store};
use crate::machine::{FrozenState, MachineKind};

impl Replica {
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
}
