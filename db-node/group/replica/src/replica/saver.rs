//! Saves the changes of the in-memory state to its store.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::time::Duration;

use agora_machine::HistoryRows;
use agora_storage::StateStore;

use super::compactor::Upkeep;
use super::{Core, Replica, ReplicaError};
use crate::runtime::Thread;

/// How long changes accumulate before they are saved.
const SAVE_DELAY: Duration = Duration::from_millis(200);
/// A migration that failed, as for lack of space, is retried after this many saves.
const MIGRATION_BACKOFF_SAVES: u32 = 300;
/// In a deleted directory, the write buffers grow up to this size. Only nodes that still have their directories take
/// commands, so by then this one does not hold the last copy.
const UNFLUSHABLE_BYTES_MAX: usize = 512 << 20;

/// When a save also flushes the history tables' write buffers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flush {
    IfFull,
    Always,
}

/// The write-behind thread. It exits and releases the store with the last clone of the replica.
#[derive(Debug)]
pub(super) struct Saver {
    wake: SyncSender<()>,
    _stop: SyncSender<()>,
    thread: Option<Thread>,
}

impl Saver {
    pub(super) fn spawn(core: Arc<Core>) -> Saver {
        let (wake, woken) = mpsc::sync_channel(1);
        let (stop, stopped) = mpsc::sync_channel(1);
        let run = move || save_when_woken(&core, &woken, &stopped);
        // Without the thread, `apply` saves synchronously.
        Saver { wake, _stop: stop, thread: Thread::spawn("state-saver", run).ok() }
    }

    pub(super) fn has_thread(&self) -> bool {
        self.thread.is_some()
    }

    /// Returns whether the thread is running.
    pub(super) fn wake(&self) -> bool {
        // A full channel means that it has been woken already.
        self.wake.try_send(()) != Err(TrySendError::Disconnected(()))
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

impl Replica {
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
}

impl Core {
    pub(super) fn is_deleted(&self) -> bool {
        self.disk.files().is_some_and(StateStore::is_deleted)
    }

    /// Commits the unsaved changes to the store.
    pub(super) fn save(&self, flush: Flush) -> Result<(), ReplicaError> {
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
