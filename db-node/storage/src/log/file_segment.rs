//! A segment in a file. It is filled with zeros a little ahead of what is written, so that a sync has only data to write, and
//! not the file's size and the place of its blocks as well.
//!
//! Nothing is written within a margin from its end, as far as that end is durable, and it never gets shorter. So no crash leaves a file
//! with a frame in its margin: such a one was cut short, and may have lost what was acknowledged.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use super::segment::{Address, Contents, Medium, SEGMENT_BYTES, Segment, unless_gone};
use crate::error::StorageError;
use crate::identity::sync_directory;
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
pub(super) struct FileSegment {
    address: Address,
    file: File,
    /// The same file once it is removed for good: nobody waits while its room is given back.
    removed: OnceLock<LargeFile>,
    /// The same file, opened once more: the system tells of an error once for each time that a file was opened.
    again: File,
    length: AtomicU64,
    /// No crash leaves it shorter than this.
    durable_length: AtomicU64,
}

impl FileSegment {
    /// An empty one; what an earlier attempt has left is overwritten.
    pub(super) fn create(address: Address) -> Result<FileSegment, StorageError> {
        let failed = StorageError::io(&address.home, "create a log segment");
        Self::over(address, File::options().create(true).truncate(true)).map_err(failed)
    }

    /// The one that is there, as it is.
    pub(super) fn open(address: Address) -> Result<FileSegment, StorageError> {
        let failed = StorageError::io(&address.home, "read the log");
        Self::over(address, &mut File::options()).map_err(failed)
    }

    fn over(address: Address, options: &mut OpenOptions) -> io::Result<FileSegment> {
        let file = options.read(true).write(true).open(address.path())?;
        let (again, length) = (File::open(address.path())?, file.metadata()?.len().into());
        Ok(FileSegment { address, file, removed: OnceLock::new(), again, length, durable_length: 0.into() })
    }

    fn write_zeros(&self, range: Range<u64>) -> io::Result<()> {
        let piece = |at: u64| &ZEROS[..(range.end - at).min(ZEROS.len() as u64) as usize];
        range.clone().step_by(ZEROS.len()).try_for_each(|at| self.file.write_all_at(piece(at), at))
    }

    fn has_room_for(&self, end: u64) -> bool {
        end + MARGIN_BYTES <= self.durable_length.load(Ordering::Relaxed)
    }

    fn sync_by(&self, file: &File) -> Result<(), StorageError> {
        let length = self.disk_bytes();
        agora_sabotage::sync().and_then(|()| sync_data(file)).map_err(self.address.failed("sync the log"))?;
        self.durable_length.fetch_max(length, Ordering::Relaxed);
        Ok(())
    }
}

impl Segment for FileSegment {
    fn number(&self) -> u64 {
        self.address.number
    }

    fn medium(&self) -> Medium {
        Medium::Files
    }

    fn contents(&self) -> Result<Contents, StorageError> {
        let bytes = fs::read(self.address.path()).map_err(self.address.failed("read the log"))?;
        Ok(Contents { bytes, durable: 0 })
    }

    fn resume(&self, durable: u64, end: u64) -> Result<(), StorageError> {
        let failed = self.address.failed("write the log");
        // After a sync that has failed the system takes what it could not write for written, and the disk may have something else
        // than it says. So all is written once more, also where there seem to be zeros.
        self.write_zeros(end..self.disk_bytes()).map_err(&failed)?;
        self.file.write_all_at(&self.read(durable, (end - durable) as usize)?, durable).map_err(&failed)?;
        self.sync(end)
    }

    fn grow_for(&self, end: u64) -> Result<bool, StorageError> {
        let before = self.disk_bytes();
        if end + AHEAD_BYTES / 2 > before {
            let length = before.max(end) + AHEAD_BYTES;
            let grown = agora_sabotage::room().and_then(|()| self.write_zeros(before..length));
            grown.map_err(self.address.failed("write the log"))?;
            self.length.store(length, Ordering::Release);
        }
        Ok(self.has_room_for(end))
    }

    fn write(&self, frame: &[u8], offset: u64) -> Result<(), StorageError> {
        debug_assert!(self.has_room_for(offset + frame.len() as u64), "a write into the margin");
        let written = match agora_sabotage::room() {
            Ok(()) => self.file.write_all_at(frame, offset),
            // What still fits is written, as on a disk that is full.
            Err(full) => self.file.write_all_at(&frame[..frame.len() / 2], offset).and(Err(full)),
        };
        written.map_err(self.address.failed("write the log"))
    }

    fn finish(&self, frame: &[u8], offset: u64) -> Result<(), StorageError> {
        self.write(frame, offset)
    }

    fn vouch(&self, frame: &[u8], offset: u64) -> Result<(), StorageError> {
        if self.has_room_for(offset + frame.len() as u64) { self.write(frame, offset) } else { Ok(()) }
    }

    fn sync(&self, _: u64) -> Result<(), StorageError> {
        self.sync_by(&self.file)
    }

    fn sync_apart(&self, _: u64) -> Result<(), StorageError> {
        self.sync_by(&self.again)
    }

    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, StorageError> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset).map_err(self.address.failed("read the log"))?;
        Ok(bytes)
    }

    fn is_full(&self, end: u64) -> bool {
        end >= SEGMENT_BYTES
    }

    fn disk_bytes(&self) -> u64 {
        self.length.load(Ordering::Acquire)
    }

    fn remove(&self) -> Result<(), StorageError> {
        let removed = unless_gone(fs::remove_file(self.address.path()));
        removed.map_err(self.address.failed("remove a segment of the log"))?;
        sync_directory(&self.address.directory)?;
        // Before that it must not shrink: it might come back.
        if let Ok(file) = self.file.try_clone() {
            self.removed.get_or_init(|| LargeFile(file));
        }
        Ok(())
    }
}
