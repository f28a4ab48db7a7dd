//! Ledger snapshots, as the financial service serves them at `GET /ledger/snapshot`.
//!
//! A snapshot lists each transaction once, and then each refund, as they stood just before the response headers
//! were sent. A build without refunds reads a snapshot that has none, and refuses any other.
//!
//! ```text
//! "agora-ledger-snapshot-1\n"  frame*  empty frame
//! frame = length (u32)  record  CRC-32 of all lengths and records so far (u32)      big-endian
//! ```
//!
//! The running checksum exposes altered, missing and reordered frames. The empty frame exposes truncation.

use std::io::{self, BufRead, BufReader, Read};
use std::iter::once;

use agora_machine::Record;
use crc32fast::Hasher;

use crate::entry::{Entry, Posting, RECORD_BYTES_MAX};
use crate::state::Ledger;

const CHUNK_BYTES: usize = 64 << 10;
const MAGIC: &[u8; 24] = b"agora-ledger-snapshot-1\n";

/// Streams the transactions of a snapshot. If it is corrupt or truncated, the last item is an error.
pub fn read(body: impl Read) -> impl Iterator<Item = io::Result<Entry>> {
    postings(body).filter_map(|posting| match posting {
        Ok(Posting::Transaction(entry)) => Some(Ok(entry)),
        Ok(Posting::Refund(_)) => None,
        Err(error) => Some(Err(error)),
    })
}

/// Like [`read`], with the refunds.
pub fn postings(body: impl Read) -> impl Iterator<Item = io::Result<Posting>> {
    let mut decoder = Some(Decoder { body: BufReader::new(body), checksum: Hasher::new(), frames: 0 });
    std::iter::from_fn(move || {
        let next = decoder.as_mut()?.next_entry().transpose();
        if !matches!(next, Some(Ok(_))) {
            decoder = None;
        }
        next
    })
}

/// Encodes the transactions and refunds among a ledger's records, in chunks. An error is the last item.
pub fn chunks(records: impl Iterator<Item = Record>) -> impl Iterator<Item = io::Result<Vec<u8>>> {
    let (mut entries, mut state) = (Ledger::postings(records), Some(Hasher::new()));
    let frames = std::iter::from_fn(move || {
        // Not put back at the end or after an error, so that the empty frame never follows one.
        let (mut checksum, mut chunk) = (state.take()?, Vec::new());
        while chunk.len() < CHUNK_BYTES {
            match entries.next() {
                Some(Ok(entry)) => put_frame(&mut chunk, &mut checksum, &entry.encode()),
                Some(Err(corrupt)) => return Some(Err(io::Error::other(corrupt))),
                None => {
                    put_frame(&mut chunk, &mut checksum, &[]);
                    return Some(Ok(chunk));
                }
            }
        }
        state = Some(checksum);
        Some(Ok(chunk))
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
    fn next_entry(&mut self) -> io::Result<Option<Posting>> {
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
        let entry = Posting::decode(&record).map_err(|why| self.corrupt(&why))?;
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
