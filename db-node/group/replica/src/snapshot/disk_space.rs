//! Checks that the disk can hold an incoming snapshot three times: as a spool file, and as the installed state
//! with its indexes.
//!
//! A full disk stops the node, so accepting a snapshot that does not fit would cause a crash loop. The node
//! stays behind until space is freed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_storage::make_sure_of_room;
use parking_lot::Mutex;

/// How long the size of a rejected snapshot is remembered.
const REJECTION_TTL: Duration = Duration::from_secs(600);

/// The free space of a spool directory. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct DiskSpace {
    pub(crate) directory: PathBuf,
    /// Estimated bytes of the last rejected snapshot, and its time. Senders announce no size, so without this
    /// every retry would transfer much of it again.
    refused: Arc<Mutex<Option<(u64, Instant)>>>,
}

impl DiskSpace {
    pub(crate) fn new(directory: PathBuf) -> DiskSpace {
        DiskSpace { directory, refused: Arc::default() }
    }

    /// Checks for space for the estimated rest of `file`, which may not exist yet, and for the installed
    /// state. Blocks.
    pub(crate) fn check(&self, file: &Path) -> io::Result<()> {
        let mut refused = self.refused.lock();
        let known = refused.filter(|(_, at)| at.elapsed() < REJECTION_TTL).map_or(0, |(bytes, _)| bytes);
        let received = std::fs::metadata(file).map_or(0, |file| file.len());
        let whole = received.max(known);
        make_sure_of_room(3 * whole - received, &self.directory).map_err(|full| {
            if received > known {
                // Add a margin for the unsent part, or deleting this file would make the retry seem to fit.
                *refused = Some((received + received / 4, Instant::now()));
            }
            io::Error::new(full.kind(), format!("{full}; free space on this disk, and the node will retry"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_of_an_oversized_snapshot_is_rejected_at_once() {
        let scratch = tempfile::tempdir().unwrap();
        let (disk_space, file) = (DiskSpace::new(scratch.path().into()), scratch.path().join("snapshot"));
        disk_space.check(&file).unwrap();
        // A sparse file.
        std::fs::File::create(&file).unwrap().set_len(8 << 40).unwrap();
        assert_eq!(disk_space.check(&file).unwrap_err().kind(), io::ErrorKind::StorageFull);
        std::fs::remove_file(&file).unwrap();
        assert_eq!(disk_space.check(&file).unwrap_err().kind(), io::ErrorKind::StorageFull);
        DiskSpace::new(scratch.path().into()).check(&file).unwrap();
    }
}
