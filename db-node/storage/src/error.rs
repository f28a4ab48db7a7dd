//! Storage errors. Each names the data directory, and the remedy if an operator must act.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use nix::errno::Errno;

use crate::identity::{Identity, OLDEST_FORMAT};

/// Appended to errors about an unusable directory. With an older copy a node would forget its votes, and
/// acknowledged writes could be lost.
const REMEDIES: &str = ". If that can't be repaired and the group has a healthy majority without this node, move its directory \
 away and start it again (`agora replace-node` does both): with an empty directory it joins as a new \
 member and catches up. Without such a majority, bootstrap the database from another node's data with \
 `agora recover`. If there is no other node, restore a backup; for the ledger, instead start it on an empty \
 directory and run `agora recover financial`. Do not restore an older copy of this directory: it lacks \
 the node's later votes and acknowledged writes";

/// A storage error.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A file system operation failed.
    #[error("can't {action} in data directory {}: {source}", directory.display())]
    Io {
        /// The data directory.
        directory: PathBuf,
        /// The operation.
        action: &'static str,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Another process has it open.
    #[error("data directory {} is in use by another process: stop that process, or give this node a directory of its own", directory.display())]
    InUse {
        /// The data directory.
        directory: PathBuf,
    },
    /// It is not empty and has no identity file.
    #[error(
        "directory {} is not empty and has no identity file, so it is not the data directory of a node: \
         name another directory, or empty this one if nothing in it is needed. If it was this node's, it \
         is corrupt{}",
        directory.display(), REMEDIES
    )]
    NotADataDirectory {
        /// The directory.
        directory: PathBuf,
    },
    /// It belongs to another node, database or cluster.
    #[error(
        "data directory {} belongs to {found}, but this is {wanted}: start the node that it belongs to, or name another \
         directory for this one",
        directory.display()
    )]
    Foreign {
        /// The data directory.
        directory: PathBuf,
        /// The stored identity.
        found: Box<Identity>,
        /// The caller's identity.
        wanted: Box<Identity>,
    },
    /// Its format is too new or too old for this build.
    #[error(
        "data directory {} has format {found}, but this program reads formats {OLDEST_FORMAT} to {known}: \
         start it with the version that wrote it",
        directory.display()
    )]
    UnknownFormat {
        /// The data directory.
        directory: PathBuf,
        /// The format that was found.
        found: u32,
        /// The newest format that this build reads.
        known: u32,
    },
    /// Its contents are corrupt.
    #[error("data directory {} is corrupt: {what}{}", directory.display(), REMEDIES)]
    Damaged {
        /// The data directory.
        directory: PathBuf,
        /// A description of the corruption.
        what: String,
    },
    /// sled failed.
    #[error("the database in data directory {} failed: {source}{}", directory.display(), REMEDIES)]
    Database {
        /// The data directory.
        directory: PathBuf,
        /// The underlying error.
        source: sled::Error,
    },
    /// Entries must be contiguous: this append would leave a hole or overwrite.
    #[error("append at position {at} to the log in {}, where {expected} is next", directory.display())]
    Gap {
        /// The data directory.
        directory: PathBuf,
        /// The position of the append.
        at: u64,
        /// The log's next position.
        expected: u64,
    },
    /// An entry or batch exceeds the log's size limit.
    #[error("an entry of {bytes} bytes is too large for the log in {}", directory.display())]
    TooLarge {
        /// The data directory.
        directory: PathBuf,
        /// The entry's size.
        bytes: usize,
    },
}

fn is_full(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

impl StorageError {
    /// The remedies for an unusable data directory, to append to an error message. Empty if `text` already
    /// has them, or tells of a full disk, which leaves the data intact.
    pub fn ways_out(text: &str) -> &'static str {
        let full = [Errno::ENOSPC, Errno::EDQUOT].map(|code| std::io::Error::from(code).to_string());
        if text.contains(REMEDIES) || full.iter().any(|full| text.contains(full)) { "" } else { REMEDIES }
    }

    /// Whether the disk was full, so a retry may succeed.
    #[must_use]
    pub fn is_full_disk(&self) -> bool {
        matches!(self, StorageError::Io { source, .. } if is_full(source))
    }

    /// The corruption that this error shows, if any. A sector that the disk can't read counts too.
    #[doc(hidden)]
    pub fn damage(&self) -> Option<String> {
        match self {
            StorageError::Damaged { what, .. } => Some(what.clone()),
            StorageError::Io { action, source, .. } if action.starts_with("read the") => {
                (source.raw_os_error() == Some(Errno::EIO as i32))
                    .then(|| format!("can't {action}: {source}"))
            }
            _ => None,
        }
    }

    pub(crate) fn io(
        directory: &Path,
        action: &'static str,
    ) -> impl Fn(std::io::Error) -> StorageError + use<> {
        let directory = directory.to_owned();
        move |source| StorageError::Io { directory: directory.clone(), action, source }
    }

    pub(crate) fn corrupt(directory: &Path, what: impl Into<String>) -> StorageError {
        StorageError::Damaged { directory: directory.to_owned(), what: what.into() }
    }

    /// Converts an error of the history store's engine.
    pub(crate) fn history(
        directory: &Path,
        action: &'static str,
    ) -> impl Fn(fjall::Error) -> StorageError + use<> {
        let directory = directory.to_owned();
        move |error| match error {
            // The others are failures to decode a file.
            fjall::Error::Io(source) | fjall::Error::Storage(fjall::LsmError::Io(source))
                if source.raw_os_error().is_some()
                    || is_full(&source)
                    || source.kind() == ErrorKind::NotFound =>
            {
                StorageError::io(&directory, action)(source)
            }
            error @ (fjall::Error::Poisoned | fjall::Error::Locked | fjall::Error::KeyspaceDeleted) => {
                StorageError::io(&directory, action)(std::io::Error::other(error))
            }
            error => StorageError::corrupt(&directory, format!("can't {action}: {error}")),
        }
    }

    /// Converts a sled error. Anything but corruption may be transient.
    pub(crate) fn database(directory: &Path) -> impl Fn(sled::Error) -> StorageError + use<> {
        let directory = directory.to_owned();
        move |source| match source {
            sled::Error::Corruption { .. } => {
                StorageError::Damaged { directory: directory.clone(), what: source.to_string() }
            }
            sled::Error::Io(source) => StorageError::Io {
                directory: directory.clone(),
                action: "read or write the database",
                source,
            },
            source => StorageError::Database { directory: directory.clone(), source },
        }
    }
}
