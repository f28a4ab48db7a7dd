//! A segment: a run of frames that is only ever written at its end, and goes as a whole. It lies in a file or in sled, and one log
//! may have some of each.

use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::file_segment::FileSegment;
use super::sled_segment::SledSegment;
use crate::error::StorageError;

/// A segment takes no more frames once it has this many bytes.
pub(super) const SEGMENT_BYTES: u64 = 8 << 20;

/// What a log keeps its entries and named values in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Medium {
    /// Plain files. A sync is one write and one fdatasync.
    #[default]
    Files,
    /// sled databases. A sync wakes sled's threads and waits for the disk twice, and entries take three times their size.
    Sled,
}

/// Frames by their offsets. Only syncs and reads may happen beside anything else.
pub(super) trait Segment: Debug + Send + Sync {
    /// Its place among the others, from 1 on.
    fn number(&self) -> u64;
    /// What it lies in.
    fn medium(&self) -> Medium;
    /// All that there is of it, for a start.
    fn contents(&self) -> Result<Contents, StorageError>;
    /// Makes it go on behind `end`, and durable up to there, as it was up to `durable` for certain.
    fn resume(&self, durable: u64, end: u64) -> Result<(), StorageError>;

    /// Has it grow so that it is ahead of what is to end there. Tells whether that may be written at once, and not only after a sync.
    fn grow_for(&self, end: u64) -> Result<bool, StorageError>;
    /// Writes a frame there, where it has grown for one.
    fn write(&self, frame: &[u8], offset: u64) -> Result<(), StorageError>;
    /// Writes its last frame so that kill -9 does not take it, though a power failure may.
    fn finish(&self, frame: &[u8], offset: u64) -> Result<(), StorageError>;
    /// Leaves proof that it is durable as far as this empty frame says, which the next frame may take the place of.
    fn vouch(&self, frame: &[u8], offset: u64) -> Result<(), StorageError>;
    /// Makes durable what was written, which are whole frames up to this offset at least.
    fn sync(&self, upto: u64) -> Result<(), StorageError>;
    /// The same for somebody else at the same time. Both hear of an error.
    fn sync_apart(&self, upto: u64) -> Result<(), StorageError>;
    /// Bytes that were written.
    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, StorageError>;

    /// Whether the frame behind this offset is for the next segment.
    fn is_full(&self, end: u64) -> bool;
    /// Bytes on disk.
    fn disk_bytes(&self) -> u64;
    /// Removes it for good, or what an earlier attempt has left of it. Who holds it may go on reading.
    fn remove(&self) -> Result<(), StorageError>;
}

/// What is found of a segment.
pub(super) struct Contents {
    /// Its frames, the last of which may not be whole, and perhaps zeros.
    pub(super) bytes: Vec<u8>,
    /// Up to where it was durable, as far as anything but its frames tells.
    pub(super) durable: usize,
}

/// Where a segment is.
#[derive(Clone, Debug)]
pub(super) struct Address {
    /// The data directory, for errors.
    pub(super) home: PathBuf,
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
    /// Of all that lies in a log's directory, by number.
    pub(super) fn list(directory: &Path, home: &Path) -> Result<Vec<Address>, StorageError> {
        let failed = StorageError::io(home, "read the log's directory");
        let mut all = Vec::new();
        for entry in fs::read_dir(directory).map_err(&failed)? {
            let path = entry.map_err(&failed)?.path();
            let unknown = || StorageError::damaged(home, format!("{} is not a log segment", path.display()));
            let (number, medium) = Self::parse(&path).ok_or_else(unknown)?;
            all.push(Address { home: home.to_owned(), directory: directory.to_owned(), number, medium });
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

    /// An empty segment there.
    pub(super) fn create(self) -> Result<Arc<dyn Segment>, StorageError> {
        agora_sabotage::room().map_err(self.failed("create a log segment"))?;
        Ok(match self.medium {
            Medium::Files => Arc::new(FileSegment::create(self)?),
            Medium::Sled => Arc::new(SledSegment::create(self)?),
        })
    }

    /// The segment that is there; none if there is only what a crash has left of its creation or removal.
    pub(super) fn open(self) -> Result<Option<Arc<dyn Segment>>, StorageError> {
        Ok(match self.medium {
            Medium::Files => Some(Arc::new(FileSegment::open(self)?)),
            Medium::Sled => SledSegment::open(self)?.map(|segment| Arc::new(segment) as _),
        })
    }

    pub(super) fn failed(&self, action: &'static str) -> impl Fn(std::io::Error) -> StorageError {
        move |source| StorageError::io(&self.home, action)(source)
    }
}

/// Of a removal: what is gone already needs none.
pub(super) fn unless_gone(removed: std::io::Result<()>) -> std::io::Result<()> {
    removed.or_else(|error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
