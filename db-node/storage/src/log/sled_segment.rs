//! A segment in sled: pieces of frames, keyed by offset. Each segment has its own database, since sled
//! reclaims little space from removals.
//!
//! sled silently rolls a corrupt file back to an earlier state. So a separate *watermark* file records the
//! durable offset. It is created last and deleted first: a directory without it is not a segment.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::segment::{Address, Contents, SEGMENT_BYTES, Segment, ignore_not_found};
use crate::database::{Database, LOG, PIECE_BYTES};
use crate::error::StorageError;
use crate::sync::{sync_all, sync_data};
use crate::sync_window::Write;
use crate::uncached::{self, Pace};

const WATERMARK: &str = "durable";
const NEW_WATERMARK: &str = "durable.new";
/// The watermark itself is synced once in this many syncs, and when the log is idle.
const SYNCS_PER_WATERMARK: u32 = 64;

#[derive(Debug)]
pub(super) struct SledSegment {
    address: Address,
    database: Database,
    /// Locked during a sync.
    watermark: Mutex<Watermark>,
    /// A write or sync failed, so the database's contents are unknown.
    failed: AtomicBool,
}

/// The file with the segment's durable offset. It may lag after a power loss, and corruption beyond it then
/// looks like a torn write.
#[derive(Debug)]
struct Watermark {
    file: File,
    durable: u64,
    /// Updates since its last sync.
    unsynced: u32,
}

impl Watermark {
    /// Much smaller than a sector, so never torn.
    fn bytes(durable: u64) -> Vec<u8> {
        let offset = durable.to_be_bytes();
        [&offset[..], &crc32fast::hash(&offset).to_be_bytes()].concat()
    }

    fn create(address: &Address) -> io::Result<Watermark> {
        let path = address.path();
        let file = File::create(path.join(NEW_WATERMARK))?;
        file.write_all_at(&Self::bytes(0), 0)?;
        sync_all(&file)?;
        // sled's files must be durable before the watermark appears.
        sync_all(&File::open(&path)?)?;
        fs::rename(path.join(NEW_WATERMARK), path.join(WATERMARK))?;
        sync_all(&File::open(&path)?)?;
        Ok(Watermark { file, durable: 0, unsynced: 0 })
    }

    fn open(address: &Address) -> Result<Option<Watermark>, StorageError> {
        let failed = address.read_failed();
        let file = match File::options().read(true).write(true).open(address.path().join(WATERMARK)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(&failed)?,
        };
        let mut bytes = Vec::new();
        uncached::Insistent(&file).take(64).read_to_end(&mut bytes).map_err(&failed)?;
        let durable = bytes.first_chunk().map(|offset| u64::from_be_bytes(*offset));
        let durable = durable.filter(|durable| bytes == Self::bytes(*durable));
        Ok(Some(Watermark { file, durable: durable.ok_or_else(|| integrity_error(address))?, unsynced: 0 }))
    }

    fn advance(&mut self, durable: u64) -> io::Result<()> {
        self.durable = self.durable.max(durable);
        self.file.write_all_at(&Self::bytes(self.durable), 0)?;
        self.unsynced += 1;
        if self.unsynced < SYNCS_PER_WATERMARK { Ok(()) } else { self.sync() }
    }

    fn sync(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.unsynced) == 0 { Ok(()) } else { sync_data(&self.file) }
    }
}

fn integrity_error(address: &Address) -> StorageError {
    let what = format!("segment {:016x} of its log fails its integrity check", address.number);
    StorageError::corrupt(&address.data_dir, what)
}

impl SledSegment {
    pub(super) fn create(address: Address) -> Result<SledSegment, StorageError> {
        fs::create_dir(address.path()).map_err(address.failed("create a log segment"))?;
        let database = Database::create(&address.path(), &address.data_dir, &LOG)?;
        database.sync()?;
        let watermark = Watermark::create(&address).map_err(address.failed("create a log segment"))?;
        Ok(Self::new(address, database, watermark))
    }

    /// `None` if only the leftovers of an interrupted creation or deletion exist.
    pub(super) fn open(address: Address) -> Result<Option<SledSegment>, StorageError> {
        let Some(watermark) = Watermark::open(&address)? else { return Ok(None) };
        let database = Database::open(&address.path(), &address.data_dir, &LOG)?;
        Ok(Some(Self::new(address, database, watermark)))
    }

    fn new(address: Address, database: Database, watermark: Watermark) -> SledSegment {
        SledSegment { address, database, watermark: watermark.into(), failed: false.into() }
    }

