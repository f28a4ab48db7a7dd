//! What can go wrong with a data directory. Each error names the directory, and those that a person must solve name the
//! ways out.

use std::path::{Path, PathBuf};

use crate::identity::{Identity, OLDEST_FORMAT};

/// What can be done about a data directory that can't be used as it is: the end of an error's text. With an older copy a node would
/// break its promises, and what was acknowledged could get lost.
const WAYS_OUT: &str = ". If that can't be repaired and the group has a healthy majority without this node, move its directory \
 away and start it again (`agora replace-node` does both): with an empty directory it joins as a new \
 member and catches up. Without such a majority, bootstrap the database from another node's data with \
 `agora recover`. Do not restore an older copy of this directory: it lacks the node's later votes and \
 acknowledged writes";

/// Why storage refused or failed.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The file system refused.
    #[error("can't {action} in data directory {}: {source}", directory.display())]
    Io {
        /// The data directory.
        directory: PathBuf,
        /// What was tried.
        action: &'static str,
        /// What the file system said.
        source: std::io::Error,
    },
    /// Another process has it open.
    #[error("data directory {} is in use by another process: stop that process, or give this node a directory of its own", directory.display())]
    InUse {
        /// The data directory.
        directory: PathBuf,
    },
    /// It holds something, but nothing that a node wrote.
    #[error(
        "directory {} is not empty and has no identity file, so it is not the data directory of a node: \
         name another directory, or empty this one if nothing in it is needed. If it was this node's, it \
         is corrupt{}",
        directory.display(), WAYS_OUT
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
        /// Whose it is.
        found: Box<Identity>,
        /// Who asked.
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
        /// The format that this program knows.
        known: u32,
    },
    /// Something in it is not as it was written.
    #[error("data directory {} is corrupt: {what}{}", directory.display(), WAYS_OUT)]
    Damaged {
        /// The data directory.
        directory: PathBuf,
        /// What was found.
        what: String,
    },
    /// sled failed.
    #[error("the database in data directory {} failed: {source}{}", directory.display(), WAYS_OUT)]
    Database {
        /// The data directory.
        directory: PathBuf,
        /// What sled said.
        source: sled::Error,
    },
    /// Entries must be contiguous: this append would leave a hole or overwrite.
    #[error("append at position {at} to the log in {}, where {expected} is next", directory.display())]
    Gap {
        /// The data directory.
        directory: PathBuf,
        /// Where the append would have gone.
        at: u64,
        /// Where it has to go.
        expected: u64,
    },
    /// An entry is larger than the log takes.
    #[error("an entry of {bytes} bytes is too large for the log in {}", directory.display())]
    TooLarge {
        /// The data directory.
        directory: PathBuf,
        /// The entry's size.
        bytes: usize,
    },
}

impl StorageError {
    /// The ways out of a data directory that can't be used, for the end of an error's text; nothing if they are in there already.
    pub fn ways_out(text: &str) -> &'static str {
        if text.contains(WAYS_OUT) { "" } else { WAYS_OUT }
    }

    /// Whether there was no room on the disk: later there may be.
    #[must_use]
    pub fn is_full_disk(&self) -> bool {
        matches!(self, StorageError::Io { source, .. } if source.kind() == std::io::ErrorKind::StorageFull)
    }

    pub(crate) fn io(
        directory: &Path,
        action: &'static str,
    ) -> impl Fn(std::io::Error) -> StorageError + use<> {
        let directory = directory.to_owned();
        move |source| StorageError::Io { directory: directory.clone(), action, source }
    }

    pub(crate) fn damaged(directory: &Path, what: impl Into<String>) -> StorageError {
        StorageError::Damaged { directory: directory.to_owned(), what: what.into() }
    }

    /// sled's own findings of corruption are damage; everything else is a failure that may pass.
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
