//! The last durable log position, kept outside the log. It exposes a zeroed tail or a stale segment.
//!
//! It is a lower bound, so it needs no fsync of its own, and an unreadable one counts as 0.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

pub(super) struct HighWater(File);

impl HighWater {
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(directory.join("high-water"))
            .map(HighWater)
    }

    pub(super) fn get(&self) -> u32 {
        let mut words = [[0; 4]; 2];
        let read = self.0.read_exact_at(words.as_flattened_mut(), 0);
        let [position, complement] = words.map(u32::from_be_bytes);
        if read.is_ok() && position == !complement { position } else { 0 }
    }

    pub(super) fn set(&self, position: u32) -> io::Result<()> {
        self.0.write_all_at([position, !position].map(u32::to_be_bytes).as_flattened(), 0)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}
