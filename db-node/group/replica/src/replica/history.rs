//! A history store as its replica sees it, and what happens when it fails.
//!
//! A state machine can't handle an I/O error, so a failed read or write unwinds through it. Corruption marks the
//! directory, and the member goes on unless it was applying a command. Any other failed read stops the node, on
//! whichever thread it happens.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_machine::{History, HistoryStore, HistoryView, Order, Record, TableId};
use agora_storage::{HISTORY_CACHE_BYTES, HistoryDb, HistoryReader, StorageError};
use bytes::Bytes;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::error::ReplicaError;

/// A real or simulated history store. See [`HistoryDb`] for the methods.
pub trait HistoryDisk: HistoryStore {
    fn id(&self) -> u64;
    fn keep(&self, is_kept: bool);
    fn marks(&self) -> BTreeMap<u8, u64>;
    /// Sets the mark that the next writes leave.
    fn set_mark(&self, mark: u64);
    fn reclaim(&self) -> Result<bool, StorageError>;
    /// Makes later views snapshots. While a state is loaded it is the only reader, and the snapshot of one table
    /// would keep all files on disk that compaction replaces in the others.
    fn end_loading(&self);
    /// The store in a directory, unless it is simulated.
    fn files(&self) -> Option<&HistoryDb> {
        None
    }
}

/// The payload with which a history store unwinds.
pub struct HistoryFailure(pub(crate) Arc<StorageError>);

impl HistoryFailure {
    pub fn unwind(error: impl Into<Arc<StorageError>>) -> ! {
        resume_unwind(Box::new(HistoryFailure(error.into())))
    }

    /// The cause and the remedy.
    pub fn describe(&self) -> String {
        format!("{}{}", self.0, self.0.remedies())
    }
}

/// Runs code that may use a history store. After a failure, what it was changing must be discarded.
///
/// # Errors
/// The store failed.
pub fn catch_history_failure<T>(work: impl FnOnce() -> T) -> Result<T, ReplicaError> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| match payload.downcast::<HistoryFailure>() {
        Ok(failure) => ReplicaError::Storage(failure.0),
        Err(panic) => resume_unwind(panic),
    })
}

/// A history store for a state that is loaded outside a replica, such as a backup's. Its files are in a new
/// subdirectory, which is deleted with the last clone. Use it inside [`catch_history_failure`]. Once `stop` is
/// cancelled, reading from the store fails.
pub fn temporary_history(directory: &Path, stop: &CancellationToken) -> History {
    let store = Fjall::new(HistoryDb::temporary(directory, HISTORY_CACHE_BYTES), Alarm::default());
    History::in_store(Arc::new(Fjall { stop: Some((stop.clone(), directory.into())), ..store }))
}

/// Raised by the first failed read of a replica's history, unless it found corruption. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Alarm(watch::Sender<Option<String>>);

impl Alarm {
    pub fn raise(&self, error: impl Into<Arc<StorageError>>) -> HistoryFailure {
        let failure = HistoryFailure(error.into());
        if failure.0.damage().is_none() {
            self.0.send_modify(|first| _ = first.get_or_insert_with(|| failure.describe()));
        }
        failure
    }

    pub async fn raised(self) -> String {
        // Cannot fail, because `self` holds a sender.
        let mut alarms = self.0.subscribe();
        alarms.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()).unwrap_or_default()
    }
}

#[derive(Debug)]
pub(crate) struct Fjall {
    db: Arc<HistoryDb>,
    mark: AtomicU64,
    is_loading: AtomicBool,
    alarm: Alarm,
    /// With the directory, for the error.
    stop: Option<(CancellationToken, Arc<Path>)>,
}

impl Fjall {
    pub(crate) fn new(db: HistoryDb, alarm: Alarm) -> Fjall {
        Fjall { db: Arc::new(db), mark: AtomicU64::new(0), is_loading: true.into(), alarm, stop: None }
    }
}

impl HistoryStore for Fjall {
    fn view(&self, table: TableId) -> Option<Arc<dyn HistoryView>> {
        let is_loading = self.is_loading.load(Ordering::Relaxed);
        let reader = if is_loading { self.db.latest(table.0) } else { self.db.snapshot(table.0) }?;
        Some(Arc::new(View {
            reader,
            alarm: self.alarm.clone(),
            stop: self.stop.clone(),
            _db: Arc::clone(&self.db),
        }))
    }

    fn write(&self, table: TableId, rows: &mut dyn Iterator<Item = (&[u8], Option<&[u8]>)>) {
        let written = self.db.write(table.0, rows, self.mark.load(Ordering::Relaxed));
        written.unwrap_or_else(|error| HistoryFailure::unwind(error));
    }

    fn buffer_bytes(&self) -> usize {
        self.db.buffer_bytes()
    }
}

impl HistoryDisk for Fjall {
    fn id(&self) -> u64 {
        self.db.id()
    }

    fn keep(&self, is_kept: bool) {
        self.db.keep(is_kept);
    }

    fn marks(&self) -> BTreeMap<u8, u64> {
        self.db.marks()
    }

    fn set_mark(&self, mark: u64) {
        self.mark.store(mark, Ordering::Relaxed);
    }

    fn reclaim(&self) -> Result<bool, StorageError> {
        self.db.reclaim()
    }

    fn end_loading(&self) {
        self.is_loading.store(false, Ordering::Relaxed);
    }

    fn files(&self) -> Option<&HistoryDb> {
        Some(&self.db)
    }
}

#[derive(Debug)]
struct View {
    reader: HistoryReader,
    alarm: Alarm,
    stop: Option<(CancellationToken, Arc<Path>)>,
    /// Declared last, so that it outlives the reader.
    _db: Arc<HistoryDb>,
}

impl View {
    fn read<T>(&self, result: Result<T, StorageError>) -> T {
        if let Some((_, directory)) = self.stop.as_ref().filter(|(stop, _)| stop.is_cancelled()) {
            let (directory, source) = (directory.to_path_buf(), std::io::ErrorKind::Interrupted.into());
            HistoryFailure::unwind(StorageError::Io { directory, action: "read the history store", source });
        }
        result.unwrap_or_else(|error| HistoryFailure::unwind(self.alarm.raise(error).0))
    }
}

impl HistoryView for View {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.read(self.reader.get(key))
    }

    fn scan(&self, start: &[u8], end: &[u8], order: Order) -> Box<dyn Iterator<Item = Record> + '_> {
        let rows = self.reader.scan(start, end).map(|row| self.read(row));
        let rows = rows.map(|(key, value)| Record { key, value });
        if order == Order::Descending { Box::new(rows.rev()) } else { Box::new(rows) }
    }
}

#[cfg(test)]
mod tests {
    use agora_machine::HistoryTable;

    use super::*;

    #[test]
    fn cancelling_a_temporary_history_ends_a_scan() {
        let (root, stop) = (tempfile::tempdir().unwrap(), CancellationToken::new());
        let mut table = HistoryTable::new(TableId(1), &temporary_history(root.path(), &stop));
        (0..9_u8).for_each(|key| table.load(&key, Some(&())));
        table.rows().flush();
        table.rows().rebase();
        assert_eq!(table.records().count(), 9);
        assert!(catch_history_failure(|| table.records().inspect(|_| stop.cancel()).count()).is_err());
    }
}
