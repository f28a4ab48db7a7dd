//! The care of a replica's files that takes its in-memory state.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use agora_machine::HistoryRows;
use agora_storage::{HistoryDb, StorageError};

use super::compactor::Upkeep;
use super::history::HistoryDisk;
use super::saver::Flush;
use super::{Core, LoadedState, Replica, ReplicaError};
use crate::handle::{StoreStep, Stores};

/// The history tables above this one are indexes. They are in no snapshot.
const LAST_RECORD_TABLE: u8 = 127;
/// What a snapshot adds to a record's key and value.
pub(super) const FRAMING_BYTES: usize = 6;

type Pace<'a> = &'a mut dyn FnMut() -> bool;

impl Core {
    fn history(&self) -> Arc<dyn HistoryDisk> {
        Arc::clone(&self.store.lock().history)
    }

    /// Ends early if a snapshot replaces the store, whose files the work would keep on the disk.
    fn scrub_history(
        &self,
        pace: Pace<'_>,
        work: &dyn Fn(&HistoryDb, Pace<'_>) -> Result<(), StorageError>,
    ) -> Result<(), ReplicaError> {
        let history = self.history();
        let is_current = || Arc::ptr_eq(&history, &self.history());
        let done = history.files().map_or(Ok(()), |db| work(db, &mut || pace() && is_current()));
        if is_current() { Ok(done?) } else { Ok(()) }
    }

    fn scrub_state(&self, pace: Pace<'_>) -> Result<(), ReplicaError> {
        // The first save moves the outbox's rows to the history store, and the second removes them from the outbox.
        self.save(Flush::Always)?;
        self.save(Flush::Always)?;
        match self.disk.files().map_or(Ok(()), |state| state.scrub(pace)) {
            // The mark stays, but the node can then restart, and a group can be recovered from it.
            Err(error) if error.damage().is_some() => self.rewrite(),
            scrubbed => Ok(scrubbed?),
        }
    }
}

impl Stores for Replica {
    fn snapshot_bytes(&self, fits: &dyn Fn(u64) -> bool) -> u64 {
        let measuring = self.core.measuring.lock();
        let (known, growth) = (self.snapshot_bytes(), self.core.unmeasured_bytes.load(Ordering::Relaxed));
        drop(measuring);
        if growth > 0 && !fits(known.saturating_add(growth)) && fits(known) {
            self.core.measure();
        }
        self.snapshot_bytes()
    }

    fn scrub(&self, step: StoreStep, pace: Pace<'_>) -> Result<(), String> {
        let done = match step {
            StoreStep::VerifyHistory => self.core.scrub_history(pace, &|db, pace| match db.verify(pace) {
                // The mark tells of it, and another attempt would only find it again.
                Err(error) if error.damage().is_some() => Ok(()),
                verified => verified,
            }),
            StoreStep::ReplaceState => self.core.scrub_state(pace),
            StoreStep::Erase(table) => self.core.scrub_history(pace, &|db, pace| db.erase(table.0, pace)),
        };
        done.map_err(|error| error.to_string())
    }
}

impl Upkeep for Core {
    /// Saves block meanwhile, so `apply` may too.
    fn rewrite(&self) -> Result<(), ReplicaError> {
        let mut store = self.store.lock();
        self.disk.make_sure_of_room_for_copy()?;
        let state = self.state.read();
        if state.poisoned {
            return Err(ReplicaError::Torn);
        }
        let (position, mut machine) = (state.position.clone(), state.machine.cloned());
        drop(state);
        // This completes its history tables. The original will save its changes again, which is idempotent.
        machine.take_changes();
        let mut copy = LoadedState { machine, history: Arc::clone(&store.history) };
        position.map_or(Ok(()), |position| store.install(&mut copy, &position))
    }

    fn reclaim_history(&self) -> Result<(), ReplicaError> {
        match self.history().reclaim() {
            Ok(_) => Ok(()),
            Err(error) if error.is_full_disk() || self.is_deleted() => Err(error.into()),
            Err(error) => Err(ReplicaError::Storage(self.alarm.raise(error).0)),
        }
    }

    fn release_history(&self) {
        // With this lock no flush is in flight, so new views show the same rows as the old ones.
        let store = self.store.lock();
        let history = Arc::clone(&store.history);
        let Some(db) = history.files().filter(|_| store.failed.is_none() && !self.is_deleted()) else {
            return;
        };
        if db.has_stale_snapshots() {
            self.state.write().machine.history_rows().into_iter().for_each(HistoryRows::renew_view);
        }
        drop(store);
        if let Err(error) = db.release() {
            tracing::debug!(%error, "can't delete replaced history files");
        }
    }

    fn measure(&self) {
        let _measuring = self.measuring.lock();
        // With this lock no flush is in flight, so no row counts twice.
        let store = self.store.lock();
        let stored = store.history.files().map_or(0, |db| db.row_bytes(LAST_RECORD_TABLE));
        self.unmeasured_bytes.store(0, Ordering::Relaxed);
        let state = self.state.read();
        if state.poisoned {
            return;
        }
        let mut machine = state.machine.cloned();
        drop((state, store));
        let mut bytes =
            machine.live_records().map(|it| it.key.len() + it.value.len() + FRAMING_BYTES).sum::<usize>();
        for rows in machine.history_rows() {
            let records = rows.buffered().take_while(|(key, _)| key.first() <= Some(&LAST_RECORD_TABLE));
            bytes += records
                .filter_map(|(key, value)| Some(key.len() + value?.len() + FRAMING_BYTES))
                .sum::<usize>();
        }
        self.snapshot_bytes.store(bytes as u64 + stored, Ordering::Relaxed);
    }
}
