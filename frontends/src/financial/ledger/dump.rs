//! Ledger snapshots, as the financial service serves them at `GET /ledger/snapshot`.
//!
//! A snapshot lists each transaction once, as it stood just before the response headers were sent.
//!
//! ```text
//! "agora-ledger-snapshot-1\n"  frame*  empty frame
//! frame = length (u32)  record  CRC-32 of all lengths and records so far (u32)      big-endian
//! ```
//!
//! The running checksum exposes altered, missing and reordered frames. The empty frame exposes truncation.

use std::io::{self, BufRead, BufReader, Read};
use std::iter::once;

use agora_process::ClusterFile;
use crc32fast::Hasher;

use super::entry::RECORD_BYTES_MAX;
pub use super::entry::{Entry, State};
use super::error::LedgerError;
use super::layout::DataDirectory;
use super::store::Snapshot;

/// The route. It answers 503 with `Retry-After` while too many snapshots are in flight.
pub const PATH: &str = "/ledger/snapshot";

const MAGIC: &[u8; 24] = b"agora-ledger-snapshot-1\n";

/// Streams the entries of a snapshot. If it is corrupt or truncated, the last item is an error.
pub fn read(body: impl Read) -> impl Iterator<Item = io::Result<Entry>> {
    let mut decoder = Some(Decoder { body: BufReader::new(body), checksum: Hasher::new(), frames: 0 });
    std::iter::from_fn(move || {
        let next = decoder.as_mut()?.next_entry().transpose();
        if !matches!(next, Some(Ok(_))) {
            decoder = None;
        }
        next
    })
}

/// Creates the financial service's data directory from a snapshot, durably. Blocks.
///
/// # Errors
/// The snapshot is corrupt or truncated, or the directory holds data: the directory stays as it was. Or the disk failed.
pub fn restore(cluster: &ClusterFile, body: impl Read) -> io::Result<()> {
    let path = cluster.data_of(&cluster.financial.name);
    let existed = path.exists();
    let restored = DataDirectory::lock(&path).and_then(|directory| directory.restore(read(body)));
    if restored.is_err() && !existed {
        drop(std::fs::remove_dir(&path));
    }
    restored.map_err(io::Error::other)
}

/// Encodes a snapshot in chunks. Each step blocks on the disk.
pub(crate) fn chunks(snapshot: Snapshot) -> impl Iterator<Item = Result<Vec<u8>, LedgerError>> + Send {
    let end = vec![(0, Vec::new())];
    let frames = snapshot.pages().chain(once(Ok(end))).scan(Some(Hasher::new()), |state, page| {
        // Not put back after an error, so that the empty frame never follows one.
        let mut checksum = state.take()?;
        Some(page.map(|page| {
            let mut chunk = Vec::new();
            page.iter().for_each(|(_, record)| put_frame(&mut chunk, &mut checksum, record));
            *state = Some(checksum);
            chunk
        }))
    });
    once(Ok(MAGIC.to_vec())).chain(frames)
}

fn put_frame(chunk: &mut Vec<u8>, checksum: &mut Hasher, record: &[u8]) {
    for part in [&(record.len() as u32).to_be_bytes()[..], record] {
        checksum.update(part);
        chunk.extend_from_slice(part);
    }
    chunk.extend(checksum.clone().finalize().to_be_bytes());
}

struct Decoder<R> {
    body: BufReader<R>,
    checksum: Hasher,
    frames: u64,
}

impl<R: Read> Decoder<R> {
    fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        if self.frames == 0 && self.fill([0; MAGIC.len()])? != *MAGIC {
            return Err(self.corrupt("unknown format"));
        }
        let header = self.fill([0; 4])?;
        let length = u32::from_be_bytes(header) as usize;
        if length > RECORD_BYTES_MAX {
            return Err(self.corrupt("oversized record"));
        }
        let record = self.fill(vec![0; length])?;
        self.checksum.update(&header);
        self.checksum.update(&record);
        if self.fill([0; 4])? != self.checksum.clone().finalize().to_be_bytes() {
            return Err(self.corrupt("checksum mismatch"));
        }
        if record.is_empty() {
            return if self.body.fill_buf()?.is_empty() {
                Ok(None)
            } else {
                Err(self.corrupt("trailing bytes"))
            };
        }
        let entry = Entry::decode(&record).map_err(|why| self.corrupt(&why))?;
        self.frames += 1;
        Ok(Some(entry))
    }

    fn fill<B: AsMut<[u8]>>(&mut self, mut buffer: B) -> io::Result<B> {
        match self.body.read_exact(buffer.as_mut()) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(self.corrupt("truncated")),
            read => read.map(|()| buffer),
        }
    }

    fn corrupt(&self, what: &str) -> io::Error {
        let message = format!("the ledger snapshot is corrupt after {} entries: {what}", self.frames);
        io::Error::new(io::ErrorKind::InvalidData, message)
    }
}
