//! A segment in a sled database: the pieces of its frames, by their offsets. Each segment has a database of its own, since sled gives
//! little back of what is removed from one.
//!
//! Where its file is damaged sled goes back to what it was before that place, without a word. So a small file beside it says how much
//! has been durable. That file comes last and goes first: a directory without it is no segment.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::segment::{Address, Contents, Medium, SEGMENT_BYTES, Segment, unless_gone};
use crate::database::{Database, LOG, PIECE_BYTES};
use crate::error::StorageError;
use crate::identity::sync_directory;
use crate::sync::{sync_all, sync_data};
use crate::sync_window::Write;

const WITNESS: &str = "durable";
const NEW_WITNESS: &str = "durable.new";
/// The witness itself is made durable with one in so many syncs, and when the log rests.
const SYNCS_PER_WITNESS: u32 = 64;

#[derive(Debug)]
pub(super) struct SledSegment {
    address: Address,
    database: Database,
    /// Held by who syncs.
    witness: Mutex<Witness>,
    /// A write or a sync has failed: nobody knows what is in the database.
    failed: AtomicBool,
}

/// The file that says up to which offset a segment has been durable. After a power failure it may say a little less, and damage
/// to that little is taken for a write that was torn.
#[derive(Debug)]
struct Witness {
    file: File,
    durable: u64,
    /// How often it was written since it was synced.
    unsynced: u32,
}

impl Witness {
    /// Far less than a disk writes at once, so never torn.
    fn bytes(durable: u64) -> Vec<u8> {
        let offset = durable.to_be_bytes();
        [&offset[..], &crc32fast::hash(&offset).to_be_bytes()].concat()
    }

    fn create(address: &Address) -> io::Result<Witness> {
        let path = address.path();
        let file = File::create(path.join(NEW_WITNESS))?;
        file.write_all_at(&Self::bytes(0), 0)?;
        sync_all(&file)?;
        // Whatever it witnesses is there before it.
        sync_all(&File::open(&path)?)?;
        fs::rename(path.join(NEW_WITNESS), path.join(WITNESS))?;
        sync_all(&File::open(&path)?)?;
        Ok(Witness { file, durable: 0, unsynced: 0 })
    }

    fn open(address: &Address) -> Result<Option<Witness>, StorageError> {
        let failed = address.failed("read the log");
        let file = match File::options().read(true).write(true).open(address.path().join(WITNESS)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(&failed)?,
        };
        let mut bytes = Vec::new();
        (&file).take(64).read_to_end(&mut bytes).map_err(&failed)?;
        let durable = bytes.first_chunk().map(|offset| u64::from_be_bytes(*offset));
        let durable = durable.filter(|durable| bytes == Self::bytes(*durable));
        Ok(Some(Witness { file, durable: durable.ok_or_else(|| not_as_written(address))?, unsynced: 0 }))
    }

    fn note(&mut self, durable: u64) -> io::Result<()> {
        self.durable = self.durable.max(durable);
        self.file.write_all_at(&Self::bytes(self.durable), 0)?;
        self.unsynced += 1;
        if self.unsynced < SYNCS_PER_WITNESS { Ok(()) } else { self.sync() }
    }

    fn sync(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.unsynced) == 0 { Ok(()) } else { sync_data(&self.file) }
    }
}

fn not_as_written(address: &Address) -> StorageError {
    let what = format!("segment {:016x} of its log fails its integrity check", address.number);
    StorageError::damaged(&address.home, what)
}

/// Removes what there is of a segment without its witness.
pub(super) fn remove_remains(address: &Address) -> Result<(), StorageError> {
    unless_gone(fs::remove_dir_all(address.path())).map_err(address.failed("remove a segment of the log"))?;
    sync_directory(&address.directory)
}

impl SledSegment {
    /// An empty one.
    pub(super) fn create(address: Address) -> Result<SledSegment, StorageError> {
        fs::create_dir(address.path()).map_err(address.failed("create a log segment"))?;
        let database = Database::create(&address.path(), &address.home, &LOG)?;
        database.sync()?;
        let witness = Witness::create(&address).map_err(address.failed("create a log segment"))?;
        Ok(Self::over(address, database, witness))
    }

    /// The one that is there, if there are more than remains of one.
    pub(super) fn open(address: Address) -> Result<Option<SledSegment>, StorageError> {
        let Some(witness) = Witness::open(&address)? else { return Ok(None) };
        let database = Database::open(&address.path(), &address.home, &LOG)?;
        Ok(Some(Self::over(address, database, witness)))
    }

    fn over(address: Address, database: Database, witness: Witness) -> SledSegment {
        SledSegment { address, database, witness: witness.into(), failed: false.into() }
    }

    fn witness(&self) -> MutexGuard<'_, Witness> {
        self.witness.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes or removes one piece.
    fn change<T>(
        &self,
        write: Write,
        change: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, StorageError> {
        if !self.database.has_room(write) {
            // In the middle of a frame, so there is nothing new to witness.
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

    /// What lies from the piece with this key on without a gap, until that reaches an offset.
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
    fn number(&self) -> u64 {
        self.address.number
    }

    fn medium(&self) -> Medium {
        Medium::Sled
    }

    fn contents(&self) -> Result<Contents, StorageError> {
        let durable = self.witness().durable;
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

    fn vouch(&self, _: &[u8], _: u64) -> Result<(), StorageError> {
        self.witness().sync().map_err(self.address.failed("sync the log"))
    }

    fn sync(&self, upto: u64) -> Result<(), StorageError> {
        let mut witness = self.witness();
        self.unless_failed(|| {
            self.database.sync()?;
            witness.note(upto).map_err(self.address.failed("sync the log"))
        })
    }

    fn sync_apart(&self, upto: u64) -> Result<(), StorageError> {
        self.sync(upto)
    }

    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, StorageError> {
        let first = self.database.with(|sled| sled.range(..=offset.to_be_bytes()).next_back().transpose())?;
        let start = first.and_then(|(key, _)| key.as_ref().try_into().ok()).map(u64::from_be_bytes);
        let start = start.filter(|start| *start <= offset).ok_or_else(|| not_as_written(&self.address))?;
        let bytes = self.pieces(start, offset + length as u64)?;
        let wanted = bytes.get((offset - start) as usize..).and_then(|rest| rest.get(..length));
        wanted.map(<[u8]>::to_vec).ok_or_else(|| not_as_written(&self.address))
    }

    fn is_full(&self, end: u64) -> bool {
        self.disk_bytes().max(end) >= SEGMENT_BYTES
    }

    fn disk_bytes(&self) -> u64 {
        self.database.file_bytes().unwrap_or_default()
    }

    fn remove(&self) -> Result<(), StorageError> {
        let path = self.address.path();
        let removed = unless_gone(fs::remove_file(path.join(WITNESS)));
        let durable = removed.and_then(|()| unless_gone(File::open(&path).and_then(|it| sync_all(&it))));
        durable.map_err(self.address.failed("remove a segment of the log"))?;
        remove_remains(&self.address)
    }
}
