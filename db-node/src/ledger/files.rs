//! File-system helpers and errors of a ledger's directory.

use std::fmt::Display;
use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

use anyhow::anyhow;

pub(super) fn unusable(path: &Path, why: impl Display) -> anyhow::Error {
    anyhow!("the ledger in {} can't be used: {why}", path.display())
}

pub(super) fn corrupt(path: &Path, what: impl Display) -> anyhow::Error {
    let remedy =
        "Move its directory aside, start it again and run `agora recover financial`, or restore a backup";
    unusable(path, format!("it is corrupt: {what}. {remedy}"))
}

/// Takes an exclusive lock on a file of the ledger in `path`.
pub(super) fn lock(file: &File, path: &Path) -> anyhow::Result<()> {
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => unusable(path, "it is in use by another process"),
        TryLockError::Error(error) => unusable(path, error),
    })
}

pub(super) fn if_exists<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}
