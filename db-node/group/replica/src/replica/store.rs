//! A replica's two stores: the state store, and the history store behind its [outbox](super::outbox).
//!
//! Before cluster version 6 there is no outbox. The state store then holds all records, as earlier releases
//! expect, and the history store is only a copy that each start rebuilds.

use std::cell::Cell;
use std::sync::{Arc, mpsc};

use agora_machine::{Change, Changes, History, HistoryRows, Record};
use agora_storage::{Block, StorageError};

use super::disk::StateDisk;
use super::error::ReplicaError;
use super::history::{Alarm, HistoryDisk, catch_history_failure};
use super::outbox::{self, Found, Outbox};
use super::upkeep::FRAMING_BYTES;
use crate::machine::{AnyMachine, FrozenState, MachineKind};

/// Read-ahead while loading the state.
const BLOCKS_AHEAD: usize = 32;

/// A state machine, and the history store that it reads.
pub struct LoadedState {
    pub(crate) machine: Box<dyn AnyMachine>,
    pub(super) history: Arc<dyn HistoryDisk>,
}

impl LoadedState {
    /// Takes a snapshot in constant time.
    pub fn frozen(&self) -> Arc<dyn FrozenState> {
        self.machine.frozen()
    }

    /// Builds a state from all its records, with a new history store. Memory holds only the live state.
    pub(crate) fn build<E: ToString>(
        kind: MachineKind,
        history: Arc<dyn HistoryDisk>,
        records: impl Iterator<Item = Result<Record, E>>,
    ) -> Result<LoadedState, ReplicaError> {
        let mut unreadable = Ok(());
        let failed = |error: E| unreadable = Err(ReplicaError::Unreadable(error.to_string()));
        let loaded = LoadedState::load(kind, history, &mut until_error(records, failed));
        // Report the root cause, not the machine's complaint about truncated input.
        unreadable.and(loaded)
    }

    fn load(
        kind: MachineKind,
        history: Arc<dyn HistoryDisk>,
        records: &mut dyn Iterator<Item = Record>,
    ) -> Result<LoadedState, ReplicaError> {
        let mut machine =
            catch_history_failure(|| (kind.load)(records, &History::in_store(history.clone())))??;
        let tables = machine.history_rows();
        // The first save would flush them anyway, and by then an installation has put a second copy into the outbox.
        if tables.iter().map(|rows| rows.buffered_bytes()).sum::<usize>() >= history.buffer_bytes() {
            catch_history_failure(|| tables.iter().for_each(|rows| rows.flush()))?;
            tables.into_iter().for_each(HistoryRows::rebase);
        }
        history.end_loading();
        machine.history_rows().into_iter().for_each(HistoryRows::renew_view);
        Ok(LoadedState { machine, history })
    }
}

fn until_error<T, E>(
    items: impl Iterator<Item = Result<T, E>>,
    mut failed: impl FnMut(E),
) -> impl Iterator<Item = T> {
    items.map_while(move |item| item.map_err(&mut failed).ok()).fuse()
}

#[derive(Debug)]
pub(super) struct Store {
    pub(super) disk: Arc<dyn StateDisk>,
    pub(super) history: Arc<dyn HistoryDisk>,
    outbox: Option<Outbox>,
    /// Changes that were taken and not stored would leave a gap, so no commit may follow.
    pub(super) failed: Option<Arc<StorageError>>,
}

impl Store {
    /// Loads the state: one thread reads the store while this one builds the machine.
    pub(super) fn open(
        kind: MachineKind,
        disk: Arc<dyn StateDisk>,
        alarm: &Alarm,
    ) -> Result<(Store, Box<dyn AnyMachine>), ReplicaError> {
        let mut blocks = disk.blocks();
        let (full, filled) = mpsc::sync_channel(BLOCKS_AHEAD);
        // The closure owns the receiver, so that an early return unblocks the sender.
        std::thread::scope(move |scope| {
            scope.spawn(move || {
                blocks.try_for_each(|block| {
                    let proceed = block.is_ok();
                    (full.send(block).is_ok() && proceed).then_some(())
                })
            });
            let mut unreadable = Ok(());
            let blocks = until_error(filled.iter(), |error| unreadable = Err(ReplicaError::from(error)));
            let records = blocks.flat_map(Block::into_records).map(|(key, value)| Record { key, value });
            let loaded = Store::load(kind, disk, alarm, records);
            unreadable.and(loaded)
        })
    }

