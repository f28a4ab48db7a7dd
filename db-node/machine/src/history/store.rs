//! The interface between history tables and their store.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;

use crate::record::{Record, TableId};

/// The direction of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// From the lowest key.
    Ascending,
    /// From the highest key.
    Descending,
}

/// An ordered key-value store for history tables.
///
/// A state machine has no deterministic way to go on after an I/O error. So these methods and those of
/// [`HistoryView`] unwind if they fail, and never report a row that they can't read as absent.
pub trait HistoryStore: Debug + Send + Sync {
    /// The rows of a table as they are now. `None` if it was never written.
    fn view(&self, table: TableId) -> Option<Arc<dyn HistoryView>>;

    /// Writes rows, which come in ascending key order. `None` removes one.
    fn write(&self, table: TableId, rows: &mut dyn Iterator<Item = (&[u8], Option<&[u8]>)>);

    /// The size at which write buffers should be flushed.
    fn buffer_bytes(&self) -> usize;
}

/// A snapshot of one table, which later writes do not affect.
pub trait HistoryView: Debug + Send + Sync {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Option<Bytes>;

    /// The rows from `start` up to, but not including, `end`.
    fn scan(&self, start: &[u8], end: &[u8], order: Order) -> Box<dyn Iterator<Item = Record> + '_>;
}

/// Where a state machine keeps its history. The default is in RAM.
#[derive(Clone, Debug, Default)]
pub struct History(pub(super) Option<Arc<dyn HistoryStore>>);

impl History {
    /// History in this store.
    pub fn in_store(store: Arc<dyn HistoryStore>) -> History {
        History(Some(store))
    }
}
