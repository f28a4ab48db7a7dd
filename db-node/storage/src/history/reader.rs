//! Reads of the history store.

use std::sync::Arc;

use bytes::Bytes;
use fjall::{Keyspace, Readable, Snapshot};

use crate::condition::Condition;
use crate::error::StorageError;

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
        let value = match &self.snapshot {
            Some(snapshot) => snapshot.get(&self.keyspace, key),
            None => self.keyspace.get(key),
        };
        Ok(value.map_err(|error| self.failed(error))?.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// The rows from `start` up to, but not including, `end`.
    pub fn scan(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes), StorageError>> + use<'_> {
        agora_sabotage::history_read();
        let rows = match &self.snapshot {
            Some(snapshot) => snapshot.range(&self.keyspace, start..end),
            None => self.keyspace.range(start..end),
        };
        rows.map(|row| {
            let (key, value) = row.into_inner().map_err(|error| self.failed(error))?;
            Ok((Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value)))
        })
    }

    fn failed(&self, error: fjall::Error) -> StorageError {
        let error = StorageError::history(&self.condition.path, READ)(error).after_read();
        self.condition.note(&error);
        error
    }
}
