//! A priority queue in the history store, for rows that expire.

use std::ops::Bound;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::rows::HistoryRows;
use super::store::{History, Order};
use super::table::HistoryTable;
use crate::record::TableId;

/// An ordered set whose lowest key is cached. Asking what is due then needs no disk, and scans start beyond the
/// tombstones of the keys that were removed before.
#[derive(Clone, Debug)]
pub struct HistoryQueue<K> {
    keys: HistoryTable<K, ()>,
    first: Option<K>,
}

impl<K: Copy + Ord + Serialize + DeserializeOwned> HistoryQueue<K> {
    /// As [`HistoryTable::new`].
    pub fn new(id: TableId, history: &History) -> Self {
        let keys = HistoryTable::new(id, history);
        let first = keys.range(.., Order::Ascending).next().map(|(key, ())| key);
        HistoryQueue { keys, first }
    }

    /// As [`HistoryTable::rows`].
    pub fn rows(&mut self) -> &mut HistoryRows {
        self.keys.rows()
    }

    /// The lowest key.
    pub fn first(&self) -> Option<K> {
        self.first
    }

    /// Iterates in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = K> + '_ {
        self.first
            .into_iter()
            .flat_map(|first| self.keys.range(first.., Order::Ascending))
            .map(|(key, ())| key)
    }

    /// Adds a key.
    pub fn insert(&mut self, key: K) {
        self.keys.insert(&key, &());
        self.added(key);
    }

    /// Removes a key, which need not exist.
    pub fn remove(&mut self, key: K) {
        self.keys.remove(&key);
        self.removed(key);
    }

    /// Adds a key while a state is loaded.
    pub fn load(&mut self, key: K) {
        self.keys.load(&key, Some(&()));
        self.added(key);
    }

    /// Removes a key while a state is loaded.
    pub fn unload(&mut self, key: K) {
        self.keys.load(&key, None);
        self.removed(key);
    }

    fn added(&mut self, key: K) {
        self.first = Some(self.first.map_or(key, |first| first.min(key)));
    }

    fn removed(&mut self, key: K) {
        if self.first == Some(key) {
            let mut rest = self.keys.range((Bound::Excluded(key), Bound::Unbounded), Order::Ascending);
            self.first = rest.next().map(|(key, ())| key);
        }
    }
}
