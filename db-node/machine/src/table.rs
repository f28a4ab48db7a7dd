//! An ordered map that tracks its changes and clones in constant time.

use std::collections::BTreeSet;
use std::ops::RangeBounds;

use bytes::Bytes;
use imbl::OrdMap;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::changes::{Changes, Part, Unsaved, WriteChange};
use crate::record::{
    CorruptRecord, Record, TableId, decode, decode_key, encode, encode_key, put_key, put_value,
};
use crate::steps;

/// An ordered map that tracks dirty keys. [`Table::take_changes`] clones each changed value, so put large
/// values that change often in an `Arc`.
#[derive(Clone, Debug)]
pub struct Table<K: Ord + Clone, V: Clone> {
    id: TableId,
    rows: OrdMap<K, V>,
    changed: Unsaved<BTreeSet<K>>,
}

impl<K, V> Table<K, V>
where
    K: Ord + Clone + Serialize + DeserializeOwned + Send + 'static,
    V: Clone + Serialize + DeserializeOwned + Send + 'static,
{
    /// An empty table. The id is part of the format on disk, and unique within a state machine.
    pub fn new(id: TableId) -> Self {
        Table { id, rows: OrdMap::new(), changed: Unsaved::default() }
    }

    /// The table's id.
    pub fn id(&self) -> TableId {
        self.id
    }

    /// The key of a row's record.
    pub fn record_key(&self, key: &K) -> Bytes {
        encode_key(self.id, key)
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The row of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        steps::count(1);
        self.rows.get(key)
    }

    /// Whether the key is present.
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Writes a row and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.changed.0.insert(key.clone());
        self.rows.insert(key, value)
    }

    /// Updates a row in place, if it exists, and returns the closure's result.
    pub fn update<T>(&mut self, key: &K, change: impl FnOnce(&mut V) -> T) -> Option<T> {
        let row = self.rows.get_mut(key)?;
        self.changed.0.insert(key.clone());
        Some(change(row))
    }

    /// Removes a row and returns it.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let old = self.rows.remove(key)?;
        self.changed.0.insert(key.clone());
        Some(old)
    }

    /// Iterates in key order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.rows.iter().inspect(|_| steps::count(1))
    }

    /// The rows of a range of keys, in order.
    pub fn range<R: RangeBounds<K>>(&self, range: R) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.rows.range(range).inspect(|_| steps::count(1))
    }

    /// Moves what changed since the last call to the end of `changes`.
    pub fn take_changes(&mut self, changes: &mut Changes) {
        let changed = std::mem::take(&mut self.changed.0).into_iter().map(|key| {
            let value = self.rows.get(&key).cloned();
            (key, value)
        });
        changes.push(ChangedRows { table: self.id, rows: changed.collect() });
    }

    /// All rows as records.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.rows.iter().map(|(key, value)| Record { key: encode_key(self.id, key), value: encode(value) })
    }

    /// Loads a record without marking it dirty.
    ///
    /// # Errors
    /// The record is malformed.
    pub fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        let key = decode_key(record)?;
        let value = decode(&record.value).map_err(|why| record.corrupt(why))?;
        self.rows.insert(key, value);
        Ok(())
    }
}

/// Copies of the changed rows. `None` marks a removal.
struct ChangedRows<K, V> {
    table: TableId,
    rows: Vec<(K, Option<V>)>,
}

impl<K: Serialize + Send, V: Serialize + Send> Part for ChangedRows<K, V> {
    fn len(&self) -> usize {
        self.rows.len()
    }

    fn each(&self, write: &mut WriteChange<'_>) {
        let (mut key_bytes, mut value_bytes) = (Vec::new(), Vec::new());
        for (key, value) in &self.rows {
            key_bytes.clear();
            put_key(self.table, key, &mut key_bytes);
            let value = value.as_ref().map(|value| {
                value_bytes.clear();
                put_value(value, &mut value_bytes);
                &value_bytes[..]
            });
            write(&key_bytes, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_rebuild_the_table() {
        let mut table: Table<(u32, u64), String> = Table::new(TableId(7));
        table.insert((1, 2), "a".into());
        table.insert((1, 3), "b".into());
        table.update(&(1, 2), |row| row.push('!'));
        table.remove(&(1, 3));
        let mut changes = Changes::default();
        table.take_changes(&mut changes);
        // Later writes do not affect changes already taken.
        let before = table.clone();
        table.insert((1, 2), "later".into());
        let changes = changes.encoded();
        assert_eq!(changes.len(), 2, "one change a row, and a removal is one");
        let mut copy: Table<(u32, u64), String> = Table::new(TableId(7));
        for change in changes {
            if let Some(value) = change.value {
                copy.load(&Record { key: change.key, value }).unwrap();
            }
        }
        assert!(copy.iter().eq(before.iter()));
        table.take_changes(&mut Changes::default());
        let mut none = Changes::default();
        table.take_changes(&mut none);
        assert!(none.is_empty());
    }

    #[test]
    fn corrupt_records_are_refused() {
        let mut table: Table<u64, String> = Table::new(TableId(1));
        let good = Record { key: encode_key(TableId(1), &9_u64), value: encode(&"x".to_string()) };
        for cut in 0..good.key.len() {
            assert!(table.load(&Record { key: good.key.slice(..cut), value: good.value.clone() }).is_err());
        }
        for cut in 0..good.value.len() {
            assert!(table.load(&Record { key: good.key.clone(), value: good.value.slice(..cut) }).is_err());
        }
        assert!(table.is_empty());
    }
}
