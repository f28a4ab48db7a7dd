//! Checks that the disk can hold an incoming snapshot.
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

/// The space that receiving a snapshot takes beside the old state: for the spool file, the tables with their indexes,
/// a compaction's second copy, and the new stores' fixed part.
pub fn needed_bytes(snapshot_bytes: u64) -> u64 {
    snapshot_bytes.saturating_mul(4).saturating_add(8 << 20)
}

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
        make_sure_of_room(needed_bytes(whole) - received, &self.directory).inspect_err(|_| {
            if received > known {
                // Add a margin for the unsent part, or deleting this file would make the retry seem to fit.
                *refused = Some((received + received / 4, Instant::now()));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use agora_storage::check_room;

    use super::*;

    #[test]
    fn an_empty_disk_of_68_mib_is_too_small_for_a_snapshot_of_18_mib() {
        let fits = |snapshot: u64| check_room(needed_bytes(snapshot << 20), 68 << 20, 68 << 20).is_ok();
        assert_eq!([12, 18].map(fits), [true, false]);
    }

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
