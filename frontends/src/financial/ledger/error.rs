//! The ledger's errors.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use agora_storage::StorageError;

/// Why the ledger refused or failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LedgerError {
    #[error("the ledger in {path} can't be used: {why}")]
    Storage { path: PathBuf, why: String },
    #[error("the transaction id belongs to a payment with another amount or card")]
    OtherPayment,
    #[error("the ledger is full")]
    Full,
}

impl LedgerError {
    pub(super) fn unusable(path: &Path, why: impl Display) -> Self {
        LedgerError::Storage { path: path.to_owned(), why: why.to_string() }
    }

    pub(super) fn corrupt(path: &Path, what: impl Display) -> Self {
        Self::unusable(path, format!("it is corrupt: {what}. Restore a backup with `agora restore`"))
    }

    /// Replaces the storage layer's advice, which assumes that there are replicas.
    pub(super) fn from_storage(path: &Path, error: StorageError) -> Self {
        match error {
            StorageError::Damaged { what, .. } => Self::corrupt(path, what),
            StorageError::Database { source, .. } => {
                Self::corrupt(path, format!("its state can't be read ({source})"))
            }
            error => Self::unusable(path, error),
        }
    }
}
