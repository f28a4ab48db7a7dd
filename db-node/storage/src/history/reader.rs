//! Reads of the history store.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use fjall::{Keyspace, Readable, Snapshot};

use crate::condition::Condition;
use crate::error::{StorageError, again_if, is_bad_sector};

pub(super) const READ: &str = "read the history store";

/// Reads one table, at one time or as it is. Every block that it reads from disk is verified against its checksum.
pub struct HistoryReader {
    pub(super) condition: Arc<Condition>,
    pub(super) keyspace: Keyspace,
    pub(super) snapshot: Option<Arc<Snapshot>>,
}

impl std::fmt::Debug for HistoryReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "reader of history table {}", self.keyspace.name())
    }
}

impl HistoryReader {
    /// The value of a key.
    ///
    /// # Errors
    /// The disk failed, or the table is corrupt.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        agora_sabotage::history_read();
        let value = again_if(is_eio, || match &self.snapshot {
            Some(snapshot) => snapshot.get(&self.keyspace, key),
            None => self.keyspace.get(key),
        });
        Ok(value.map_err(|error| self.failed(error))?.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// The rows from `start` up to, but not including, `end`.
    pub fn scan(&self, start: &[u8], end: &[u8]) -> impl DoubleEndedIterator<Item = Row> + use<'_> {
        agora_sabotage::history_read();
        let left =
            (Bound::Included(Bytes::copy_from_slice(start)), Bound::Excluded(Bytes::copy_from_slice(end)));
        Scan { reader: self, rows: self.range(&left), left }
    }

    fn range(&self, keys: &Keys) -> fjall::Iter {
        match &self.snapshot {
            Some(snapshot) => snapshot.range(&self.keyspace, keys.clone()),
            None => self.keyspace.range(keys.clone()),
        }
    }

    fn failed(&self, error: fjall::Error) -> StorageError {
        let error = StorageError::history(&self.condition.path, READ)(error).after_read();
        self.condition.note(&error);
        error
    }
}

fn is_eio(error: &fjall::Error) -> bool {
    matches!(error, fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) if is_bad_sector(error))
}

type Row = Result<(Bytes, Bytes), StorageError>;
type Keys = (Bound<Bytes>, Bound<Bytes>);

/// Knows the keys that are left, because fjall's iterator can't go on after a failed read.
struct Scan<'a> {
    reader: &'a HistoryReader,
    rows: fjall::Iter,
    left: Keys,
}

impl Scan<'_> {
    fn step(&mut self, is_back: bool) -> Option<Row> {
        let row = again_if(is_eio, || {
            let row = if is_back { self.rows.next_back() } else { self.rows.next() };
            row.map(fjall::Guard::into_inner)
                .transpose()
                .inspect_err(|_| self.rows = self.reader.range(&self.left))
        });
        let row = row
            .inspect_err(|_| {
                self.rows = self.reader.range(&(Bound::Unbounded, Bound::Excluded(Bytes::new())))
            })
            .transpose()?;
        Some(row.map_err(|error| self.reader.failed(error)).map(|(key, value)| {
            let key = Bytes::copy_from_slice(&key);
            *if is_back { &mut self.left.1 } else { &mut self.left.0 } = Bound::Excluded(key.clone());
            (key, Bytes::copy_from_slice(&value))
        }))
    }
}

impl Iterator for Scan<'_> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        self.step(false)
    }
}

impl DoubleEndedIterator for Scan<'_> {
    fn next_back(&mut self) -> Option<Row> {
        self.step(true)
    }
}
