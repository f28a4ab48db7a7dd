//! A history store for simulators and tests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use imbl::OrdMap;

use super::store::{HistoryStore, HistoryView, Order};
use crate::record::{Record, TableId};

/// A history store in RAM. A clone is an independent copy.
#[derive(Debug)]
pub struct MemoryHistory {
    tables: Mutex<BTreeMap<TableId, View>>,
    buffer_bytes: usize,
}

#[derive(Clone, Debug, Default)]
struct View(OrdMap<Bytes, Bytes>);

impl MemoryHistory {
    /// An empty store that asks for a flush at this buffer size.
    pub fn new(buffer_bytes: usize) -> Self {
        MemoryHistory { tables: Mutex::default(), buffer_bytes }
    }

    fn tables(&self) -> MutexGuard<'_, BTreeMap<TableId, View>> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clone for MemoryHistory {
    fn clone(&self) -> Self {
        MemoryHistory { tables: Mutex::new(self.tables().clone()), buffer_bytes: self.buffer_bytes }
    }
}

impl HistoryStore for MemoryHistory {
    fn view(&self, table: TableId) -> Option<Arc<dyn HistoryView>> {
        Some(Arc::new(self.tables().get(&table)?.clone()))
    }

    fn write(&self, table: TableId, rows: &mut dyn Iterator<Item = (&[u8], Option<&[u8]>)>) {
        let mut tables = self.tables();
        let View(stored) = tables.entry(table).or_default();
        for (key, value) in rows {
            match value {
                Some(value) => stored.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)),
                None => stored.remove(key),
            };
        }
    }

    fn buffer_bytes(&self) -> usize {
        self.buffer_bytes
    }
}

impl HistoryView for View {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.0.get(key).cloned()
    }

    fn scan(&self, start: &[u8], end: &[u8], order: Order) -> Box<dyn Iterator<Item = Record> + '_> {
        let rows = self.0.range(Bytes::copy_from_slice(start)..Bytes::copy_from_slice(end));
        let rows = rows.map(|(key, value)| Record { key: key.clone(), value: value.clone() });
        match order {
            Order::Ascending => Box::new(rows),
            Order::Descending => Box::new(rows.rev()),
        }
    }
}
