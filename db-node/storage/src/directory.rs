//! A node's data directory: created once, checked at each start, open in one process at a time.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::condition::Condition;
use crate::error::StorageError;
use crate::history::history_bytes;
use crate::identity::{self, DiskId, Identity};
use crate::identity_file::{self, IdentityFile, Phase};
use crate::lock::DirectoryLock;
use crate::log::{Log, Medium};
use crate::names::{self, IDENTITY, LOG, REPAIRS, SCRATCH, STATE_PREFIX};
use crate::repairs::Repair;
use crate::state::{FIRST_GENERATION, StateStore};
use crate::sync::sync_directory;

/// An open data directory. It stays locked until it, its log and its state store are all dropped.
#[derive(Clone, Debug)]
pub struct Directory {
    path: PathBuf,
    disk: DiskId,
    log: Log,
    state: StateStore,
}

impl Directory {
    /// Opens a node's data directory, or creates it if the path is missing or empty.
    ///
    /// # Errors
    /// It is in use, corrupt, foreign, of an unsupported format or not a data directory, or I/O failed.
    /// Nothing is changed, except for what sled writes on every open.
    pub fn open(path: impl AsRef<Path>, identity: &Identity) -> Result<Directory, StorageError> {
        Self::open_with(path, identity, Medium::default())
    }

    /// Like [`Directory::open`], with new log segments in `medium`. Existing segments stay in theirs until
    /// purged.
    ///
    /// # Errors
    /// As [`Directory::open`].
    pub fn open_with(
        path: impl AsRef<Path>,
        identity: &Identity,
        medium: Medium,
    ) -> Result<Directory, StorageError> {
        let path = path.as_ref();
        fs::create_dir_all(path).map_err(StorageError::io(path, "create the directory"))?;
        Repair::undo_interrupted(path)?;
        let read_own = || match identity_file::read(path)? {
            Some(found) if found.identity != *identity => Err(StorageError::Foreign {
                directory: path.to_owned(),
                found: Box::new(found.identity),
                wanted: Box::new(identity.clone()),
            }),
            found => Ok(found),
        };
        if read_own()?.is_none() {
            ensure_empty(path)?;
        }
        let lock = Arc::new(DirectoryLock::acquire(path)?);
        // Read again: another process may have created it before we took the lock.
        match read_own()? {
            Some(found) if found.phase == Phase::Complete => Self::open_existing(lock, found, medium),
            _ => Self::create(lock, identity, medium),
        }
    }

    fn open_existing(
        lock: Arc<DirectoryLock>,
        found: IdentityFile,
        medium: Medium,
    ) -> Result<Directory, StorageError> {
        let path = lock.path.clone();
        // The last writer of the identity file may have been killed before its rename was durable.
        sync_directory(&path)?;
        remove(&path, SCRATCH)?;
        if !path.join(LOG).is_dir() {
            return Err(StorageError::corrupt(&path, "its log is missing"));
        }
        let disk = found.disk;
        let state = StateStore::open(Arc::clone(&lock), found)?;
        let log = Log::open(path.join(LOG), lock, medium)?;
        Ok(Directory { disk, log, state, path })
    }

    fn create(
        lock: Arc<DirectoryLock>,
        identity: &Identity,
        medium: Medium,
    ) -> Result<Directory, StorageError> {
        let path = lock.path.clone();
        let disk = DiskId::random();
        let (identity, format) = (identity.clone(), identity::FORMAT);
        let mut found =
            IdentityFile { format, identity, disk, state: FIRST_GENERATION, phase: Phase::Creating };
        identity_file::write(&path, &found)?;
        sync_ancestors(&path)?;
        StateStore::remove_all(&path)?;
        for name in [LOG, SCRATCH] {
            remove(&path, name)?;
        }
        found.phase = Phase::Complete;
        let state = StateStore::create(Arc::clone(&lock), found.clone())?;
        let log = Log::create(path.join(LOG), lock, medium)?;
        identity_file::write(&path, &found)?;
        Ok(Directory { disk, log, state, path })
    }

