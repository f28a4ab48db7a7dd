//! File-system helpers and errors of the migration.

use std::fmt::Display;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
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

/// Zeroes files before removing them, so that the freed blocks hold no fingerprints where the disk overwrites in place.
pub(super) fn shred(path: &Path) -> io::Result<()> {
    let Some(metadata) = if_exists(fs::symlink_metadata(path))? else { return Ok(()) };
    if metadata.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| shred(&entry?.path()))?;
        return fs::remove_dir(path);
    }
    // Another hard link belongs to a backup.
    if metadata.is_file() && metadata.nlink() == 1 && metadata.len() > 0 {
        let mut file = File::options().write(true).open(path)?;
        io::copy(&mut io::repeat(0).take(metadata.len()), &mut file)?;
        file.sync_data()?;
    }
    fs::remove_file(path)
}
