//! The directories of history stores, `history-ID/`. The state store names the current one.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use super::reader::READ;
use crate::error::StorageError;
use crate::state::StateStore;
use crate::sync::sync_directory;
use crate::uncached;

const PREFIX: &str = crate::names::HISTORY_PREFIX;

pub(super) fn path(directory: &Path, id: u64) -> PathBuf {
    directory.join(format!("{PREFIX}{id:016x}"))
}

pub(super) fn create(directory: &Path, path: &Path) -> Result<(), StorageError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(StorageError::io(directory, "create the history store"))?;
    sync_directory(directory)
}

fn all(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let is_store =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX));
    Ok(entries(directory)?.into_iter().filter(is_store).collect())
}

pub(super) fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

pub(super) fn remove_all_but(directory: &Path, current: &Path) -> Result<(), StorageError> {
    let remove = || all(directory)?.iter().filter(|path| *path != current).try_for_each(fs::remove_dir_all);
    remove().map_err(StorageError::io(directory, "remove an earlier history store"))
}

/// Checks what fjall does not. It creates a missing database, reads a manifest without verifying it, and without
/// a journal file restarts its sequence numbers, which hides all rows.
pub(super) fn verify(directory: &Path, path: &Path) -> Result<(), StorageError> {
    verify_manifests(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            StorageError::corrupt(directory, "its history store is missing or incomplete")
        }
        _ => manifest_failed(directory, error),
    })
}

pub(super) fn verify_manifests(path: &Path) -> io::Result<()> {
    fs::metadata(path.join("version"))?;
    if !entries(path)?.iter().any(|file| file.extension().is_some_and(|extension| extension == "jnl")) {
        return Err(io::ErrorKind::NotFound.into());
    }
    for keyspace in entries(&path.join("keyspaces"))? {
        // Without this file, a keyspace was still being created. If it was not, its mark will be missed.
        let current = match uncached::read(&keyspace.join("current")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            current => current?,
        };
        let (number, rest) = current.split_first_chunk().ok_or(io::ErrorKind::InvalidData)?;
        let manifest = uncached::read(&keyspace.join(format!("v{}", u64::from_le_bytes(*number))))?;
        if rest.first_chunk() != Some(&xxh3_128(&manifest).to_le_bytes()) {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
    Ok(())
}

pub(super) fn manifest_failed(directory: &Path, error: io::Error) -> StorageError {
    match error.kind() {
        io::ErrorKind::InvalidData => {
            StorageError::corrupt(directory, "a manifest of its history store does not match its checksum")
        }
        _ => StorageError::reading(directory, READ)(error),
    }
}

/// The space that all history stores in a directory occupy. Tolerates concurrent deletion.
pub(crate) fn history_bytes(directory: &Path) -> u64 {
    all(directory).unwrap_or_default().iter().map(|path| bytes(path)).sum()
}

/// The number of table files of all history stores in a directory.
pub(super) fn table_files(directory: &Path) -> u64 {
    let list = |path: PathBuf| entries(&path).unwrap_or_default();
    let keyspaces = all(directory).unwrap_or_default().into_iter().flat_map(|it| list(it.join("keyspaces")));
    keyspaces.map(|it| list(it.join("tables")).len() as u64).sum()
}

fn bytes(path: &Path) -> u64 {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => entries(path).unwrap_or_default().iter().map(|path| bytes(path)).sum(),
        // fjall's unused journal is a large sparse file.
        Ok(found) => found.len().min(found.blocks() * 512),
        Err(_) => 0,
    }
}

/// Copies the history stores beside one state store to another, without syncing them. None may be open.
///
/// # Errors
/// I/O failed.
pub fn copy_histories(from: &StateStore, to: &StateStore) -> Result<(), StorageError> {
    let (from, to) = (&from.lock().path, &to.lock().path);
    let copied = all(from).and_then(|all| all.iter().try_for_each(|path| copy_into(path, to)));
    copied.map_err(StorageError::io(from, "copy the history store"))
}

fn copy_into(path: &Path, directory: &Path) -> io::Result<()> {
    let copy = directory.join(path.file_name().unwrap_or_default());
    if !path.is_dir() {
        return fs::copy(path, copy).map(drop);
    }
    DirBuilder::new().mode(0o700).create(&copy)?;
    entries(path)?.iter().try_for_each(|path| copy_into(path, &copy))
}