    /// Whose directory this is, if it can tell. It only reads. Blocks.
    pub fn owner_of(path: &Path) -> Option<Identity> {
        identity_file::read(path).ok()?.map(|found| found.identity)
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Distinguishes this directory from any that the node had before.
    pub fn disk(&self) -> DiskId {
        self.disk
    }

    /// Whether it holds data that a repair has set aside. Blocks.
    pub fn has_old_data(&self) -> bool {
        Repair::all(&self.path).map_or(true, |all| all.iter().any(Repair::has_old_data))
    }

    /// The log.
    pub fn log(&self) -> Log {
        self.log.clone()
    }

    /// The state store.
    pub fn state(&self) -> StateStore {
        self.state.clone()
    }

    /// A directory for temporary files, cleared at the next start.
    ///
    /// # Errors
    /// I/O failed.
    pub fn scratch(&self) -> Result<PathBuf, StorageError> {
        let scratch = self.path.join(SCRATCH);
        fs::create_dir_all(&scratch).map_err(StorageError::io(&self.path, "create the scratch directory"))?;
        Ok(scratch)
    }

    /// Why the directory is marked as corrupt, if it is. It does no I/O.
    pub fn damage(&self) -> Option<String> {
        self.state.damage()
    }

    /// Marks a directory durably if it failed to open because of corruption. Blocks.
    pub fn mark_unopened(path: &Path, error: &StorageError) -> Result<(), StorageError> {
        let condition = Condition::temporary(path);
        condition.note_damage(error);
        condition.save_mark()
    }

    /// The corruption that has kept a directory from opening, if any. A node's stores without an identity file count,
    /// although the error can't say whose they are. Blocks.
    pub fn damage_of_unopened(path: &Path, error: Option<&StorageError>) -> Option<String> {
        let is_state = |entry: fs::DirEntry| entry.file_name().to_string_lossy().starts_with(STATE_PREFIX);
        let has_stores =
            path.join(LOG).is_dir() && fs::read_dir(path).is_ok_and(|it| it.flatten().any(is_state));
        let is_nameless = has_stores && path.join(IDENTITY).try_exists().is_ok_and(|exists| !exists);
        error
            .and_then(StorageError::damage)
            .or_else(|| is_nameless.then(|| "its identity file is missing".into()))
    }

    /// Makes the mark durable, if there is one. The stores set it only in memory.
    pub fn save_mark(&self) -> Result<(), StorageError> {
        self.state.lock().condition.save_mark()
    }

    /// Whether the directory, or one of its stores, was deleted, moved or swapped since it was opened. Blocks.
    pub fn is_deleted(&self) -> bool {
        self.log.require_files();
        self.state.require_files();
        self.state.is_deleted()
    }

    /// Bytes on disk, excluding [`Directory::scratch`].
    ///
    /// # Errors
    /// I/O failed.
    pub fn disk_bytes(&self) -> Result<u64, StorageError> {
        Ok(self.log.disk_bytes() + self.state.disk_bytes()? + history_bytes(&self.path))
    }
}

/// Without this, a power loss could drop the whole directory, and the next start would look like a first one.
fn sync_ancestors(path: &Path) -> Result<(), StorageError> {
    let whole = path.canonicalize().map_err(StorageError::io(path, "find the directory"))?;
    // Errors are ignored: an ancestor that cannot be read or synced was not just created for this node.
    whole.ancestors().skip(1).for_each(|above| drop(sync_directory(above)));
    Ok(())
}

fn ensure_empty(path: &Path) -> Result<(), StorageError> {
    let failed = StorageError::io(path, "list the directory");
    for entry in fs::read_dir(path).map_err(&failed)? {
        let name = entry.map_err(&failed)?.file_name();
        // A repair takes only the data, and leaves whatever else the directory holds.
        let is_left_by_repair = path.join(REPAIRS).is_dir() && !names::is_data(&name);
        if !identity_file::may_precede_identity(&name) && !is_left_by_repair {
            return Err(StorageError::NotADataDirectory { directory: path.to_owned() });
        }
    }
    Ok(())
}

fn remove(path: &Path, name: &str) -> Result<(), StorageError> {
    match fs::remove_dir_all(path.join(name)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(StorageError::io(path, "clean up after an interrupted start")(error))
        }
        _ => Ok(()),
    }
}