    fn load(
        kind: MachineKind,
        disk: Arc<dyn StateDisk>,
        alarm: &Alarm,
        records: impl Iterator<Item = Record>,
    ) -> Result<(Store, Box<dyn AnyMachine>), ReplicaError> {
        let mut records = records.peekable();
        let found = Found::read(std::iter::from_fn(|| records.next_if(outbox::owns)));
        let found = found.map_err(|why| disk.corrupt(&format!("its history outbox is unreadable: {why}")))?;
        // Reading may have failed before the header, and then no history store may be deleted as a leftover.
        let history = match records.peek().is_none() && disk.position().is_some() {
            true => disk.create_history(alarm),
            false => disk.open_history(found.as_ref().and_then(Found::history_id), alarm)?,
        };
        let mut outbox = None;
        if let Some(found) = found {
            found.check(&*history).map_err(|why| disk.corrupt(why))?;
            disk.sync()?;
            history.keep(true);
            outbox = Some(catch_history_failure(|| found.replay(&*history))?);
        }
        let LoadedState { machine, history } = LoadedState::load(kind, history, &mut records)?;
        Ok((Store { disk, history, outbox, failed: None }, machine))
    }

    /// Commits changes with their position. Returns the most that they add to a snapshot.
    pub(super) fn commit(&mut self, changes: &Changes, position: &[u8]) -> Result<u64, ReplicaError> {
        let outbox = self.outbox.as_mut();
        let appended =
            outbox.map(|it| it.append(&mut |write| changes.each_in_history(write), &*self.history));
        let bytes = Cell::new(0);
        let each = |write: &mut agora_machine::WriteChange<'_>| {
            let write = &mut |key: &[u8], value: Option<&[u8]>| {
                bytes.set(bytes.get() + value.map_or(0, |value| key.len() + value.len() + FRAMING_BYTES));
                write(key, value);
            };
            let Some(appended) = &appended else { return changes.each(write) };
            appended.iter().for_each(|change| write(&change.key, change.value.as_deref()));
            changes.each_live(write);
        };
        self.disk.commit(&each, position)?;
        Ok(bytes.get() as u64)
    }

    /// Writes the buffers of the last commit's state to the history store.
    pub(super) fn flush(&mut self, tables: &[HistoryRows]) -> Result<(), ReplicaError> {
        let write = || tables.iter().for_each(HistoryRows::flush);
        let Some(outbox) = &mut self.outbox else { return catch_history_failure(write) };
        self.disk.sync()?;
        catch_history_failure(|| outbox.flush(&*self.history, write))
    }

    /// Whether the cluster version allows dropping the history tables from the state store, which has them.
    pub(super) fn can_migrate(&self, machine: &mut dyn AnyMachine) -> bool {
        self.outbox.is_none() && uses_outbox(machine)
    }

    /// Replaces the stored state, atomically and durably. The state must have no changes to take.
    pub(super) fn install(&mut self, state: &mut LoadedState, position: &[u8]) -> Result<(), ReplicaError> {
        let outbox = install(&*self.disk, state, self.outbox.unwrap_or_default(), position)?;
        if !Arc::ptr_eq(&self.history, &state.history) {
            self.history.keep(false);
        }
        (self.history, self.outbox) = (Arc::clone(&state.history), outbox);
        Ok(())
    }
}

fn uses_outbox(machine: &mut dyn AnyMachine) -> bool {
    machine.system().is_some_and(|system| system.cluster.has_history_store())
        && !machine.history_rows().is_empty()
}

/// Writes a new generation of the state store, and returns its outbox.
pub(super) fn install(
    disk: &dyn StateDisk,
    LoadedState { machine, history }: &mut LoadedState,
    previous: Outbox,
    position: &[u8],
) -> Result<Option<Outbox>, ReplicaError> {
    let mut outbox = uses_outbox(&mut **machine).then(|| previous.successor());
    let mut staged = disk.stage()?;
    if let Some(outbox) = &mut outbox {
        disk.allow_history()?;
        let mut tables = machine.history_rows();
        let mut buffered = |write: &mut agora_machine::WriteChange<'_>| {
            tables.iter_mut().flat_map(|rows| rows.buffered()).for_each(|(key, value)| write(key, value));
        };
        let mut appended = outbox.append(&mut buffered, &**history);
        if appended.is_empty() {
            appended.push(outbox.header(&**history));
        }
        for Change { key, value } in appended {
            staged.put(&key, &value.unwrap_or_default())?;
        }
    }
    catch_history_failure(|| {
        let mut records = if outbox.is_some() { machine.live_records() } else { machine.records() };
        records.try_for_each(|record| staged.put(&record.key, &record.value))
    })??;
    let installed = staged.install(position);
    // If the switch failed midway, syncing fails too, and a restart may find either generation.
    if outbox.is_some() && (installed.is_ok() || disk.sync().is_err()) {
        history.keep(true);
    }
    Ok(installed.map(|()| outbox)?)
}