    fn watermark(&self) -> MutexGuard<'_, Watermark> {
        self.watermark.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes or removes one piece.
    fn change<T>(
        &self,
        write: Write,
        change: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, StorageError> {
        if !self.database.has_room(write) {
            // This is mid-frame, so the watermark does not advance.
            self.sync(0)?;
        }
        self.unless_failed(|| self.database.write(write, change))
    }

    fn unless_failed<T>(&self, act: impl FnOnce() -> Result<T, StorageError>) -> Result<T, StorageError> {
        if self.failed.load(Ordering::Acquire) {
            return Err(self.address.failed("write the log")(io::Error::other("its disk has failed before")));
        }
        act().inspect_err(|_| self.failed.store(true, Ordering::Release))
    }

    /// Concatenates the pieces from key `start` up to offset `until` or the first gap.
    fn pieces(&self, start: u64, until: u64) -> Result<Vec<u8>, StorageError> {
        self.database.with(|sled| {
            let (mut bytes, mut pieces) = (Vec::new(), sled.range(start.to_be_bytes()..));
            loop {
                let next = start + bytes.len() as u64;
                match if next < until { pieces.next().transpose()? } else { None } {
                    Some((key, piece)) if key == next.to_be_bytes() => bytes.extend_from_slice(&piece),
                    _ => return Ok(bytes),
                }
            }
        })
    }
}

impl Segment for SledSegment {
    fn address(&self) -> &Address {
        &self.address
    }

    fn reread(&self, pace: Pace<'_>) -> Result<Vec<u8>, StorageError> {
        // A sync that began before the segment was complete may still be writing the watermark.
        let watermark = self.watermark();
        uncached::evict(&watermark.file);
        Watermark::open(&self.address)?;
        drop(watermark);
        self.database.verify(&self.address.path(), pace)?;
        self.pieces(0, u64::MAX)
    }

    fn contents(&self) -> Result<Contents, StorageError> {
        let durable = self.watermark().durable;
        Ok(Contents {
            bytes: self.pieces(0, u64::MAX)?,
            durable: usize::try_from(durable).unwrap_or(usize::MAX),
        })
    }

    fn resume(&self, _: u64, end: u64) -> Result<(), StorageError> {
        while let Some((torn, _)) =
            self.database.with(|sled| sled.range(end.to_be_bytes()..).next_back().transpose())?
        {
            self.change(Write::Remove, |sled| sled.remove(torn))?;
        }
        self.sync(end)
    }

    fn grow_for(&self, _: u64) -> Result<bool, StorageError> {
        Ok(true)
    }

    fn write(&self, frame: &[u8], offset: u64) -> Result<(), StorageError> {
        agora_sabotage::room().map_err(self.address.failed("write the log"))?;
        let mut pieces = (offset..).step_by(PIECE_BYTES).zip(frame.chunks(PIECE_BYTES));
        pieces.try_for_each(|(at, piece)| {
            self.change(Write::Insert(piece.len()), |sled| sled.insert(at.to_be_bytes(), piece)).map(drop)
        })
    }

    fn finish(&self, frame: &[u8], offset: u64) -> Result<(), StorageError> {
        self.write(frame, offset)?;
        self.sync(offset + frame.len() as u64)
    }

    fn mark_durable(&self, _: &[u8], _: u64) -> Result<(), StorageError> {
        self.watermark().sync().map_err(self.address.failed("sync the log"))
    }

    fn sync(&self, upto: u64) -> Result<(), StorageError> {
        let mut watermark = self.watermark();
        self.unless_failed(|| {
            self.database.sync()?;
            watermark.advance(upto).map_err(self.address.failed("sync the log"))
        })
    }

    fn sync_concurrently(&self, upto: u64) -> Result<(), StorageError> {
        self.sync(upto)
    }

    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, StorageError> {
        let first = self.database.with(|sled| sled.range(..=offset.to_be_bytes()).next_back().transpose())?;
        let start = first.and_then(|(key, _)| key.as_ref().try_into().ok()).map(u64::from_be_bytes);
        let start = start.filter(|start| *start <= offset).ok_or_else(|| integrity_error(&self.address))?;
        let bytes = self.pieces(start, offset + length as u64)?;
        let wanted = bytes.get((offset - start) as usize..).and_then(|rest| rest.get(..length));
        wanted.map(<[u8]>::to_vec).ok_or_else(|| integrity_error(&self.address))
    }

    fn is_full(&self, end: u64) -> bool {
        self.disk_bytes().max(end) >= SEGMENT_BYTES
    }

    fn disk_bytes(&self) -> u64 {
        self.database.file_bytes().unwrap_or_default()
    }

    fn remove(&self) -> Result<(), StorageError> {
        let path = self.address.path();
        let removed = ignore_not_found(fs::remove_file(path.join(WATERMARK)));
        let durable = removed.and_then(|()| ignore_not_found(File::open(&path).and_then(|it| sync_all(&it))));
        durable.map_err(self.address.failed("remove a segment of the log"))?;
        self.address.remove()
    }
}
