//! Bootstraps a new group whose members all start with one state: that of a surviving member (a protocol's `recover`), or
//! that of a backup (`bootstrap`). Members of the old group are rejected, and its ids are not reused.
//!
//! Recovery applies the survivor's whole log, even entries not known to be committed: none was reported as failed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use agora_lineage::{BRANCHES_MAX, Era, Point};
use agora_machine::{StateMachine, Summary, Timestamp, raise_id_floor};
use agora_proto::repair::Position;
use agora_storage::{Directory, LogBatch, StateStore, StorageError};
use bytes::Bytes;

use crate::branches::{self, Branches};
use crate::machine::{FrozenState, MachineKind, WithBranches};
use crate::replica::{Replica, ReplicaError};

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
    /// The log is invalid, and its protocol has an error type for that.
    #[error(transparent)]
    Protocol(Box<dyn std::error::Error + Send + Sync>),
    /// The log can't be read or written for another reason.
    #[error("the log can't be used: {0}")]
    Log(String),
}

/// The initial state of a new group, with its id floor raised.
pub struct Seed {
    state: Arc<dyn FrozenState>,
    kind: MachineKind,
    /// Where log time continues.
    pub time: Timestamp,
    /// The slot or log index of the state. Never 0, or a later member would replay the log onto an empty state.
    pub index: u64,
    /// What a recovered group inherits, so that it can be compared with the copies that it replaces.
    position: Position,
}

impl Seed {
    /// From the state in a backup.
    pub fn new<M: StateMachine>(mut state: M) -> Seed {
        let time = state.log_time();
        state.apply(time, &id_floor_command(state.system()));
        let index = 1;
        let branches = match branches::are_supported(state.system()) {
            true => Branches::restored(index, time),
            false => Branches::default(),
        };
        Seed {
            state: Arc::new(WithBranches { machine: state, branches }),
            kind: MachineKind::of::<M>(),
            time,
            index,
            position: Position::default(),
        }
    }

    /// From a replica that has applied all of a survivor's log.
    pub fn recovered(replica: Replica, index: u64, time: Timestamp) -> Result<Seed, ReplicaError> {
        let system = replica.clock().system();
        let time = system.as_ref().map_or(time, |system| system.time.max(time));
        replica.apply(&[(time, id_floor_command(system))], replica.position().unwrap_or_default())?;
        let position = Position { group: 0, committed: None, ..replica.trail().for_file() };
        Ok(Seed { kind: replica.kind(), state: replica.into_state(), time, index: index.max(1), position })
    }

    /// The id floor of a group that replaces one with the floor `previous`.
    pub fn id_floor_after(previous: u64) -> u64 {
        let clock = (UNIX_EPOCH + ID_EPOCH).elapsed().unwrap_or_else(|behind| behind.duration()).as_micros();
        next_id_floor(previous, (clock % u128::from(CLOCK_MAX)) as u64)
    }

    /// Fills the directory of a member, and marks it as that member's.
    pub fn install(&self, directory: &Directory, member: u64, position: &[u8]) -> Result<(), ReplicaError> {
        directory.log().write(LogBatch { meta: vec![self.kind.rules_meta()], ..LogBatch::default() })?;
        directory.state().note_position(&Position { member: Some(member), ..self.position.clone() });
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
pub fn open_copy(kind: MachineKind, survivor: &Directory, to: &Directory) -> Result<Replica, RecoveryError> {
    if survivor.state().position().is_some() {
        copy(&survivor.state(), &to.state())?;
    }
    survivor.state().noted_position().inspect(|position| to.state().note_position(position));
    Ok(Replica::open(kind, to.state())?)
}

/// The position of a survivor whose whole log `replica` has applied. Only the entries up to `committed` count as applied,
/// since a tail that a later era has overruled is no sign of a fork. `era` ranks its log in an election.
pub fn survivors_position(replica: &Replica, committed: Option<Point>, era: Era) -> Position {
    let rank = Some(agora_proto::lineage::Era { number: era.number, leader: era.leader });
    Position { applied: committed.map(Into::into), rank, ..replica.trail().report(BRANCHES_MAX) }
}

/// 2025-01-01. Counting from there keeps ids within a spreadsheet's 15 digits for 31 years.
const ID_EPOCH: Duration = Duration::from_secs(1_735_689_600);
/// Leaves ids exact in JSON readers that use doubles, whatever the clock says.
const CLOCK_MAX: u64 = 1 << 52;
/// Above the state machine's own minimum step, which would be the same for each recovery of the same data.
const STEP_MIN: u64 = 2_000_000_000;

/// The command that keeps a recovered or restored group from reusing ids that the lost part of its history gave out.
///
/// The same data may be recovered twice, and the first group is then unknown to the second. Only the wall clock tells them apart,
/// so new ids start at its microseconds: no group gives out a million ids a second.
fn id_floor_command(system: Option<Summary>) -> Bytes {
    raise_id_floor(Seed::id_floor_after(system.map_or(0, |system| system.cluster.id_floor)))
}

fn next_id_floor(previous: u64, clock: u64) -> u64 {
    let least = previous.saturating_add(STEP_MIN);
    if clock >= least { clock } else { least.saturating_add(clock % STEP_MIN) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recoveries_a_second_apart_get_floors_a_million_apart_even_if_the_clock_is_behind() {
        let now = 60_000_000_000_123;
        assert_eq!(next_id_floor(0, now), now);
        for previous in [0, now - 5, 2 * now] {
            assert!(next_id_floor(previous, now) >= previous + STEP_MIN);
            assert_eq!(next_id_floor(previous, now + 1_000_000) - next_id_floor(previous, now), 1_000_000);
        }
    }
}
