//! What has happened to an open data directory: corruption, or its deletion.
//!
//! Both last. Corruption is remembered in the file `damaged`, until the directory is replaced. A deleted directory
//! lives on in its open files. Its path may name another directory by now, so nothing is created or removed there.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::StorageError;
use crate::names::{LOCK, MARK};
use crate::sync::{sync_all, sync_directory};

const CAUSE_BYTES_MAX: u64 = 1024;

#[derive(Debug, Default)]
pub(crate) struct Condition {
    pub(crate) path: PathBuf,
    /// The device and inode of the open lock file. A temporary store has none.
    lock: Option<(u64, u64)>,
    damage: OnceLock<String>,
    is_mark_saved: AtomicBool,
    is_deleted: AtomicBool,
}

impl Condition {
    pub(crate) fn temporary(path: &Path) -> Condition {
        Condition { path: path.into(), ..Condition::default() }
    }

    pub(crate) fn read(path: &Path, lock: &Metadata) -> Condition {
        let condition = Condition { lock: Some((lock.dev(), lock.ino())), ..Condition::temporary(path) };
        if path.join(MARK).exists() {
            // The file's existence is the mark. A crash or a full disk may have left it empty.
            let mut cause = String::new();
            let _ = File::open(path.join(MARK))
                .and_then(|it| it.take(CAUSE_BYTES_MAX).read_to_string(&mut cause));
            condition.mark(if cause.is_empty() {
                "an earlier run has logged the cause"
            } else {
                cause.trim()
            });
            condition.is_mark_saved.store(true, Ordering::Relaxed);
        }
        condition
    }

    pub(crate) fn damage(&self) -> Option<String> {
        self.damage.get().cloned()
    }

    /// Keeps the first cause. It does no I/O, because callers may hold the locks of a store.
    fn mark(&self, cause: &str) {
        self.damage.get_or_init(|| cause.into());
    }

    pub(crate) fn save_mark(&self) -> Result<(), StorageError> {
        let unsaved = self.damage.get().filter(|_| !self.is_mark_saved.load(Ordering::Relaxed));
        let Some(cause) = unsaved.filter(|_| !self.is_deleted()) else { return Ok(()) };
        let failed = StorageError::io(&self.path, "record the corruption");
        let mut file = File::create(self.path.join(MARK)).map_err(&failed)?;
        sync_directory(&self.path)?;
        writeln!(file, "{cause}").and_then(|()| sync_all(&file)).map_err(failed)?;
        self.is_mark_saved.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Marks the directory if the error shows corruption.
    pub(crate) fn note_damage(&self, error: &StorageError) {
        // What was read may belong to another directory, and a mark would prevent the backup of the last copy.
        if let Some(cause) = error.damage().filter(|_| !self.is_deleted()) {
            self.mark(&cause);
        }
    }

    /// As [`Condition::note_damage`], for work on files that this process can't have removed.
    pub(crate) fn note(&self, error: &StorageError) {
        match error {
            StorageError::Io { source, .. } if is_missing(source) => self.set_deleted(),
            error => self.note_damage(error),
        }
    }

    /// Takes the directory for deleted if this part of it is.
    pub(crate) fn require(&self, part: &Path) {
        if part.metadata().is_err_and(|error| is_missing(&error)) {
            self.set_deleted();
        }
    }

    fn set_deleted(&self) {
        self.is_deleted.store(self.lock.is_some(), Ordering::Relaxed);
    }

    /// Whether the directory was deleted, emptied, moved or swapped for another. It costs one `stat`.
    pub(crate) fn is_deleted(&self) -> bool {
        match self.path.join(LOCK).metadata() {
            Ok(found) if self.lock != Some((found.dev(), found.ino())) => self.set_deleted(),
            Err(error) if is_missing(&error) => self.set_deleted(),
            _ => {}
        }
        self.is_deleted.load(Ordering::Relaxed)
    }

    /// Must precede work that creates files.
    pub(crate) fn ensure_in_place(&self) -> Result<(), StorageError> {
        let deleted = io::Error::new(ErrorKind::NotFound, "it was deleted or replaced");
        if self.is_deleted() { Err(StorageError::io(&self.path, "create a file")(deleted)) } else { Ok(()) }
    }

    /// Creates or removes files, which a deleted directory can do without.
    pub(crate) fn unless_deleted(
        &self,
        work: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let done = self.ensure_in_place().and_then(|()| work()).inspect_err(|error| self.note(error));
        done.or_else(|error| if self.is_deleted() { Ok(()) } else { Err(error) })
    }

    /// Removes a subdirectory. On failure the next start does.
    pub(crate) fn discard(&self, part: &Path) {
        if !self.is_deleted() {
            let _ = fs::remove_dir_all(part);
        }
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}
