//! A table for millions of small rows with sequentially assigned keys.
//!
//! A [`Table`](crate::Table) tracks dirty keys and looks their rows up again to store them, which misses the
//! CPU cache in a large table. This one encodes each change immediately, at a cost independent of its size.
//! In return, it also stores changes that are soon overwritten.
//!
//! A row's record is stored once. Later changes go to a small *delta* record under another table id, so
//! scattered updates do not make compaction rewrite the large records. Deltas exist only in the store:
//! [`DenseTable::records`] returns current rows.

use std::ops::Deref;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::changes::{Changes, Part, WriteChange};
use crate::dense_map::{DenseMap, Serial};
use crate::record::{
    CorruptRecord, Record, TableId, decode, decode_key, encode, encode_key, put_key, put_value,
};

/// A mostly immutable row, whose mutable fields are stored as a delta.
pub trait HasDelta: Clone + PartialEq + Serialize + DeserializeOwned {
    /// The delta: all mutable fields.
    type Delta: Serialize + DeserializeOwned;

    /// Returns the mutable fields.
    fn delta(&self) -> Self::Delta;

    /// Overwrites the mutable fields.
    fn apply_delta(&mut self, delta: Self::Delta);
}

/// A [`DenseMap`] with a journal of its writes, which grows until [`DenseTable::take_changes`]. A clone
/// shares the rows, and starts with an empty journal.
#[derive(Clone, Debug)]
pub struct DenseTable<K, V> {
    rows: DenseMap<K, V>,
    journal: Journal<K>,
}

impl<K, V> Deref for DenseTable<K, V> {
    type Target = DenseMap<K, V>;

    fn deref(&self) -> &DenseMap<K, V> {
        &self.rows
    }
}

impl<K, V> DenseTable<K, V>
where
    K: Serial + Eq + Serialize + DeserializeOwned + Send + 'static,
    V: HasDelta,
{
    /// An empty table. The ids are part of the format on disk, and unique within a state machine.
    pub fn new(id: TableId, deltas: TableId) -> Self {
        DenseTable { rows: DenseMap::default(), journal: Journal::new(id, deltas) }
    }

    /// The key of a row's record.
    pub fn record_key(&self, key: &K) -> Bytes {
        encode_key(self.journal.table, key)
    }

    /// Writes a row.
    pub fn insert(&mut self, key: K, value: V) {
        if self.rows.contains_key(&key) {
            // Removes the old row's delta.
            self.journal.push_removal(key);
        }
        self.journal.push(key, ChangeKind::Row, &value);
        self.rows.insert(key, value);
    }

    /// Updates a row in place, if it exists, and returns the closure's result. The closure may change only
    /// the delta's fields.
    pub fn update<T>(&mut self, key: &K, change: impl FnOnce(&mut V) -> T) -> Option<T> {
        let row = self.rows.get_mut(key)?;
        let before = cfg!(debug_assertions).then(|| row.clone());
        let changed = change(row);
        if let Some(mut amended) = before {
            amended.apply_delta(row.delta());
            assert!(amended == *row, "an update changed a field outside the delta");
        }
        self.journal.push_update(*key, row);
        Some(changed)
    }

    /// Removes a row, if there is one.
    pub fn remove(&mut self, key: &K) {
        if self.rows.remove(key).is_some() {
            self.journal.push_removal(*key);
        }
    }

    /// Moves what changed since the last call to the end of `changes`.
    pub fn take_changes(&mut self, changes: &mut Changes) {
        let empty = Journal::new(self.journal.table, self.journal.deltas);
        changes.push(std::mem::replace(&mut self.journal, empty));
    }

    /// All rows as records.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.rows.iter().map(|(key, value)| Record { key: self.record_key(&key), value: encode(value) })
    }

    /// Loads rows without journaling them.
    ///
    /// # Errors
    /// A record is malformed. Earlier ones remain loaded.
    pub fn load(&mut self, records: impl Iterator<Item = Record>) -> Result<(), CorruptRecord> {
        let mut rows = self.rows.appender();
        for record in records {
            let key = decode_key(&record)?;
            match decode(&record.value) {
                Ok(row) => rows.insert(key, row),
                Err(why) => return Err(record.corrupt(why)),
            }
        }
        Ok(())
    }

    /// Applies a stored delta to a loaded row, without journaling it.
    ///
    /// # Errors
    /// The record is malformed, or the row does not exist.
    pub fn load_amendment(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        let row = self.rows.get_mut(&decode_key(record)?);
        let row = row.ok_or_else(|| record.corrupt("a delta for a missing row"))?;
        row.apply_delta(decode(&record.value).map_err(|why| record.corrupt(why))?);
        Ok(())
    }
}

