//! A segment's file. It is filled with zeros a little ahead of what is written, so that a sync has only data to write, and
//! not the file's size and the place of its blocks as well.
//!
//! Nothing is written within a margin from its end, as far as that end is durable, and it never gets shorter. So no crash leaves a file
//! with a frame in its margin: such a one was cut short, and may have lost what was acknowledged.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::large_file::LargeFile;
use crate::sync::sync_data;

/// How far ahead: half as far at least, so that the syncs that come anyway make its length durable in time.
const AHEAD_BYTES: u64 = 1 << 20;
/// How long the margin is.
pub(super) const MARGIN_BYTES: u64 = 4 << 10;
/// So many are written at a time. Linux keeps what one call wrote as one piece of its cache, and walks through all of that piece at
/// each later write into it, and at each sync.
static ZEROS: [u8; 32 << 10] = [0; 32 << 10];

#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    file: File,
    /// The same file once it is removed for good: nobody waits while its room is given back.
    removed: OnceLock<LargeFile>,
    /// The same file, opened once more: the system tells of an error once for each time that a file was opened.
    again: File,
    allocated: AtomicU64,
    /// No crash leaves it shorter than this.
    durable_length: AtomicU64,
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
        Ok(Segment {
            number,
            file,
            removed: OnceLock::new(),
            again,
            allocated: 0.into(),
            durable_length: 0.into(),
        })
    }

    /// Opens a segment as it is.
    pub(super) fn open(directory: &Path, number: u64) -> io::Result<Segment> {
        let file = File::options().read(true).write(true).open(path(directory, number))?;
        let again = File::open(path(directory, number))?;
        let allocated = file.metadata()?.len().into();
        Ok(Segment { number, file, removed: OnceLock::new(), again, allocated, durable_length: 0.into() })
    }

    /// Leaves nothing but zeros behind this offset. Also where there seem to be some: after a sync that failed, the disk may have
    /// something else than the system says.
    pub(super) fn erase_from(&self, end: u64) -> io::Result<()> {
        self.write_zeros(end..self.allocated())
    }

    /// Has it grow so that it is ahead of what is to end there. One at a time.
    pub(super) fn grow_for(&self, end: u64) -> io::Result<()> {
        let allocated = self.allocated();
        if end + AHEAD_BYTES / 2 > allocated {
            agora_sabotage::room()?;
            let length = allocated.max(end) + AHEAD_BYTES;
            self.write_zeros(allocated..length)?;
            self.allocated.store(length, Ordering::Release);
        }
        Ok(())
    }

    fn write_zeros(&self, range: Range<u64>) -> io::Result<()> {
        let piece = |at: u64| &ZEROS[..(range.end - at).min(ZEROS.len() as u64) as usize];
        range.clone().step_by(ZEROS.len()).try_for_each(|at| self.file.write_all_at(piece(at), at))
    }

    /// Whether what ends there may be written. It may once the segment has grown for it, and was synced after that.
    pub(super) fn has_room_for(&self, end: u64) -> bool {
        end + MARGIN_BYTES <= self.durable_length.load(Ordering::Relaxed)
    }

    /// Writes there, where it has room. One at a time.
    pub(super) fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        debug_assert!(self.has_room_for(offset + bytes.len() as u64), "a write into the margin");
        if let Err(full) = agora_sabotage::room() {
            // What still fits is written, as on a disk that is full.
            self.file.write_all_at(&bytes[..bytes.len() / 2], offset)?;
            return Err(full);
        }
        self.file.write_all_at(bytes, offset)
    }

    /// Writes what is there once more, in its place.
    pub(super) fn write_again(&self, offset: u64, length: usize) -> io::Result<()> {
        self.file.write_all_at(&self.read(offset, length)?, offset)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.sync_by(&self.file)
    }

    /// The same for somebody else at the same time. Both hear of an error.
    pub(super) fn sync_apart(&self) -> io::Result<()> {
        self.sync_by(&self.again)
    }

    fn sync_by(&self, file: &File) -> io::Result<()> {
        let length = self.allocated();
        agora_sabotage::sync()?;
        sync_data(file)?;
        self.durable_length.fetch_max(length, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    /// Its removal is durable. Before that it must not shrink: it might come back.
    pub(super) fn note_removed(&self) {
        if let Ok(file) = self.file.try_clone() {
            self.removed.get_or_init(|| LargeFile(file));
        }
    }

    /// Bytes on disk.
    pub(super) fn allocated(&self) -> u64 {
        self.allocated.load(Ordering::Acquire)
    }
}
