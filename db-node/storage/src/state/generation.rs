//! A generation: a checkpoint and its journal in one directory. The identity file names the current one. Any
//! other found at startup is a leftover of a crash, and is deleted.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use super::block::Block;
use super::checkpoint::{Checkpoint, CheckpointWriter};
use super::journal::Journal;
use super::merge::merged;
use crate::error::StorageError;
use crate::sync::sync_directory;

const PREFIX: &str = crate::names::STATE_PREFIX;

/// A state on disk.
#[derive(Debug)]
pub(super) struct Generation {
    pub(super) number: u64,
    pub(super) checkpoint: Checkpoint,
    pub(super) journal: Journal,
    /// The checkpoint's size minus the live data, as last measured.
    pub(super) shrunk_by: AtomicU64,
    /// [`Journal::removals`] at that time.
    pub(super) removals_counted: AtomicU64,
}

impl Generation {
    fn of(number: u64, checkpoint: Checkpoint, journal: Journal) -> Generation {
        Generation {
            number,
            checkpoint,
            journal,
            shrunk_by: AtomicU64::new(0),
            removals_counted: AtomicU64::new(0),
        }
    }

    /// Creates an empty generation, durably.
    pub(super) fn create(directory: &Path, number: u64) -> Result<Generation, StorageError> {
        let (mut checkpoint, journal) = begin(directory, number)?;
        Self::complete(directory, number, (&mut checkpoint, journal))
    }

    /// Finishes what [`begin`] started, and makes it durable.
    pub(super) fn complete(
        directory: &Path,
        number: u64,
        (checkpoint, journal): (&mut CheckpointWriter, Journal),
    ) -> Result<Generation, StorageError> {
        let checkpoint = checkpoint.finish().map_err(StorageError::io(directory, "write the state"))?;
        journal.complete()?;
        journal.sync()?;
        sync_directory(&path(directory, number))?;
        sync_directory(directory)?;
        Ok(Self::of(number, checkpoint, journal))
    }

    pub(super) fn open(directory: &Path, number: u64) -> Result<Generation, StorageError> {
        let checkpoint = Checkpoint::open(&path(directory, number), directory)?;
        let checkpoint =
            checkpoint.ok_or_else(|| StorageError::corrupt(directory, "its state is missing"))?;
        Ok(Self::of(number, checkpoint, Journal::open(&path(directory, number), directory)?))
    }

    /// All current records in key order.
    pub(super) fn blocks(
        &self,
        directory: &Path,
    ) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        merged(self.checkpoint.blocks(directory), self.journal.blocks())
    }
}

/// Creates a generation's directory and writers.
pub(super) fn begin(directory: &Path, number: u64) -> Result<(CheckpointWriter, Journal), StorageError> {
    let path = path(directory, number);
    fs::create_dir(&path).map_err(StorageError::io(directory, "create a directory for the state"))?;
    Ok((CheckpointWriter::new(&path), Journal::create(&path, directory)?))
}

pub(super) fn path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{PREFIX}{number}"))
}

/// Deletes a generation, even a partial one. Open readers are unaffected.
pub(super) fn remove(directory: &Path, number: u64) -> Result<(), StorageError> {
    match fs::remove_dir_all(path(directory, number)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StorageError::io(directory, "remove an earlier state")(error))
        }
        _ => Ok(()),
    }
}

pub(super) fn remove_all_but(directory: &Path, current: u64) -> Result<(), StorageError> {
    let others = all(directory)?.into_iter().filter(|number| *number != current);
    others.into_iter().try_for_each(|other| remove(directory, other))
}

/// The size of all generations, counting hard-linked files once. Tolerates concurrent deletion.
pub(super) fn bytes(directory: &Path) -> Result<u64, StorageError> {
    let mut files = HashMap::new();
    for number in all(directory)? {
        measure(&path(directory, number), &mut files)
            .map_err(StorageError::io(directory, "measure the state"))?;
    }
    Ok(files.into_values().sum())
}

/// Collects the lengths of the files under `path`, by inode.
fn measure(path: &Path, files: &mut HashMap<u64, u64>) -> io::Result<()> {
    let measured = fs::metadata(path).and_then(|metadata| {
        if metadata.is_dir() {
            return fs::read_dir(path)?.try_for_each(|entry| measure(&entry?.path(), files));
        }
        files.insert(metadata.ino(), metadata.len());
        Ok(())
    });
    measured.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Lists the generations on disk, including partial ones.
pub(super) fn all(directory: &Path) -> Result<Vec<u64>, StorageError> {
    let failed = StorageError::io(directory, "list the directory");
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory).map_err(&failed)? {
        let name = entry.map_err(&failed)?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse().ok());
        numbers.extend(number.filter(|number| path(directory, *number).file_name() == Some(&name)));
    }
    Ok(numbers)
}
