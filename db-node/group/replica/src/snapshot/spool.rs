//! The spool file of an incoming snapshot.
//!
//! It need not be durable, since a crash restarts the transfer. It is synced incrementally because the kernel
//! would otherwise write it back in one burst, which stalls every WAL fsync on the disk for about 300 ms.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use agora_storage::LargeFile;

/// Dirty bytes that trigger a sync.
const UNSYNCED_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct Spool {
    file: LargeFile,
    unsynced: usize,
}

impl Spool {
    /// Replaces any existing file.
    pub(crate) fn create(path: &Path) -> io::Result<Spool> {
        remove(path)?;
        Ok(Spool { file: LargeFile(File::create_new(path)?), unsynced: 0 })
    }

    /// Blocks.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.0.write_all(bytes)?;
        self.unsynced += bytes.len();
        if self.unsynced >= UNSYNCED_BYTES {
            self.file.sync()?;
            self.unsynced = 0;
        }
        Ok(())
    }
}

/// Deletes a spool file if it exists. It is truncated gradually, so it must have no readers.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match File::options().write(true).open(path).map(LargeFile) {
        Ok(_freed_afterwards) => std::fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsynced_bytes_are_bounded() {
        let scratch = tempfile::tempdir().unwrap();
        let mut spool = Spool::create(&scratch.path().join("snapshot")).unwrap();
        let (before, piece) = (agora_storage::syncs(), vec![7; UNSYNCED_BYTES / 4]);
        let append = |_| spool.append(&piece).map(|()| spool.unsynced / piece.len()).unwrap();
        assert_eq!([(); 9].map(append), [1, 2, 3, 0, 1, 2, 3, 0, 1]);
        assert!(agora_storage::syncs() >= before + 2);
    }

    #[test]
    fn a_new_spool_replaces_an_old_one() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("snapshot");
        Spool::create(&path).unwrap().append(b"one ").unwrap();
        Spool::create(&path).unwrap().append(b"new").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
        remove(&path).unwrap();
        assert!(!path.exists() && remove(&path).is_ok());
    }
}
