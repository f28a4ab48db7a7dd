//! A table for millions of small rows whose keys were counted out.
//!
//! A [`Table`](crate::Table) notes which rows have changed, and looks them up again when they are to be stored. Among millions
//! they have left the processor's caches by then. This one encodes a row when it changes, which costs the same however many there
//! are; in return, each change of a row is stored, however many follow.
//!
//! A row's record is stored once. What changes of it afterwards is a small record under another table's id, its *amendment*: so changes
//! all over the table leave the large records as they are, and a compaction of the store need not write those again. Only a store has
//! amendments; [`DenseTable::records`] gives the rows as they have become.

use std::ops::Deref;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::changes::{Changes, Part, WriteChange};
use crate::dense_map::{DenseMap, Serial};
use crate::record::{
    CorruptRecord, Record, TableId, decode, decode_key, encode, encode_key, put_key, put_value,
};

/// A row, most of which never changes.
pub trait Amendable: Clone + PartialEq + Serialize + DeserializeOwned {
    /// All of it that may change.
    type Amendment: Serialize + DeserializeOwned;

    /// That part, as it is.
    fn amendment(&self) -> Self::Amendment;

    /// Replaces that part.
    fn amend(&mut self, amendment: Self::Amendment);
}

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
    V: Amendable,
{
    /// An empty table. The ids are part of the format on disk, and unique within a state machine.
    pub fn new(id: TableId, amendments: TableId) -> Self {
        DenseTable { rows: DenseMap::default(), journal: Journal::new(id, amendments) }
    }

    /// The key of a row's record.
    pub fn record_key(&self, key: &K) -> Bytes {
        encode_key(self.journal.table, key)
    }

    /// Writes a row.
    pub fn insert(&mut self, key: K, value: V) {
        if self.rows.contains_key(&key) {
            // Its amendment must go.
            self.journal.note_removal(key);
        }
        self.journal.note(key, Noted::Row, &value);
        self.rows.insert(key, value);
    }

    /// Changes a row in place, if there is one, and returns what the change returns. It may only change what an amendment has.
    pub fn update<T>(&mut self, key: &K, change: impl FnOnce(&mut V) -> T) -> Option<T> {
        let row = self.rows.get_mut(key)?;
        let before = cfg!(debug_assertions).then(|| row.clone());
        let changed = change(row);
        if let Some(mut amended) = before {
            amended.amend(row.amendment());
            assert!(amended == *row, "a change that no amendment tells of");
        }
        self.journal.note_change(*key, row);
        Some(changed)
    }

    /// Removes a row, if there is one.
    pub fn remove(&mut self, key: &K) {
        if self.rows.remove(key).is_some() {
            self.journal.note_removal(*key);
        }
    }

    /// Moves what changed since the last call to the end of `changes`.
    pub fn take_changes(&mut self, changes: &mut Changes) {
        let empty = Journal::new(self.journal.table, self.journal.amendments);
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

    /// Takes the amendment of a row in that was loaded, without noting it as a change.
    ///
    /// # Errors
    /// The record can't be read, or there is no such row.
    pub fn load_amendment(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        let row = self.rows.get_mut(&decode_key(record)?);
        let row = row.ok_or_else(|| record.corrupt("amends a row that is not there"))?;
        row.amend(decode(&record.value).map_err(|why| record.corrupt(why))?);
        Ok(())
    }
}

/// What rows have become, in the order in which they did.
#[derive(Clone, Debug)]
struct Journal<K> {
    table: TableId,
    amendments: TableId,
    /// Each with the length of its value.
    keys: Vec<(K, Noted, usize)>,
    values: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Noted {
    /// A new one, which has no amendment.
    Row,
    Amendment,
    /// Of both.
    Removal,
}

impl<K: Eq> Journal<K> {
    fn new(table: TableId, amendments: TableId) -> Self {
        Journal { table, amendments, keys: Vec::new(), values: Vec::new() }
    }

    fn note(&mut self, key: K, noted: Noted, value: &impl Serialize) {
        let start = self.values.len();
        put_value(value, &mut self.values);
        self.keys.push((key, noted, self.values.len() - start));
    }

    fn note_change(&mut self, key: K, row: &impl Amendable) {
        // A command often makes or changes its row in several steps.
        let last = self.keys.pop_if(|(last, ..)| *last == key);
        self.values.truncate(self.values.len() - last.as_ref().map_or(0, |(.., length)| *length));
        match last {
            Some((_, Noted::Row, _)) => self.note(key, Noted::Row, row),
            _ => self.note(key, Noted::Amendment, &row.amendment()),
        }
    }

    fn note_removal(&mut self, key: K) {
        self.keys.push((key, Noted::Removal, 0));
    }
}

impl<K: Serialize + Send> Part for Journal<K> {
    fn len(&self) -> usize {
        self.keys.len()
    }

    fn each(&self, write: &mut WriteChange<'_>) {
        let (mut key_bytes, mut values) = (Vec::new(), &self.values[..]);
        for (key, noted, length) in &self.keys {
            let value = values.split_off(..*length).filter(|_| *noted != Noted::Removal);
            let tables: &[TableId] = match noted {
                Noted::Row => &[self.table],
                Noted::Amendment => &[self.amendments],
                Noted::Removal => &[self.table, self.amendments],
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
    const AMENDMENTS: TableId = TableId(8);

    /// The second number changes.
    type Pair = (u8, u64);

    impl Amendable for Pair {
        type Amendment = u64;

        fn amendment(&self) -> u64 {
            self.1
        }

        fn amend(&mut self, amendment: u64) {
            self.1 = amendment;
        }
    }

    fn taken(table: &mut DenseTable<u64, Pair>) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + use<> {
        let mut changes = Changes::default();
        table.take_changes(&mut changes);
        changes.encoded().into_iter().map(|change| (change.key, change.value))
    }

    fn loaded(store: &BTreeMap<Bytes, Option<Bytes>>) -> Result<DenseTable<u64, Pair>, CorruptRecord> {
        let stored = store.clone().into_iter().filter_map(|(key, value)| Some(Record { key, value: value? }));
        let (rows, amendments): (Vec<_>, Vec<_>) = stored.partition(|record| record.table() == Ok(ROWS));
        let mut table = DenseTable::new(ROWS, AMENDMENTS);
        table.load(rows.into_iter())?;
        amendments.iter().try_for_each(|record| table.load_amendment(record))?;
        Ok(table)
    }

    #[test]
    fn a_row_is_stored_once_and_its_amendment_is_nothing_without_it() {
        let mut table = DenseTable::new(ROWS, AMENDMENTS);
        table.insert(1, (0, 0));
        table.update(&1, |row| row.1 = 1);
        assert!(taken(&mut table).map(|(key, _)| TableId(key[0])).eq([ROWS]));
        table.update(&1, |row| row.1 = 2);
        let store: BTreeMap<_, _> = taken(&mut table).collect();
        assert!(store.keys().map(|key| TableId(key[0])).eq([AMENDMENTS]));
        assert_eq!(loaded(&store).unwrap_err().why, "amends a row that is not there");
    }

    proptest! {
        #[test]
        fn its_changes_make_the_records_of_a_plain_table(
            batches in prop::collection::vec(prop::collection::vec((0..3, 0..4_u64, any::<Pair>()), 0..12), 1..6),
        ) {
            let (mut dense, mut plain) = (DenseTable::new(ROWS, AMENDMENTS), Table::new(ROWS));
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
