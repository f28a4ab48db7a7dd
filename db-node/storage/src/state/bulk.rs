//! A side file for large journal batches. sled stores only their extents.
//!
//! sled's page splits amplify writes threefold, which would dominate disk traffic under full load. A batch is
//! synced here first, and commits once sled has its extent. An uncommitted batch left by a crash is never
//! read, and is deleted with its generation.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::large_file::LargeFile;
use crate::sync::{sync_all, sync_data};

pub(super) const BULK_FILE: &str = "bulk";

/// Where a batch is: offset, length and checksum.
type Extent = [[u8; 8]; 3];

#[derive(Debug)]
pub(super) struct Bulk(LargeFile);

impl Bulk {
    /// Opens or creates a generation's file. A lost file is detected on read.
    pub(super) fn open(generation: &Path) -> io::Result<Bulk> {
        let path = generation.join(BULK_FILE);
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        sync_all(&File::open(generation)?)?;
        Ok(Bulk(LargeFile(file)))
    }

    pub(super) fn evict(&self) {
        crate::uncached::evict(&self.0);
    }

    pub(super) fn bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// Appends a batch durably and returns its extent. Calls must not overlap.
    pub(super) fn append(&self, batch: &[u8]) -> io::Result<Extent> {
        let offset = self.bytes()?;
        let written = self.0.write_all_at(batch, offset).and_then(|()| agora_sabotage::sync());
        // Truncate on failure: if the disk is full, the next start needs the space.
        written.and_then(|()| sync_data(&self.0)).inspect_err(|_| drop(self.0.set_len(offset)))?;
        Ok([offset, batch.len() as u64, crc32fast::hash(batch).into()].map(u64::to_be_bytes))
    }

    /// Appends the extent's batch to `bytes`. Returns false if it is corrupt.
    pub(super) fn read(&self, extent: &[u8], bytes: &mut Vec<u8>) -> io::Result<bool> {
        let (&[offset, length, checksum], []) = extent.as_chunks() else { return Ok(false) };
        let [offset, length, checksum] = [offset, length, checksum].map(u64::from_be_bytes);
        if offset.saturating_add(length) > self.bytes()? {
            return Ok(false);
        }
        let start = bytes.len();
        bytes.resize(start + length as usize, 0);
        crate::error::again(|| self.0.read_exact_at(&mut bytes[start..], offset))?;
        Ok(u64::from(crc32fast::hash(&bytes[start..])) == checksum)
    }
}
