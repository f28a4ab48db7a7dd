//! Large batches of changes: they lie in a file beside sled's, which has only where each of them is.
//!
//! sled writes what it holds three times over, as its pages fill and split, and under full load that is most of what a node's disk
//! does. A batch is durable here before sled hears of it, and counts only
//! once sled has it. What a crash leaves of one that does not count is never read, and goes with its generation.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::large_file::LargeFile;
use crate::sync::{sync_all, sync_data};

pub(super) const BULK_FILE: &str = "bulk";

/// Where a batch is: offset, length and checksum.
type Extent = [[u8; 8]; 3];

/// The file.
#[derive(Debug)]
pub(super) struct Bulk(LargeFile);

impl Bulk {
    /// The one in this generation's directory, or a new one. If one was lost, reading tells.
    pub(super) fn open(generation: &Path) -> io::Result<Bulk> {
        let path = generation.join(BULK_FILE);
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        sync_all(&File::open(generation)?)?;
        Ok(Bulk(LargeFile(file)))
    }

    /// How large it is.
    pub(super) fn bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// Appends a batch durably, and returns what [`Bulk::read`] finds it by. One at a time.
    pub(super) fn append(&self, batch: &[u8]) -> io::Result<Extent> {
        let offset = self.bytes()?;
        let written = self.0.write_all_at(batch, offset).and_then(|()| agora_sabotage::sync());
        // On a full disk the next start needs the room.
        written.and_then(|()| sync_data(&self.0)).inspect_err(|_| drop(self.0.set_len(offset)))?;
        Ok([offset, batch.len() as u64, crc32fast::hash(batch).into()].map(u64::to_be_bytes))
    }

    /// Appends the batch of this extent to `bytes`. False: it is not as it was written.
    pub(super) fn read(&self, extent: &[u8], bytes: &mut Vec<u8>) -> io::Result<bool> {
        let (&[offset, length, checksum], []) = extent.as_chunks() else { return Ok(false) };
        let [offset, length, checksum] = [offset, length, checksum].map(u64::from_be_bytes);
        if offset.saturating_add(length) > self.bytes()? {
            return Ok(false);
        }
        let start = bytes.len();
        bytes.resize(start + length as usize, 0);
        self.0.read_exact_at(&mut bytes[start..], offset)?;
        Ok(u64::from(crc32fast::hash(&bytes[start..])) == checksum)
    }
}
