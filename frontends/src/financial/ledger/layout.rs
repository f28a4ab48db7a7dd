//! The service's data directory: `conf` names the format, and `ledger/` holds the store.
//!
//! Creation, migration and restore take the same steps:
//! 1. build and sync a store in `ledger.new/`;
//! 2. replace `conf` atomically, which is the commit point;
//! 3. rename `ledger.new/` to `ledger/`, and erase the files of format 1.
//!
//! After a crash, the next open starts over if step 2 was not reached, and repeats step 3 if it was.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::entry::Entry;
use super::error::LedgerError;
use super::files::{if_exists, lock};
use super::format1;
use super::store::Store;

/// Format 1 has sled's settings in this file. sled rejects the new content, so the commit also fences off the old release.
const MARKER: &str = "conf";
const NEW_MARKER: &str = "conf.new";
const FORMAT: &[u8] = b"agora-financial-ledger-2\n";
const STORE: &str = "ledger";
const NEW_STORE: &str = "ledger.new";

/// A data directory, locked against other processes.
pub(super) struct DataDirectory {
    path: PathBuf,
    handle: File,
}

impl DataDirectory {
    /// Creates the directory if it is missing, and locks it.
    pub(super) fn lock(path: &Path) -> Result<Self, LedgerError> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        let handle =
            created.and_then(|()| File::open(path)).map_err(|error| LedgerError::unusable(path, error))?;
        lock(&handle, path)?;
        Ok(DataDirectory { path: path.to_owned(), handle })
    }

    /// Opens the store, after creating or migrating it if necessary.
    pub(super) fn open(&self) -> Result<Store, LedgerError> {
        let marker = if_exists(fs::read(self.path.join(MARKER))).map_err(|error| self.failed(error))?;
        if marker.as_deref() != Some(FORMAT) {
            if self.path.join(STORE).exists() {
                let what = format!("the file {MARKER} is missing, altered or from a later release");
                return Err(LedgerError::corrupt(&self.path, what));
            } else if format1::is_in(&self.path) {
                let source = format1::Source::lock(&self.path)?;
                self.build(|store| source.copy_to(store))?;
                tracing::info!(path = %self.path.display(), "migrated the ledger to format 2");
            } else {
                self.check_empty()?;
                self.build(|_| Ok(()))?;
            }
        }
        self.publish().map_err(|error| self.failed(error))?;
        // The storage layer would take a missing or emptied directory for a new one.
        if !self.path.join(STORE).join("identity").exists() {
            return Err(LedgerError::corrupt(&self.path, format!("the file {STORE}/identity is missing")));
        }
        let store = Store::open(&self.path.join(STORE))?;
        format1::erase(&self.path)
            .and_then(|()| self.handle.sync_all())
            .map_err(|error| self.failed(error))?;
        Ok(store)
    }

    /// Fills an empty directory with these entries.
    pub(super) fn restore(
        &self,
        mut entries: impl Iterator<Item = io::Result<Entry>>,
    ) -> Result<(), LedgerError> {
        self.check_empty()?;
        self.build(|store| {
            entries.try_for_each(|entry| store.put(&entry.map_err(|error| self.failed(error))?))
        })?;
        self.publish().map_err(|error| self.failed(error))
    }

    fn check_empty(&self) -> Result<(), LedgerError> {
        for entry in fs::read_dir(&self.path).map_err(|error| self.failed(error))? {
            let name = entry.map_err(|error| self.failed(error))?.file_name();
            if !["lost+found", NEW_STORE, NEW_MARKER].iter().any(|ignored| name == *ignored) {
                let why = format!(
                    "the directory is not empty (it holds {name:?}): choose another one, or empty it"
                );
                return Err(LedgerError::unusable(&self.path, why));
            }
        }
        Ok(())
    }

    /// Steps 1 and 2.
    fn build(&self, fill: impl FnOnce(&mut Store) -> Result<(), LedgerError>) -> Result<(), LedgerError> {
        let staging = self.path.join(NEW_STORE);
        if_exists(fs::remove_dir_all(&staging)).map_err(|error| self.failed(error))?;
        let built = Store::open(&staging).and_then(|mut store| {
            fill(&mut store)?;
            store.close()
        });
        built.inspect_err(|_| drop(fs::remove_dir_all(&staging)))?;
        self.commit().map_err(|error| self.failed(error))
    }

    fn commit(&self) -> io::Result<()> {
        let mut marker = File::create(self.path.join(NEW_MARKER))?;
        marker.write_all(FORMAT)?;
        marker.sync_all()?;
        self.handle.sync_all()?;
        fs::rename(self.path.join(NEW_MARKER), self.path.join(MARKER))
    }

    fn publish(&self) -> io::Result<()> {
        // The commit must be durable first, even if the process that made it was killed.
        self.handle.sync_all()?;
        if_exists(fs::rename(self.path.join(NEW_STORE), self.path.join(STORE)))?;
        self.handle.sync_all()
    }

    fn failed(&self, error: io::Error) -> LedgerError {
        LedgerError::unusable(&self.path, error)
    }
}
