//! Sets a damaged node's data aside, inside its own directory, which may be a mount point.
//!
//! The files move into `repairs/moving/`. Renaming that to `repairs/TIME/` is the commit point, and the next open undoes
//! a move that did not reach it. Once the old data is deleted, the empty `repairs/TIME/` is the record of the repair.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::error::StorageError;
use crate::lock::DirectoryLock;
use crate::names::{POSITION, REPAIRS, is_data};
use crate::sync::sync_directory;

pub(crate) const MOVING: &str = "moving";

/// A repair of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    /// When the data was set aside, in ms since the Unix epoch.
    pub began_ms: u64,
    /// Where to.
    pub path: PathBuf,
}

impl Repair {
    /// Leaves the directory as a new node finds it. If this fails, the next open finds the data where it was.
    ///
    /// # Errors
    /// The directory is still open, or I/O failed.
    pub fn begin(directory: &Path, now_ms: u64) -> Result<Repair, StorageError> {
        let _lock = DirectoryLock::acquire(directory)?;
        let (failed, repairs) = (StorageError::io(directory, "set the data aside"), directory.join(REPAIRS));
        if let Some(link) = data(directory).map_err(&failed)?.iter().find(|path| path.is_symlink()) {
            // The new data would land on another disk, and the old would never be erased.
            return Err(failed(io::Error::other(format!("{} is a symlink", link.display()))));
        }
        let moving = repairs.join(MOVING);
        fs::create_dir_all(&moving).map_err(&failed)?;
        sync_directory(&repairs)?;
        sync_directory(directory)?;
        move_data(directory, &moving)?;
        // A clock that was set back may repeat a time.
        let began_ms = (now_ms..).find(|ms| !repairs.join(ms.to_string()).exists()).unwrap_or(now_ms);
        let path = repairs.join(began_ms.to_string());
        fs::rename(&moving, &path).map_err(&failed)?;
        sync_directory(&repairs)?;
        Ok(Repair { began_ms, path })
    }

    /// Puts back what an interrupted [`Repair::begin`] has moved.
    ///
    /// # Errors
    /// Another process has the directory open, or I/O failed.
    pub fn undo_interrupted(directory: &Path) -> Result<(), StorageError> {
        let (repairs, moving) = (directory.join(REPAIRS), directory.join(REPAIRS).join(MOVING));
        if moving.exists() {
            let _lock = DirectoryLock::acquire(directory)?;
            move_data(&moving, directory)?;
            fs::remove_dir(&moving).map_err(StorageError::io(directory, "undo an interrupted repair"))?;
        }
        // The process that committed or undid a move may have been killed before that was durable.
        if repairs.exists() { sync_directory(&repairs) } else { Ok(()) }
    }

    /// The repairs that a directory has a record of.
    ///
    /// # Errors
    /// I/O failed.
    pub fn all(directory: &Path) -> Result<Vec<Repair>, StorageError> {
        let paths = match entries(&directory.join(REPAIRS)) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                Vec::new()
            }
            paths => paths.map_err(StorageError::io(directory, "list the repairs"))?,
        };
        let repair =
            |path: PathBuf| Some(Repair { began_ms: path.file_name()?.to_str()?.parse().ok()?, path });
        Ok(paths.into_iter().filter_map(repair).collect())
    }

    /// Whether any of the old data is left.
    pub fn has_old_data(&self) -> bool {
        data(&self.path).is_ok_and(|entries| !entries.is_empty())
    }

    /// Deletes the old data, and keeps the record.
    ///
    /// # Errors
    /// I/O failed.
    pub fn delete_old_data(&self) -> Result<(), StorageError> {
        let delete =
            |path: &PathBuf| if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
        let deleted = data(&self.path).and_then(|mut entries| {
            // Without it, a deletion that was interrupted could not go on.
            entries.sort_by_key(|path| path.ends_with(POSITION));
            entries.iter().try_for_each(delete)
        });
        deleted.map_err(StorageError::io(&self.path, "delete the old data"))?;
        sync_directory(&self.path)
    }

    /// Removes the record, if the old data is gone. One that stays does no harm.
    pub fn forget(&self) {
        let _ = fs::remove_dir(&self.path);
    }
}

