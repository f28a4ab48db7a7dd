//! The file in which a snapshot is collected as it comes from a peer.
//!
//! It need not be durable: if this process dies before the snapshot is installed, it is sent again. It is synced for the sake of
//! others. Left to itself the system would write all of it at once when it sees fit, and the syncs of every log on that disk would
//! wait for a third of a second.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use agora_storage::LargeFile;

/// No more than this, and what is appended at once, waits to be written.
const UNSYNCED_BYTES: usize = 1 << 20;

/// A file that is only appended to.
#[derive(Debug)]
pub(crate) struct Spool {
    file: LargeFile,
    unsynced: usize,
}

impl Spool {
    /// A new one, in the place of what is there.
    pub(crate) fn create(path: &Path) -> io::Result<Spool> {
        remove(path)?;
        Ok(Spool { file: LargeFile(File::create_new(path)?), unsynced: 0 })
    }

    /// Blocks, and now and then waits for the disk.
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

/// Removes one, if it is there. Its room is given back bit by bit, so nobody may read it any more.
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
    fn little_waits_for_the_disk_however_much_comes() {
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
