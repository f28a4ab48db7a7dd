//! Bootstraps a new group whose members all start with one state: that of a surviving member (`recover` in `broadcast` and `raft`), or
//! that of a backup (`bootstrap`). Members of the old group are rejected, and its ids are not reused.
//!
//! Recovery applies the survivor's whole log, even entries not known to be committed: none was reported as failed.

use std::path::PathBuf;
use std::sync::Arc;

use agora_machine::{StateMachine, Timestamp};
use agora_storage::{Directory, LogBatch, StateStore, StorageError};

use crate::id_floor;
use crate::machine::{FrozenState, MachineKind};
use crate::machine_version::{self, Unapplied};
use crate::replica::{Replica, ReplicaError};
use crate::restore_error::RestoreError;

/// Why a group can't be recovered or restored.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The node never joined a group, or the new member list is empty.
    #[error("{0} holds no data of a group")]
    Nothing(PathBuf),
    /// A data directory failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The state can't be loaded or updated.
    #[error("the state can't be used: {0}")]
    State(#[from] ReplicaError),
    /// The broadcast log is invalid.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The log has commands that the previous state-machine version did not apply.
    #[error(transparent)]
    Unapplied(#[from] Unapplied),
    /// The Raft log is invalid.
    #[error("the log can't be used: {0}")]
    Log(String),
}

/// The initial state of a new group, with its id floor raised.
pub struct Seed {
    state: Arc<dyn FrozenState>,
    kind: MachineKind,
    /// Where log time continues.
    pub(crate) time: Timestamp,
    /// The slot or log index of the state. Never 0, or a later member would replay the log onto an empty state.
    pub(crate) index: u64,
}

impl Seed {
    /// From the state in a backup.
    pub fn new<M: StateMachine>(mut state: M) -> Seed {
        let time = state.log_time();
        state.apply(time, &id_floor::command(state.system()));
        Seed { state: Arc::new(state), kind: MachineKind::of::<M>(), time, index: 1 }
    }

    /// From a replica that has applied all of a survivor's log.
    pub(crate) fn recovered(replica: Replica, index: u64, time: Timestamp) -> Result<Seed, ReplicaError> {
        let system = replica.clock().system();
        let time = system.as_ref().map_or(time, |system| system.time.max(time));
        replica.apply(&[(time, id_floor::command(system))], replica.position().unwrap_or_default())?;
        Ok(Seed { kind: replica.kind(), state: replica.into_state(), time, index: index.max(1) })
    }

    pub(crate) fn install(&self, directory: &Directory, position: &[u8]) -> Result<(), ReplicaError> {
        directory.log().write(LogBatch {
            meta: vec![machine_version::meta(self.kind.version)],
            ..LogBatch::default()
        })?;
        Replica::seed(self.kind, &directory.state(), &*self.state, position)
    }
}

/// Copies a state with its position.
fn copy(from: &StateStore, to: &StateStore) -> Result<(), StorageError> {
    agora_storage::copy_histories(from, to)?;
    let mut staged = to.stage()?;
    for record in from.records() {
        let (key, value) = record?;
        staged.put(&key, &value)?;
    }
    staged.install(&from.position().unwrap_or_default())
}

/// Opens a copy of the survivor's state, so that replaying its log leaves the original intact.
pub(crate) fn open_copy(
    kind: MachineKind,
    survivor: &Directory,
    to: &Directory,
) -> Result<Replica, RecoveryError> {
    if survivor.state().position().is_some() {
        copy(&survivor.state(), &to.state())?;
    }
    Ok(Replica::open(kind, to.state())?)
}
