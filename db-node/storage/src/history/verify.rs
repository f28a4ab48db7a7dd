//! Verifies every byte of a history store's files: rows, filters, block indexes and manifests.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::PoisonError;

use fjall::{AbstractTree, Keyspace};
use xxhash_rust::xxh3::Xxh3Default;

use super::engine::Engine;
use super::files;
use super::reader::READ;
use crate::error::StorageError;
use crate::uncached::{self, Pace};

impl Engine {
    pub(super) fn verify(&self, pace: Pace<'_>) -> Result<(), StorageError> {
        let keyspaces = self.all_keyspaces()?;
        let manifests = files::verify_manifests(&self.path).or_else(|_| {
            // A compaction may have replaced one between two reads.
            let _frozen: Vec<_> = keyspaces.iter().map(|it| it.tree.get_version_history_lock()).collect();
            files::verify_manifests(&self.path)
        });
        manifests.map_err(|error| files::manifest_failed(&self.condition.path, error))?;
        let catalog = self.catalog.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for (path, expected) in catalog.iter().filter(|(path, _)| path.exists()) {
            self.verify_file(path, *expected, pace)?;
        }
        keyspaces.iter().try_for_each(|keyspace| self.verify_keyspace(keyspace, pace))
    }

    fn verify_keyspace(&self, keyspace: &Keyspace, pace: Pace<'_>) -> Result<(), StorageError> {
        let ids: Vec<_> = keyspace.tree.current_version().iter_tables().map(|file| file.id()).collect();
        for id in ids {
            // Holding one file at a time lets compaction delete the others.
            let file = keyspace.tree.current_version().iter_tables().find(|file| file.id() == id).cloned();
            if let Some(file) = file {
                self.verify_file(&file.path, file.checksum().into_u128(), pace)?;
            }
        }
        Ok(())
    }

    fn verify_file(&self, path: &Path, expected: u128, pace: Pace<'_>) -> Result<(), StorageError> {
        let directory = &self.condition.path;
        if checksum(path, pace).map_err(StorageError::reading(directory, READ))? == expected {
            return Ok(());
        }
        let name = path.strip_prefix(directory).unwrap_or(path).display();
        Err(StorageError::corrupt(directory, format!("{name} does not match its checksum")))
    }

    /// Notes the checksums of new files in fjall's own list of keyspaces, since it does not reveal them.
    pub(super) fn remember_catalog(&self) {
        let mut catalog = self.catalog.lock().unwrap_or_else(PoisonError::into_inner);
        let tables: Vec<PathBuf> = files::entries(&self.path.join("keyspaces/0/tables")).unwrap_or_default();
        for path in tables.into_iter().chain([self.path.join("version")]) {
            if !catalog.contains_key(&path)
                && let Ok(checksum) = checksum(&path, &mut || true)
            {
                catalog.insert(path, checksum);
            }
        }
    }
}

fn checksum(path: &Path, pace: Pace<'_>) -> io::Result<u128> {
    let mut hasher = Hasher(Xxh3Default::new());
    uncached::copy(path, &mut hasher, pace).map(|()| hasher.0.digest128())
}

struct Hasher(Xxh3Default);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
