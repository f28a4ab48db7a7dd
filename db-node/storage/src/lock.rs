//! Keeps a data directory open in one process at a time.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::condition::Condition;
use crate::error::StorageError;
use crate::names::LOCK;

/// The exclusive lock on a data directory, shared by its log and state store.
#[derive(Debug)]
pub(crate) struct DirectoryLock {
    pub(crate) path: PathBuf,
    pub(crate) condition: Arc<Condition>,
    _lock: File,
}

impl DirectoryLock {
    pub(crate) fn acquire(path: &Path) -> Result<DirectoryLock, StorageError> {
        let opened = File::options().create(true).truncate(false).write(true).open(path.join(LOCK));
        let lock = opened.map_err(StorageError::io(path, "open the lock file"))?;
        match lock.try_lock() {
            Ok(()) => {
                let condition =
                    Condition::read(path, &lock.metadata().map_err(StorageError::io(path, "lock"))?);
                Ok(DirectoryLock { path: path.to_owned(), condition: condition.into(), _lock: lock })
            }
            Err(TryLockError::WouldBlock) => Err(StorageError::InUse { directory: path.to_owned() }),
            Err(TryLockError::Error(error)) => Err(StorageError::io(path, "lock")(error)),
        }
    }
}