/// Encoded changes in write order.
#[derive(Debug)]
struct Journal<K> {
    table: TableId,
    deltas: TableId,
    /// Each with the length of its value.
    keys: Vec<(K, ChangeKind, usize)>,
    values: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangeKind {
    /// A new row, without a delta.
    Row,
    Delta,
    /// Removes the row and its delta.
    Removal,
}

impl<K> Clone for Journal<K> {
    fn clone(&self) -> Self {
        Journal::new(self.table, self.deltas)
    }
}

impl<K> Journal<K> {
    fn new(table: TableId, deltas: TableId) -> Self {
        Journal { table, deltas, keys: Vec::new(), values: Vec::new() }
    }
}

impl<K: Eq> Journal<K> {
    fn push(&mut self, key: K, kind: ChangeKind, value: &impl Serialize) {
        let start = self.values.len();
        put_value(value, &mut self.values);
        self.keys.push((key, kind, self.values.len() - start));
    }

    fn push_update(&mut self, key: K, row: &impl HasDelta) {
        // Coalesce, since a command often writes its row in several steps.
        let last = self.keys.pop_if(|(last, ..)| *last == key);
        self.values.truncate(self.values.len() - last.as_ref().map_or(0, |(.., length)| *length));
        match last {
            Some((_, ChangeKind::Row, _)) => self.push(key, ChangeKind::Row, row),
            _ => self.push(key, ChangeKind::Delta, &row.delta()),
        }
    }

    fn push_removal(&mut self, key: K) {
        self.keys.push((key, ChangeKind::Removal, 0));
    }
}

impl<K: Serialize + Send> Part for Journal<K> {
    fn len(&self) -> usize {
        self.keys.len()
    }

    fn each(&self, write: &mut WriteChange<'_>) {
        let (mut key_bytes, mut values) = (Vec::new(), &self.values[..]);
        for (key, kind, length) in &self.keys {
            let value = values.split_off(..*length).filter(|_| *kind != ChangeKind::Removal);
            let tables: &[TableId] = match kind {
                ChangeKind::Row => &[self.table],
                ChangeKind::Delta => &[self.deltas],
                ChangeKind::Removal => &[self.table, self.deltas],
            };
            for table in tables {
                key_bytes.clear();
                put_key(*table, key, &mut key_bytes);
                write(&key_bytes, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::table::Table;

    const ROWS: TableId = TableId(7);
    const DELTAS: TableId = TableId(8);

    /// Only the second field is mutable.
    type Pair = (u8, u64);

    impl HasDelta for Pair {
        type Delta = u64;

        fn delta(&self) -> u64 {
            self.1
        }

        fn apply_delta(&mut self, delta: u64) {
            self.1 = delta;
        }
    }

    fn taken(table: &mut DenseTable<u64, Pair>) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + use<> {
        let mut changes = Changes::default();
        table.take_changes(&mut changes);
        changes.encoded().into_iter().map(|change| (change.key, change.value))
    }

    fn loaded(store: &BTreeMap<Bytes, Option<Bytes>>) -> Result<DenseTable<u64, Pair>, CorruptRecord> {
        let stored = store.clone().into_iter().filter_map(|(key, value)| Some(Record { key, value: value? }));
        let (rows, deltas): (Vec<_>, Vec<_>) = stored.partition(|record| record.table() == Ok(ROWS));
        let mut table = DenseTable::new(ROWS, DELTAS);
        table.load(rows.into_iter())?;
        deltas.iter().try_for_each(|record| table.load_amendment(record))?;
        Ok(table)
    }

    #[test]
    fn an_update_stores_only_a_delta_which_needs_its_row() {
        let mut table = DenseTable::new(ROWS, DELTAS);
        table.insert(1, (0, 0));
        table.update(&1, |row| row.1 = 1);
        assert!(taken(&mut table).map(|(key, _)| TableId(key[0])).eq([ROWS]));
        table.update(&1, |row| row.1 = 2);
        let store: BTreeMap<_, _> = taken(&mut table).collect();
        assert!(store.keys().map(|key| TableId(key[0])).eq([DELTAS]));
        assert_eq!(loaded(&store).unwrap_err().why, "a delta for a missing row");
    }

    proptest! {
        #[test]
        fn stored_changes_load_as_the_records_of_a_plain_table(
            batches in prop::collection::vec(prop::collection::vec((0..3, 0..4_u64, any::<Pair>()), 0..12), 1..6),
        ) {
            let (mut dense, mut plain) = (DenseTable::new(ROWS, DELTAS), Table::new(ROWS));
            let mut store = BTreeMap::new();
            for batch in batches {
                for (step, key, value) in batch {
                    let change = |row: &mut Pair| row.1 ^= value.1;
                    match step {
                        0 => {
                            dense.insert(key, value);
                            plain.insert(key, value);
                        }
                        1 => prop_assert_eq!(dense.update(&key, change), plain.update(&key, change)),
                        _ => {
                            dense.remove(&key);
                            plain.remove(&key);
                        }
                    }
                }
                store.extend(taken(&mut dense));
                prop_assert!(loaded(&store).unwrap().records().eq(plain.records()));
                prop_assert!(dense.records().eq(plain.records()));
            }
        }
    }
}
