//! A segment: an append-only sequence of frames, deleted as a unit. One log may mix file and sled segments.

use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};

use crate::error::{StorageError, again};
use crate::sync::sync_directory;
use crate::uncached::Pace;

/// A segment takes no more frames once it has this many bytes.
pub(super) const SEGMENT_BYTES: u64 = 8 << 20;

/// The storage backend of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Medium {
    /// Plain files. A sync is one write and one fdatasync.
    #[default]
    Files,
    /// sled databases. A sync wakes sled's threads and waits for the disk twice, and entries take three times their size.
    Sled,
}

/// Frames addressed by offset. Only syncs and reads may run concurrently with other calls.
pub(super) trait Segment: Debug + Send + Sync {
    fn address(&self) -> &Address;
    /// The segment's sequence number, starting at 1.
    fn number(&self) -> u64 {
        self.address().number
    }
    fn medium(&self) -> Medium {
        self.address().medium
    }
    /// Reads the whole segment, for recovery.
    fn contents(&self) -> Result<Contents, StorageError>;
    /// The frames of a complete segment, as the disk holds them.
    fn reread(&self, pace: Pace<'_>) -> Result<Vec<u8>, StorageError>;
    /// Erases everything after `end` and makes the rest durable. Bytes before `durable` already are.
    fn resume(&self, durable: u64, end: u64) -> Result<(), StorageError>;

    /// Preallocates space up to `end`. Returns false if a sync is needed before writing there.
    fn grow_for(&self, end: u64) -> Result<bool, StorageError>;
    /// Writes a frame into preallocated space.
    fn write(&self, frame: &[u8], offset: u64) -> Result<(), StorageError>;
    /// Writes the last frame. It survives kill -9, but not necessarily power loss.
    fn finish(&self, frame: &[u8], offset: u64) -> Result<(), StorageError>;
    /// Records the durable offset that this empty frame carries. The next frame may overwrite it.
    fn mark_durable(&self, frame: &[u8], offset: u64) -> Result<(), StorageError>;
    /// Makes all writes durable. They form whole frames at least up to `upto`.
    fn sync(&self, upto: u64) -> Result<(), StorageError>;
    /// A sync that may overlap [`Segment::sync`]. Both calls see an error.
    fn sync_concurrently(&self, upto: u64) -> Result<(), StorageError>;
    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, StorageError>;

    /// Whether a frame at `end` belongs in the next segment.
    fn is_full(&self, end: u64) -> bool;
    fn disk_bytes(&self) -> u64;
    /// Deletes the segment durably. Can be retried, and open handles stay readable.
    fn remove(&self) -> Result<(), StorageError>;
}

pub(super) struct Contents {
    /// The frames, possibly followed by a torn one and zeros.
    pub(super) bytes: Vec<u8>,
    /// The durable offset recorded outside the frames, or 0.
    pub(super) durable: usize,
}

/// A segment's location.
#[derive(Clone, Debug)]
pub(super) struct Address {
    /// The data directory, for errors.
    pub(super) data_dir: PathBuf,
    /// The log's directory.
    pub(super) directory: PathBuf,
    pub(super) number: u64,
    pub(super) medium: Medium,
}

impl Medium {
    fn extension(self) -> &'static str {
        match self {
            Medium::Files => "log",
            Medium::Sled => "sled",
        }
    }
}

impl Address {
    /// Lists a log's segments in order.
    pub(super) fn list(directory: &Path, data_dir: &Path) -> Result<Vec<Address>, StorageError> {
        let failed = StorageError::reading(data_dir, "read the log's directory");
        let mut all = Vec::new();
        for path in again(|| crate::repairs::entries(directory)).map_err(failed)? {
            if path.ends_with(crate::names::HIGH_WATER) {
                continue;
            }
            let unknown =
                || StorageError::corrupt(data_dir, format!("{} is not a log segment", path.display()));
            let (number, medium) = Self::parse(&path).ok_or_else(unknown)?;
            all.push(Address {
                data_dir: data_dir.to_owned(),
                directory: directory.to_owned(),
                number,
                medium,
            });
        }
        all.sort_unstable_by_key(|address| address.number);
        Ok(all)
    }

    fn parse(path: &Path) -> Option<(u64, Medium)> {
        let name = path.file_stem()?.to_str().filter(|name| name.len() == 16)?;
        let number = u64::from_str_radix(name, 16).ok().filter(|number| *number > 0)?;
        let extension = path.extension()?;
        let medium = [Medium::Files, Medium::Sled].into_iter().find(|it| it.extension() == extension)?;
        Some((number, medium))
    }

    pub(super) fn path(&self) -> PathBuf {
        self.directory.join(format!("{:016x}.{}", self.number, self.medium.extension()))
    }

    pub(super) fn failed(&self, action: &'static str) -> impl Fn(std::io::Error) -> StorageError {
        move |source| StorageError::io(&self.data_dir, action)(source)
    }

    pub(super) fn read_failed(&self) -> impl Fn(std::io::Error) -> StorageError {
        move |source| StorageError::reading(&self.data_dir, "read the log")(source)
    }

    /// Deletes the segment's files durably.
    pub(super) fn remove(&self) -> Result<(), StorageError> {
        let removed = match self.medium {
            Medium::Files => fs::remove_file(self.path()),
            Medium::Sled => fs::remove_dir_all(self.path()),
        };
        ignore_not_found(removed).map_err(self.failed("remove a segment of the log"))?;
        sync_directory(&self.directory)
    }
}

pub(super) fn ignore_not_found(removed: std::io::Result<()>) -> std::io::Result<()> {
    removed.or_else(|error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
