//! A segment's file. It is filled with zeros a little ahead of what is written, so that a sync has only data to write, and
//! not the file's size and the place of its blocks as well.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::sync::{sync_all, sync_data};

/// How far ahead.
const AHEAD_BYTES: u64 = 1 << 20;
/// So many are written at a time. Linux keeps what one call wrote as one piece of its cache, and walks through all of that piece at
/// each later write into it, and at each sync.
static ZEROS: [u8; 32 << 10] = [0; 32 << 10];

#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    file: File,
    /// The same file, opened once more: the system tells of an error once for each time that a file was opened.
    again: File,
    allocated: AtomicU64,
}

const EXTENSION: &str = "log";

/// Where a segment is.
pub(super) fn path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:016x}.{EXTENSION}"))
}

/// The number of the segment in a file of this name.
pub(super) fn number(path: &Path) -> Option<u64> {
    let name = path.file_stem()?.to_str().filter(|name| name.len() == 16)?;
    let number = u64::from_str_radix(name, 16).ok()?;
    (path.extension()? == EXTENSION && number > 0).then_some(number)
}

impl Segment {
    /// Creates a segment; what an earlier attempt has left is overwritten.
    pub(super) fn create(directory: &Path, number: u64) -> io::Result<Segment> {
        agora_sabotage::room()?;
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(path(directory, number))?;
        let again = File::open(path(directory, number))?;
        Ok(Segment { number, file, again, allocated: AtomicU64::new(0) })
    }

    /// Opens a segment, without what is behind this offset.
    pub(super) fn open(directory: &Path, number: u64, end: u64) -> io::Result<Segment> {
        let file = File::options().read(true).write(true).open(path(directory, number))?;
        let again = File::open(path(directory, number))?;
        if file.metadata()?.len() > end {
            file.set_len(end)?;
            sync_all(&file)?;
        }
        Ok(Segment { number, file, again, allocated: AtomicU64::new(end) })
    }

    /// Writes there. One at a time.
    pub(super) fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if let Err(full) = agora_sabotage::room() {
            // What still fits is written, as on a disk that is full.
            self.file.write_all_at(&bytes[..bytes.len() / 2], offset)?;
            return Err(full);
        }
        let end = offset + bytes.len() as u64;
        let allocated = self.allocated();
        if end > allocated {
            let from = allocated.max(end);
            for at in (from..from + AHEAD_BYTES).step_by(ZEROS.len()) {
                self.file.write_all_at(&ZEROS, at)?;
            }
            self.allocated.store(from + AHEAD_BYTES, Ordering::Relaxed);
        }
        self.file.write_all_at(bytes, offset)
    }

    /// Writes what is there once more, in its place.
    pub(super) fn write_again(&self, offset: u64, length: usize) -> io::Result<()> {
        self.file.write_all_at(&self.read(offset, length)?, offset)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        agora_sabotage::sync()?;
        sync_data(&self.file)
    }

    /// The same for somebody else at the same time. Both hear of an error.
    pub(super) fn sync_apart(&self) -> io::Result<()> {
        agora_sabotage::sync()?;
        sync_data(&self.again)
    }

    pub(super) fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    /// Bytes on disk.
    pub(super) fn allocated(&self) -> u64 {
        self.allocated.load(Ordering::Relaxed)
    }
}
