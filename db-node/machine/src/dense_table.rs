//! A table for millions of small rows whose keys were counted out.
//!
//! A [`Table`](crate::Table) notes which rows have changed, and looks them up again when they are to be stored. Among millions
//! they have left the processor's caches by then. This one encodes a row when it changes, which costs the same however many there
//! are; in return, a row that changes again and again is stored each time.

use std::ops::Deref;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::changes::{Changes, Part, WriteChange};
use crate::dense_map::{DenseMap, Serial};
use crate::record::{
    CorruptRecord, Record, TableId, decode, decode_key, encode, encode_key, put_key, put_value,
};

/// A [`DenseMap`], as which it is read, with a journal of what is written. The journal grows until
/// [`DenseTable::take_changes`] takes it. A clone shares the rows, and copies the journal.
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
    V: Clone + Serialize + DeserializeOwned,
{
    /// An empty table. The id is part of the format on disk, and unique within a state machine.
    pub fn new(id: TableId) -> Self {
        DenseTable { rows: DenseMap::default(), journal: Journal::new(id) }
    }

    /// The key of a row's record.
    pub fn record_key(&self, key: &K) -> Bytes {
        encode_key(self.journal.table, key)
    }

    /// Writes a row.
    pub fn insert(&mut self, key: K, value: V) {
        self.journal.note(key, Some(&value));
        self.rows.insert(key, value);
    }

    /// Changes a row in place, if there is one, and returns what the change returns.
    pub fn update<T>(&mut self, key: &K, change: impl FnOnce(&mut V) -> T) -> Option<T> {
        let row = self.rows.get_mut(key)?;
        let changed = change(row);
        self.journal.note(*key, Some(&*row));
        Some(changed)
    }

    /// Removes a row, if there is one.
    pub fn remove(&mut self, key: &K) {
        if self.rows.remove(key).is_some() {
            self.journal.note(*key, None::<&V>);
        }
    }

    /// Moves what changed since the last call to the end of `changes`.
    pub fn take_changes(&mut self, changes: &mut Changes) {
        let empty = Journal::new(self.journal.table);
        changes.push(std::mem::replace(&mut self.journal, empty));
    }

    /// All rows as records.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.rows.iter().map(|(key, value)| Record { key: self.record_key(&key), value: encode(value) })
    }

    /// Takes records of this table in, without noting them as changes.
    ///
    /// # Errors
    /// A record can't be read; those before it are in.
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
}

/// What rows have become, in the order in which they did.
#[derive(Clone, Debug)]
struct Journal<K> {
    table: TableId,
    /// Each with the length of its value, which is 0 for a removal: a value has its version at least.
    keys: Vec<(K, usize)>,
    values: Vec<u8>,
}

impl<K: Eq> Journal<K> {
    fn new(table: TableId) -> Self {
        Journal { table, keys: Vec::new(), values: Vec::new() }
    }

    fn note(&mut self, key: K, value: Option<&impl Serialize>) {
        // A command often changes its row in several steps.
        if let Some((_, length)) = self.keys.pop_if(|(last, _)| *last == key) {
            self.values.truncate(self.values.len() - length);
        }
        let start = self.values.len();
        if let Some(value) = value {
            put_value(value, &mut self.values);
        }
        self.keys.push((key, self.values.len() - start));
    }
}

impl<K: Serialize + Send> Part for Journal<K> {
    fn len(&self) -> usize {
        self.keys.len()
    }

    fn each(&self, write: &mut WriteChange<'_>) {
        let (mut key_bytes, mut values) = (Vec::new(), &self.values[..]);
        for (key, length) in &self.keys {
            key_bytes.clear();
            put_key(self.table, key, &mut key_bytes);
            write(&key_bytes, values.split_off(..*length).filter(|value| !value.is_empty()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::table::Table;

    proptest! {
        #[test]
        fn its_changes_make_the_records_of_a_plain_table(
            batches in prop::collection::vec(prop::collection::vec((0..3, 0..4_u64, any::<u64>()), 0..12), 1..6),
        ) {
            let (mut dense, mut plain) = (DenseTable::new(TableId(7)), Table::new(TableId(7)));
            let mut store = BTreeMap::new();
            for batch in batches {
                for (step, key, value) in batch {
                    let change = |row: &mut u64| *row >>= value % 64;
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
                let mut changes = Changes::default();
                dense.take_changes(&mut changes);
                store.extend(changes.encoded().into_iter().map(|change| (change.key, change.value)));
                let stored = store.clone().into_iter().filter_map(|(key, value)| Some(Record { key, value: value? }));
                prop_assert!(stored.eq(plain.records()));
                prop_assert!(dense.records().eq(plain.records()));
            }
        }
    }
}
