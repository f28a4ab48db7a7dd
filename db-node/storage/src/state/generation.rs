//! Generations: each is a whole state in a directory of its own, a base and what has changed since. The identity file says
//! which one is current; any other is left from something that was cut off, and goes.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use super::base::{Base, BaseWriter};
use super::block::Block;
use super::merge::merged;
use super::recent::Recent;
use crate::error::StorageError;
use crate::identity::sync_directory;

const PREFIX: &str = "state-";

/// A state on disk.
#[derive(Debug)]
pub(super) struct Generation {
    pub(super) number: u64,
    pub(super) base: Base,
    pub(super) recent: Recent,
    /// By so many bytes the records took less than the base when they were last counted.
    pub(super) shrunk_by: AtomicU64,
    /// [`Recent::removals`] at that time.
    pub(super) removals_counted: AtomicU64,
}

impl Generation {
    fn of(number: u64, base: Base, recent: Recent) -> Generation {
        Generation { number, base, recent, shrunk_by: AtomicU64::new(0), removals_counted: AtomicU64::new(0) }
    }

    /// An empty one. It is durable when this returns.
    pub(super) fn create(directory: &Path, number: u64) -> Result<Generation, StorageError> {
        let (mut base, recent) = begin(directory, number)?;
        Self::complete(directory, number, (&mut base, recent))
    }

    /// What was begun, with all that was written into it. It is durable when this returns.
    pub(super) fn complete(
        directory: &Path,
        number: u64,
        (base, recent): (&mut BaseWriter, Recent),
    ) -> Result<Generation, StorageError> {
        let base = base.finish().map_err(StorageError::io(directory, "write the state"))?;
        recent.complete()?;
        recent.sync()?;
        sync_directory(&path(directory, number))?;
        sync_directory(directory)?;
        Ok(Self::of(number, base, recent))
    }

    /// The one that is there.
    pub(super) fn open(directory: &Path, number: u64) -> Result<Generation, StorageError> {
        let base = Base::open(&path(directory, number), directory)?;
        let base = base.ok_or_else(|| StorageError::damaged(directory, "its state is missing"))?;
        Ok(Self::of(number, base, Recent::open(&path(directory, number), directory)?))
    }

    /// All records as they are now, in the order of their keys.
    pub(super) fn blocks(
        &self,
        directory: &Path,
    ) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        merged(self.base.blocks(directory), self.recent.blocks())
    }
}

/// Begins to write a generation.
pub(super) fn begin(directory: &Path, number: u64) -> Result<(BaseWriter, Recent), StorageError> {
    let path = path(directory, number);
    fs::create_dir(&path).map_err(StorageError::io(directory, "create a directory for the state"))?;
    Ok((BaseWriter::new(&path), Recent::create(&path, directory)?))
}

/// Where a generation is.
pub(super) fn path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{PREFIX}{number}"))
}

/// Removes a generation, or what there is of it. Who still reads it may go on.
pub(super) fn remove(directory: &Path, number: u64) -> Result<(), StorageError> {
    match fs::remove_dir_all(path(directory, number)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StorageError::io(directory, "remove an earlier state")(error))
        }
        _ => Ok(()),
    }
}

/// Removes all others, which are left from something that was cut off.
pub(super) fn remove_all_but(directory: &Path, current: u64) -> Result<(), StorageError> {
    let others = all(directory)?.into_iter().filter(|number| *number != current);
    others.into_iter().try_for_each(|other| remove(directory, other))
}

/// Bytes that all generations take; a file that they share counts once. Files come and go meanwhile.
pub(super) fn bytes(directory: &Path) -> Result<u64, StorageError> {
    let mut files = HashMap::new();
    for number in all(directory)? {
        measure(&path(directory, number), &mut files)
            .map_err(StorageError::io(directory, "measure the state"))?;
    }
    Ok(files.into_values().sum())
}

/// Notes the length of each file at or below this path, by its inode.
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

/// The generations of which there is anything.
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
