//! Room on the disk for a snapshot that a peer sends: for the file that collects it, and for the state made of that.
//!
//! A full disk ends its node, and one that needs a snapshot would fill its disk again after each start. So it takes
//! none for which there is no room, and stays behind until there is.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_storage::make_sure_of_room;
use parking_lot::Mutex;

/// For so long a snapshot is taken to be no smaller than one for which there was no room.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// A directory in which snapshots are collected. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Room {
    pub(crate) directory: PathBuf,
    /// How large a snapshot is taken to be for which there was no room, in bytes, and when that was. Nobody says beforehand
    /// how large one is: without this much of it would be sent again and again.
    refused: Arc<Mutex<Option<(u64, Instant)>>>,
}

impl Room {
    pub(crate) fn new(directory: PathBuf) -> Room {
        Room { directory, refused: Arc::default() }
    }

    /// Makes sure that there is room for the snapshot of which this file, if it is there, has the first part: for the
    /// rest, as far as it is known that there is more, and for the state. Blocks for a moment.
    ///
    /// # Errors
    /// There is not; it says what to do.
    pub(crate) fn make_sure(&self, file: &Path) -> io::Result<()> {
        let mut refused = self.refused.lock();
        let known = refused.filter(|(_, at)| at.elapsed() < REMEMBERED_FOR).map_or(0, |(bytes, _)| bytes);
        let there = std::fs::metadata(file).map_or(0, |file| file.len());
        let whole = there.max(known);
        make_sure_of_room(2 * whole - there, &self.directory).map_err(|full| {
            if there > known {
                // More was to come. With no more than what had, the next one would fit as soon as this one is removed.
                *refused = Some((there + there / 4, Instant::now()));
            }
            io::Error::new(full.kind(), format!("{full}; free space on this disk, and the node will retry"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_there_was_no_room_for_is_refused_at_once_when_it_comes_again() {
        let scratch = tempfile::tempdir().unwrap();
        let (room, file) = (Room::new(scratch.path().into()), scratch.path().join("snapshot"));
        room.make_sure(&file).unwrap();
        // A file with a hole, which takes no room itself.
        std::fs::File::create(&file).unwrap().set_len(8 << 40).unwrap();
        assert_eq!(room.make_sure(&file).unwrap_err().kind(), io::ErrorKind::StorageFull);
        std::fs::remove_file(&file).unwrap();
        assert_eq!(room.make_sure(&file).unwrap_err().kind(), io::ErrorKind::StorageFull);
        Room::new(scratch.path().into()).make_sure(&file).unwrap();
    }
}
