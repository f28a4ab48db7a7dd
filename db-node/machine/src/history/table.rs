//! A typed history table.

use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::rows::HistoryRows;
use super::store::{History, Order};
use crate::changes::Changes;
use crate::record::{CorruptRecord, KEY_BYTES_MAX, Record, TableId, decode, decode_key, encode, encode_key};

/// A map in the order of its encoded keys, which is that of integers, byte arrays and their tuples. It clones in
/// constant time. Reads may wait for the disk, and writes never do.
#[derive(Clone, Debug)]
pub struct HistoryTable<K, V> {
    rows: HistoryRows,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K: Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> HistoryTable<K, V> {
    /// The table with this id, as `history` holds it. See [`HistoryRows`] for the choice of ids.
    pub fn new(id: TableId, history: &History) -> Self {
        HistoryTable { rows: HistoryRows::new(id, history), types: PhantomData }
    }

    /// The encoded rows, for [`StateMachine::history_rows`](crate::StateMachine::history_rows).
    pub fn rows(&mut self) -> &mut HistoryRows {
        &mut self.rows
    }

    /// The row of a key.
    pub fn get(&self, key: &K) -> Option<V> {
        let key = encode_key(self.rows.id(), key);
        let value = self.rows.get(&key)?;
        Some(Self::stored(&Record { key, value }).1)
    }

    /// Writes a row.
    pub fn insert(&mut self, key: &K, value: &V) {
        self.rows.put(&encode_key(self.rows.id(), key), Some(&encode(value)));
    }

    /// Removes a row, which need not exist.
    pub fn remove(&mut self, key: &K) {
        self.rows.put(&encode_key(self.rows.id(), key), None);
    }

    /// Writes or removes a row while a state is loaded, without marking it dirty.
    pub fn load(&mut self, key: &K, value: Option<&V>) {
        self.rows.load(&encode_key(self.rows.id(), key), value.map(encode).as_deref());
    }

    /// The rows of a range of keys.
    pub fn range<R: RangeBounds<K>>(
        &self,
        range: R,
        order: Order,
    ) -> impl Iterator<Item = (K, V)> + use<'_, K, V, R> {
        let id = self.rows.id();
        let after = |key| [&encode_key(id, key)[..], &[0]].concat();
        let start = match range.start_bound() {
            Bound::Included(key) => encode_key(id, key).into(),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => vec![id.0],
        };
        let end = match range.end_bound() {
            Bound::Included(key) => after(key),
            Bound::Excluded(key) => encode_key(id, key).into(),
            Bound::Unbounded => self.rows.end().into(),
        };
        self.rows.scan(&start, &end, order).map(|record| Self::stored(&record))
    }

    /// All rows as records.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.rows.scan(&[self.rows.id().0], &self.rows.end(), Order::Ascending)
    }

    /// Moves what changed since the last call to the end of `changes`.
    pub fn take_changes(&mut self, changes: &mut Changes) {
        self.rows.take_changes(changes);
    }

    /// Decodes a record of this table.
    ///
    /// # Errors
    /// The record is malformed.
    pub fn decode(record: &Record) -> Result<(K, V), CorruptRecord> {
        if record.key.len() > KEY_BYTES_MAX {
            let why = format!("its key has {} bytes, and the limit is {KEY_BYTES_MAX}", record.key.len());
            return Err(CorruptRecord { key: record.key[..1].into(), why });
        }
        Ok((decode_key(record)?, decode(&record.value).map_err(|why| record.corrupt(why))?))
    }

    #[expect(clippy::panic, reason = "this table encoded the row, and the store has verified its checksum")]
    fn stored(record: &Record) -> (K, V) {
        Self::decode(record).unwrap_or_else(|corrupt| panic!("the history store holds a {corrupt}"))
    }
}
