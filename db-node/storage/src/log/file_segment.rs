//! A segment in a file. The file is zero-filled ahead of the writes, so a sync need not also write its size
//! and block map.
//!
//! The file never shrinks, and nothing is written within a *margin* of its durable end. So no crash leaves a
//! frame in the margin: such a file was truncated, and may have lost acknowledged entries.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use super::segment::{Address, Contents, SEGMENT_BYTES, Segment};
use crate::error::{StorageError, again};
use crate::large_file::LargeFile;
use crate::sync::sync_data;
use crate::uncached::{self, Pace};

/// The file grows by this much when less than half of it is left, so that regular syncs make the new length
/// durable in time.
const PREALLOCATE_BYTES: u64 = 1 << 20;
pub(super) const MARGIN_BYTES: u64 = 4 << 10;
/// The unit of zero-filling. Linux caches one write as one folio, and walks the whole folio on each later
/// write to it and each sync.
static ZEROS: [u8; 32 << 10] = [0; 32 << 10];

#[derive(Debug)]
pub(super) struct FileSegment {
    address: Address,
    file: File,
    /// Set once the file is durably unlinked, so that it is freed in the background.
    removed: OnceLock<LargeFile>,
    /// For concurrent syncs: the kernel reports a write error once per open file description.
    second_handle: File,
    length: AtomicU64,
    /// No crash leaves it shorter than this.
    durable_length: AtomicU64,
}

impl FileSegment {
    /// Creates an empty segment, overwriting any leftover of an earlier attempt.
    pub(super) fn create(address: Address) -> Result<FileSegment, StorageError> {
        let failed = StorageError::io(&address.data_dir, "create a log segment");
        Self::new(address, File::options().create(true).truncate(true)).map_err(failed)
    }

    pub(super) fn open(address: Address) -> Result<FileSegment, StorageError> {
        let failed = StorageError::reading(&address.data_dir, "read the log");
        again(|| Self::new(address.clone(), &mut File::options())).map_err(failed)
    }

    fn new(address: Address, options: &mut OpenOptions) -> io::Result<FileSegment> {
        let file = options.read(true).write(true).open(address.path())?;
        let (second_handle, length) = (File::open(address.path())?, file.metadata()?.len().into());
        Ok(FileSegment {
            address,
            file,
            removed: OnceLock::new(),
            second_handle,
            length,
            durable_length: 0.into(),
        })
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
    fn address(&self) -> &Address {
        &self.address
    }

    fn reread(&self, pace: Pace<'_>) -> Result<Vec<u8>, StorageError> {
        let mut bytes = Vec::new();
        uncached::copy(&self.address.path(), &mut bytes, pace).map_err(self.address.read_failed())?;
        Ok(bytes)
    }

    fn contents(&self) -> Result<Contents, StorageError> {
        let bytes = again(|| fs::read(self.address.path())).map_err(self.address.read_failed())?;
        Ok(Contents { bytes, durable: 0 })
    }

    fn resume(&self, durable: u64, end: u64) -> Result<(), StorageError> {
        let failed = self.address.failed("write the log");
        // After a failed sync the kernel marks the unwritten pages clean, so the page cache may differ from
        // the disk. Rewrite the whole tail, including its zeros.
        self.write_zeros(end..self.disk_bytes()).map_err(&failed)?;
        self.file.write_all_at(&self.read(durable, (end - durable) as usize)?, durable).map_err(&failed)?;
        self.sync(end)
    }

    fn grow_for(&self, end: u64) -> Result<bool, StorageError> {
        let before = self.disk_bytes();
        if end + PREALLOCATE_BYTES / 2 > before {
            let length = before.max(end) + PREALLOCATE_BYTES;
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
            // Simulates the partial write of a full disk.
            Err(full) => self.file.write_all_at(&frame[..frame.len() / 2], offset).and(Err(full)),
        };
        written.map_err(self.address.failed("write the log"))
    }

    fn finish(&self, frame: &[u8], offset: u64) -> Result<(), StorageError> {
        self.write(frame, offset)
    }

    fn mark_durable(&self, frame: &[u8], offset: u64) -> Result<(), StorageError> {
        if self.has_room_for(offset + frame.len() as u64) { self.write(frame, offset) } else { Ok(()) }
    }

    fn sync(&self, _: u64) -> Result<(), StorageError> {
        self.sync_by(&self.file)
    }

    fn sync_concurrently(&self, _: u64) -> Result<(), StorageError> {
        self.sync_by(&self.second_handle)
    }

    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, StorageError> {
        let mut bytes = vec![0; length];
        again(|| self.file.read_exact_at(&mut bytes, offset)).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                StorageError::corrupt(&self.address.data_dir, "its log is truncated")
            }
            _ => self.address.read_failed()(error),
        })?;
        Ok(bytes)
    }

    fn is_full(&self, end: u64) -> bool {
        end >= SEGMENT_BYTES
    }

    fn disk_bytes(&self) -> u64 {
        self.length.load(Ordering::Acquire)
    }

    fn remove(&self) -> Result<(), StorageError> {
        self.address.remove()?;
        // It must not shrink before the unlink is durable, since a crash could bring it back.
        if let Ok(file) = self.file.try_clone() {
            self.removed.get_or_init(|| LargeFile(file));
        }
        Ok(())
    }
}