fn move_data(from: &Path, to: &Path) -> Result<(), StorageError> {
    let failed = StorageError::io(from, "move the data");
    for path in data(from).map_err(&failed)? {
        fs::rename(&path, to.join(path.file_name().unwrap_or_default())).map_err(&failed)?;
    }
    sync_directory(to)?;
    sync_directory(from)
}

/// The node's own files in a directory.
pub(crate) fn data(directory: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(entries(directory)?.into_iter().filter(|path| path.file_name().is_some_and(is_data)).collect())
}

pub(crate) fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Directory, DiskId, Identity};

    fn open(path: &Path) -> Directory {
        Directory::open(path, &Identity { cluster: "c".into(), node: "n".into(), database: "d".into() })
            .unwrap()
    }

    fn disk(path: &Path) -> DiskId {
        open(path).disk()
    }

    #[test]
    fn a_repair_starts_a_new_disk_and_keeps_the_old_one_until_it_is_deleted() {
        let root = tempfile::tempdir().unwrap();
        let old = open(root.path());
        assert!(matches!(Repair::begin(root.path(), 7), Err(StorageError::InUse { .. })));
        let (old, notes) = ({ old }.disk(), root.path().join("history-of-this-disk.txt"));
        fs::write(&notes, "an operator's").unwrap();
        let first = Repair::begin(root.path(), 7).unwrap();
        assert!(disk(root.path()) != old && disk(&first.path) == old);
        let second = Repair::begin(root.path(), 7).unwrap();
        first.delete_old_data().unwrap();
        assert_eq!((first.has_old_data(), second.has_old_data()), (false, true));
        let mut all = Repair::all(root.path()).unwrap();
        all.sort_by_key(|repair| repair.began_ms);
        assert_eq!(all, [first, second]);
        assert!(notes.exists());
    }

    #[test]
    fn what_an_operator_has_put_there_is_neither_moved_nor_deleted() {
        let root = tempfile::tempdir().unwrap();
        let (node, old) = (root.path().join("node"), disk(&root.path().join("node")));
        let ticket = node.join("repairs/2026/ticket.txt");
        fs::create_dir_all(ticket.parent().unwrap()).and_then(|()| fs::write(&ticket, "new disk")).unwrap();
        let [notes] = &Repair::all(&node).unwrap()[..] else { panic!() };
        notes.delete_old_data().map(|()| notes.forget()).unwrap();
        assert!(!notes.has_old_data() && ticket.exists());

        fs::rename(node.join("log"), root.path().join("fast")).unwrap();
        std::os::unix::fs::symlink(root.path().join("fast"), node.join("log")).unwrap();
        assert!(Repair::begin(&node, 7).unwrap_err().to_string().contains("log is a symlink"));
        assert_eq!(disk(&node), old);
    }

    #[test]
    fn a_crash_after_any_subset_of_the_renames_is_undone() {
        let root = tempfile::tempdir().unwrap();
        let (old, moving) = (disk(root.path()), root.path().join(REPAIRS).join(MOVING));
        let data = data(root.path()).unwrap();
        assert!(data.len() >= 3, "{data:?}");
        for subset in 0..1 << data.len() {
            fs::create_dir_all(&moving).unwrap();
            for (_, path) in data.iter().enumerate().filter(|(index, _)| subset >> index & 1 == 1) {
                fs::rename(path, moving.join(path.file_name().unwrap())).unwrap();
            }
            assert_eq!((disk(root.path()), moving.exists()), (old, false), "{subset:b}");
        }
        assert_eq!(Repair::all(root.path()).unwrap(), []);
    }
}
