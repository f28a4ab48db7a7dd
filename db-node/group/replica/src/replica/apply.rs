//! Applies batches of committed commands.

use agora_lineage::{Entry, is_marker};
use agora_machine::Timestamp;
use bytes::Bytes;
use parking_lot::RwLockWriteGuard;

use super::history::catch_history_failure;
use super::saver::Flush;
use super::{Core, Replica, ReplicaError, State};
use crate::branches::Branches;
use crate::machine::AnyMachine;

/// Backpressure: beyond this many unsaved commands, `apply` saves synchronously.
const LAG_COMMANDS_MAX: usize = 16_384;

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
        core.serve_awaited(&state);
        drop(state);
        let saver_awake = saver.wake();
        if lag > LAG_COMMANDS_MAX || !saver_awake {
            core.save(Flush::IfFull)?;
        }
        Ok(responses)
    }
}

impl Replica {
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
        let state = self.core.state.try_write().filter(|_| self.saver.has_thread())?;
        let is_ready = !state.poisoned
            && state.unsaved_commands < LAG_COMMANDS_MAX / 2
            && !commands.any(|command| state.machine.command_reads_history(command));
        is_ready.then_some(Applying { replica: self, state })
    }
}

impl Core {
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
}
