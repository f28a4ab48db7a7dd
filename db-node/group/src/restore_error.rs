//! Errors from reading a broadcast WAL. They sit below both protocols, whose shared `RecoveryError` wraps them.

use agora_broadcast::BrokenLog;
use agora_storage::StorageError;

/// The first byte of a broadcast record.
pub(crate) const RECORD_VERSION: u8 = 2;

/// A record that can't be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRecord {
    /// The record is empty.
    #[error("it is empty")]
    Empty,
    /// The format version is not supported.
    #[error("it has version {0}, but this program reads version {RECORD_VERSION}")]
    Version(u8),
    /// The protobuf is malformed.
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
    /// A field is missing or invalid.
    #[error("{0}")]
    Senseless(String),
    /// A member id is out of range.
    #[error("it names member {0}")]
    Member(u32),
}

/// Why a member can't start from its disk.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The storage layer failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A record can't be decoded.
    #[error("the log's {what} can't be read: {error}")]
    Record {
        /// The record's name.
        what: String,
        /// The cause.
        error: BadRecord,
    },
    /// The records contradict each other.
    #[error("the log is inconsistent: {0}")]
    Broken(#[from] BrokenLog),
    /// The log has commands that the previous state-machine version did not apply.
    #[error("it has entries that the previous version did not apply")]
    Unapplied,
    /// A required record is missing.
    #[error("the log has no {0}, although this node was started before; its disk has lost data")]
    Missing(&'static str),
    /// There is a gap between the state and the log.
    #[error("the state is at slot {applied}, but the log starts after {base}; its disk has lost data")]
    StateBehindLog {
        /// The last applied slot.
        applied: u64,
        /// The last purged slot.
        base: u64,
    },
}
