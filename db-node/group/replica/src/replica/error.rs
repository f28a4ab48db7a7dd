//! The errors of a replica and its compactor.

use std::sync::Arc;

use agora_machine::CorruptRecord;
use agora_storage::{REMEDIES, StorageError};

/// An error of a replica.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The state store failed, now or earlier.
    #[error(transparent)]
    Storage(Arc<StorageError>),
    /// The state machine can't decode a record.
    #[error(transparent)]
    Corrupt(#[from] CorruptRecord),
    /// The state machine panicked while applying commands. The partial state is not saved.
    #[error("the state machine panicked while applying commands")]
    Torn,
    /// The records to install could not be read.
    #[error("the records to install can't be read: {0}")]
    Unreadable(String),
    /// To install a peer's snapshot could lose writes.
    #[error("{0}")]
    Refused(&'static str),
}

impl ReplicaError {
    /// As [`StorageError::remedies`].
    pub fn remedies(&self) -> &'static str {
        if let ReplicaError::Storage(error) = self { error.remedies() } else { REMEDIES }
    }
}

impl From<StorageError> for ReplicaError {
    fn from(error: StorageError) -> Self {
        ReplicaError::Storage(Arc::new(error))
    }
}
