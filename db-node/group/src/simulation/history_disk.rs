//! In-memory history stores. A write is durable at once, table by table, as in the real one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use agora_group_replica::replica::history::{HistoryDisk, HistoryFailure};
use agora_machine::{HistoryStore, HistoryView, MemoryHistory, TableId};
use agora_storage::StorageError;
use parking_lot::Mutex;

/// A few commands fill it.
const BUFFER_BYTES: usize = 2000;

/// Decides whether the next write succeeds.
type Fault = Box<dyn Fn() -> Result<(), StorageError> + Send + Sync>;

/// What a history store has on disk.
#[derive(Debug)]
pub(super) struct HistoryImage {
    rows: MemoryHistory,
    marks: Mutex<BTreeMap<u8, u64>>,
}

impl Default for HistoryImage {
    fn default() -> Self {
        HistoryImage { rows: MemoryHistory::new(BUFFER_BYTES), marks: Mutex::default() }
    }
}

impl Clone for HistoryImage {
    fn clone(&self) -> Self {
        HistoryImage { rows: self.rows.clone(), marks: Mutex::new(self.marks.lock().clone()) }
    }
}

pub(super) struct SimulatedHistory {
    pub(super) id: u64,
    pub(super) image: Arc<HistoryImage>,
    pub(super) mark: AtomicU64,
    pub(super) fault: Fault,
}

impl std::fmt::Debug for SimulatedHistory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "simulated history store {}", self.id)
    }
}

impl HistoryStore for SimulatedHistory {
    fn view(&self, table: TableId) -> Option<Arc<dyn HistoryView>> {
        self.image.rows.view(table)
    }

    fn write(&self, table: TableId, rows: &mut dyn Iterator<Item = (&[u8], Option<&[u8]>)>) {
        (self.fault)().unwrap_or_else(|error| HistoryFailure::unwind(error));
        self.image.rows.write(table, rows);
        self.image.marks.lock().insert(table.0, self.mark.load(Ordering::Relaxed));
    }

    fn buffer_bytes(&self) -> usize {
        BUFFER_BYTES
    }
}

impl HistoryDisk for SimulatedHistory {
    fn id(&self) -> u64 {
        self.id
    }

    fn keep(&self, _: bool) {}

    fn marks(&self) -> BTreeMap<u8, u64> {
        self.image.marks.lock().clone()
    }

    fn set_mark(&self, mark: u64) {
        self.mark.store(mark, Ordering::Relaxed);
    }

    fn reclaim(&self) -> Result<bool, StorageError> {
        Ok(false)
    }

    fn end_loading(&self) {}
}
