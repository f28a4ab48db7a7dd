//! What has changed since the base of a generation was written, and the position that it leads to: a sled database.
//!
//! Changes that were made together are a batch, and batches are only ever appended: however many records there are, to write one
//! costs the same. What a record has become is found out when all are read, which happens at a start and for a compaction.
//!
//! sled passes over what it can't read of its file. So batches are cut into numbered pieces, each with a checksum of all pieces up
//! to it. What may be missing then is the end, as after a crash. A large batch is one piece, which says where it lies (`bulk`).

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::block::Block;
use super::bulk::Bulk;
use super::newest::newest;
use super::record;
use crate::database::{Database, PIECE_BYTES, STATE};
use crate::error::StorageError;
use crate::sync_window::Write;

/// Of the tree with the pieces, by their numbers.
const TREE: &str = "batches";
/// A record by which a database that is complete is told from one that is new or has lost its content. Its value is the number of
/// pieces that there were then.
const MARKER: &[u8] = b"\0complete";

/// What a piece has besides its records is hardly ever more.
const PIECE_HEADER_BYTES: usize = 512;
/// A batch of so many bytes lies beside sled. In there, too, it could not be written without a sync.
pub(super) const BULK_BYTES: usize = 160 << 10;
/// What a piece says of itself.
const HAS_POSITION: u8 = 1;
const IS_EXTENT: u8 = 2;

/// The database. All clones are the same.
#[derive(Clone, Debug)]
pub(super) struct Recent {
    tree: sled::Tree,
    database: Arc<Database>,
    end: Arc<Mutex<End>>,
    bulk: Arc<Bulk>,
    /// The data directory, for errors.
    directory: Arc<Path>,
}

/// Changes that are made together.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// One after the other; of those with the same key the last one counts. An empty value is a removal.
    records: Vec<u8>,
    removals: u64,
    position: Option<Vec<u8>>,
}

impl Changes {
    /// Writes a record, or without a value removes it.
    pub(super) fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        debug_assert!(value.is_none_or(|value| !value.is_empty()), "an empty value stands for a removal");
        record::put(key, value.unwrap_or_default(), &mut self.records);
        self.removals += u64::from(value.is_none());
    }

    /// Moves the position.
    pub(super) fn set_position(&mut self, position: &[u8]) {
        self.position = Some(position.to_vec());
    }

    /// Whether they are to lie beside sled.
    fn is_bulky(&self) -> bool {
        self.bytes() >= BULK_BYTES
    }

    /// How large they are.
    pub(super) fn bytes(&self) -> usize {
        self.records.len()
    }
}

/// Where the last piece ends.
#[derive(Clone, Debug, Default)]
struct End {
    pieces: u64,
    /// Of all pieces, one after the other.
    checksum: u32,
    position: Option<Vec<u8>>,
    /// See [`Recent::removals`].
    removals: u64,
    /// A batch could not be appended. Some of it may lie behind the end, so nothing else is written there.
    failed: bool,
}

/// A part of a batch.
struct Piece<'a> {
    /// Of all pieces up to this one.
    checksum: u32,
    /// So many more belong to its batch.
    following: u32,
    /// The one that the batch leads to.
    position: Option<&'a [u8]>,
    /// It does not have the records, but where they are.
    is_extent: bool,
    records: &'a [u8],
}

impl<'a> Piece<'a> {
    /// Its bytes behind others with that checksum.
    fn to_bytes(&self, before: u32) -> (Vec<u8>, u32) {
        let mut bytes = Vec::with_capacity(self.records.len() + PIECE_HEADER_BYTES);
        bytes.extend_from_slice(&[0; size_of::<u32>()]);
        bytes.extend_from_slice(&self.following.to_be_bytes());
        bytes.push(u8::from(self.position.is_some()) * HAS_POSITION + u8::from(self.is_extent) * IS_EXTENT);
        record::put_field(self.position.unwrap_or_default(), &mut bytes);
        bytes.extend_from_slice(self.records);
        let checksum = checksum(before, &bytes[size_of::<u32>()..]);
        bytes[..size_of::<u32>()].copy_from_slice(&checksum.to_be_bytes());
        (bytes, checksum)
    }

    fn from_bytes(bytes: &'a [u8]) -> Option<Self> {
        let (checksum, rest) = bytes.split_first_chunk()?;
        let (following, rest) = rest.split_first_chunk()?;
        let (flags, rest) = rest.split_first()?;
        let mut at = 0;
        let position = record::take_field(rest, &mut at)?;
        Some(Piece {
            checksum: u32::from_be_bytes(*checksum),
            following: u32::from_be_bytes(*following),
            position: (flags & HAS_POSITION != 0).then_some(position),
            is_extent: flags & IS_EXTENT != 0,
            records: rest.get(at..)?,
        })
    }
}

fn checksum(before: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    hasher.update(bytes);
    hasher.finalize()
}

impl Recent {
    /// A database without changes, in a directory of its own in this data directory.
    pub(super) fn create(path: &Path, directory: &Path) -> Result<Recent, StorageError> {
        Self::over(Database::create(path, directory, &STATE)?, path, directory)
    }

    /// Marks it as complete: the base beside it is written. If sled later cuts off the end of a damaged file, the mark goes before
    /// anything that belongs to the base.
    pub(super) fn complete(&self) -> Result<(), StorageError> {
        let end = self.end();
        let pieces = end.pieces.to_be_bytes();
        self.write(Write::Insert(pieces.len()), |sled| sled.insert(MARKER, &pieces))
    }

    fn write<T>(
        &self,
        write: Write,
        act: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<(), StorageError> {
        if !self.database.has_room(write) {
            self.database.sync()?;
        }
        self.database.write(write, act).map(drop)
    }

    /// The database that is there.
    pub(super) fn open(path: &Path, directory: &Path) -> Result<Recent, StorageError> {
        let recent = Self::over(Database::open(path, directory, &STATE)?, path, directory)?;
        let lost = || StorageError::damaged(directory, "its state has lost its content");
        let marker = recent.database.with(|sled| sled.get(MARKER))?.ok_or_else(lost)?;
        let complete = u64::from_be_bytes(marker.as_ref().try_into().map_err(|_| lost())?);
        let end = recent.last()?;
        if end.pieces < complete {
            return Err(lost());
        }
        *recent.end() = end;
        Ok(recent)
    }

    fn over(database: Database, path: &Path, directory: &Path) -> Result<Recent, StorageError> {
        let bulk = Arc::new(Bulk::open(path).map_err(StorageError::io(directory, "open the state"))?);
        let tree = database.with(|sled| sled.open_tree(TREE))?;
        Ok(Recent { tree, database: database.into(), end: Arc::default(), bulk, directory: directory.into() })
    }

    /// The end of the last batch that is complete. What there is behind it goes: a crash has cut it off.
    fn last(&self) -> Result<End, StorageError> {
        while let Some((number, piece)) = self.database.with(|_| self.tree.last())? {
            let pieces =
                number.as_ref().try_into().ok().and_then(|number| u64::from_be_bytes(number).checked_add(1));
            match (pieces, Piece::from_bytes(&piece)) {
                (Some(pieces), Some(Piece { checksum, following: 0, position, .. })) => {
                    return Ok(End {
                        pieces,
                        checksum,
                        position: position.map(<[u8]>::to_vec),
                        removals: 1,
                        failed: false,
                    });
                }
                (Some(_), Some(_)) => self.write(Write::Remove, |_| self.tree.remove(&number))?,
                _ => return Err(self.not_as_written()),
            }
        }
        Ok(End::default())
    }

    fn not_as_written(&self) -> StorageError {
        StorageError::damaged(&self.directory, "its state fails its integrity check")
    }

    fn end(&self) -> MutexGuard<'_, End> {
        self.end.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check(&self, end: &End) -> Result<(), StorageError> {
        let failed = || std::io::Error::other("an earlier write to it failed");
        if end.failed { Err(StorageError::io(&self.directory, "write the state")(failed())) } else { Ok(()) }
    }

    /// Makes changes, all or none.
    pub(super) fn apply(&self, changes: &Changes) -> Result<(), StorageError> {
        agora_sabotage::room().map_err(StorageError::io(&self.directory, "write the state"))?;
        let mut end = self.end();
        self.check(&end)?;
        let mut next = end.clone();
        next.position = changes.position.clone().or(next.position);
        next.removals += changes.removals;
        let appended = self.append(changes, &mut next);
        match appended {
            Ok(()) => *end = next,
            Err(_) => end.failed = true,
        }
        appended
    }

    /// Appends a batch behind that end, which moves on.
    fn append(&self, changes: &Changes, end: &mut End) -> Result<(), StorageError> {
        let (records, is_extent) = (&changes.records[..], changes.is_bulky());
        let extent = is_extent.then(|| self.bulk.append(records)).transpose();
        let extent = extent.map_err(StorageError::io(&self.directory, "write the state"))?;
        let mut parts = extent.as_ref().map_or(records, |extent| extent.as_flattened()).chunks(PIECE_BYTES);
        loop {
            // Also without any record there is one, for the position.
            let records = parts.next().unwrap_or_default();
            let following = parts.len() as u32;
            let piece =
                Piece { checksum: 0, following, position: end.position.as_deref(), is_extent, records };
            let (bytes, checksum) = piece.to_bytes(end.checksum);
            // Large batches that sled has not synced would be much for the log to make up for after a crash.
            if is_extent {
                self.database.sync()?;
            }
            self.write(Write::Insert(bytes.len()), |_| self.tree.insert(end.pieces.to_be_bytes(), bytes))?;
            (end.pieces, end.checksum) = (end.pieces + 1, checksum);
            if following == 0 {
                return Ok(());
            }
        }
    }

    /// Makes everything before this call durable. Blocks.
    pub(super) fn sync(&self) -> Result<(), StorageError> {
        self.database.sync()?;
        // The system tells of an error once: a change that synced at the same time may have been the one that was told.
        self.check(&self.end())
    }

    /// The position that was set last.
    pub(super) fn position(&self) -> Option<Vec<u8>> {
        self.end().position.clone()
    }

    /// How many records it has been told to remove. Whatever it had when it was opened counts as one.
    pub(super) fn removals(&self) -> u64 {
        self.end().removals
    }

    /// What has changed until now, in the order of the keys; a record that was removed has an empty value. All of it is read when
    /// the first one is asked for.
    pub(super) fn blocks(&self) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        let (recent, pieces) = (self.clone(), self.end().pieces);
        let read = move || newest(recent.read(pieces)?).ok_or_else(|| recent.not_as_written());
        std::iter::once_with(read).flat_map(|newest| {
            let (blocks, error) = match newest {
                Ok(blocks) => (Some(blocks), None),
                Err(error) => (None, Some(Err(error))),
            };
            blocks.into_iter().flatten().map(Ok).chain(error)
        })
    }

    /// The records of so many pieces.
    fn read(&self, pieces: u64) -> Result<Vec<u8>, StorageError> {
        let failed = StorageError::io(&self.directory, "read the state");
        // Neither of these is less than what there is, if it is not damaged.
        let most =
            pieces.saturating_mul(PIECE_BYTES as u64).saturating_add(self.bulk.bytes().map_err(&failed)?);
        let most = self.bytes().unwrap_or_default().min(most);
        let (mut bytes, mut before) = (Vec::with_capacity(usize::try_from(most).unwrap_or_default()), 0);
        let mut found = self.tree.range(..pieces.to_be_bytes());
        for number in 0..pieces {
            let next = self.database.with(|_| found.next().transpose())?;
            let (key, value) = next.ok_or_else(|| self.not_as_written())?;
            let piece = Piece::from_bytes(&value).ok_or_else(|| self.not_as_written())?;
            before = checksum(before, &value[size_of::<u32>()..]);
            if key != number.to_be_bytes() || piece.checksum != before {
                return Err(self.not_as_written());
            }
            if !piece.is_extent {
                bytes.extend_from_slice(piece.records);
            } else if !self.bulk.read(piece.records, &mut bytes).map_err(&failed)? {
                return Err(self.not_as_written());
            }
        }
        Ok(bytes)
    }

    /// Bytes on disk.
    pub(super) fn bytes(&self) -> Result<u64, StorageError> {
        let bulk = self.bulk.bytes().map_err(StorageError::io(&self.directory, "measure the state"))?;
        Ok(bulk + self.database.with(sled::Db::size_on_disk)?)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;
    use crate::database::DATABASE_FILE;
    use crate::state::bulk::BULK_FILE;
    use crate::state::{KeyValue, block};

    fn records(recent: &Recent) -> Result<Vec<KeyValue>, StorageError> {
        block::records(recent.blocks()).collect()
    }

    /// Four batches of three pieces each.
    fn filled(path: &Path) -> Recent {
        let recent = Recent::create(path, path).unwrap();
        recent.complete().unwrap();
        for round in 0..4_u8 {
            let mut changes = Changes::default();
            changes.put(&[round], Some(&vec![round; 2 * PIECE_BYTES]));
            changes.set_position(&[round]);
            recent.apply(&changes).unwrap();
        }
        assert_eq!(recent.end().pieces, 12);
        recent
    }

    /// What a power failure takes at worst: all that has made the file longer since the last sync, but not what was written in the middle
    /// of it.
    #[test]
    fn a_power_failure_takes_nothing_that_was_synced() {
        let root = tempfile::tempdir().unwrap();
        let (path, left) = (root.path().join("now"), root.path().join("left"));
        std::fs::create_dir(&path).unwrap();
        let recent = Recent::create(&path, &path).unwrap();
        recent.complete().unwrap();
        recent.sync().unwrap();
        let length = || std::fs::metadata(path.join(DATABASE_FILE)).unwrap().len();
        let mut durable = (0, length());
        for round in 0..2000_u32 {
            let mut changes = Changes::default();
            changes.put(&round.to_be_bytes(), Some(&[7; PIECE_BYTES - 100]));
            let syncs_first = !recent.database.has_room(Write::Insert(changes.bytes()));
            recent.apply(&changes).unwrap();
            if syncs_first {
                durable = (u64::from(round), length());
            }
            if round % 100 == 99 {
                std::fs::create_dir(&left).unwrap();
                for file in ["conf", DATABASE_FILE] {
                    std::fs::copy(path.join(file), left.join(file)).unwrap();
                }
                File::options()
                    .write(true)
                    .open(left.join(DATABASE_FILE))
                    .unwrap()
                    .set_len(durable.1)
                    .unwrap();
                assert!(durable.0 + 40 > u64::from(round));
                let found = Recent::open(&left, &left).unwrap();
                let pieces = found.end().pieces;
                let records = records(&found).unwrap().len();
                assert!(pieces >= durable.0, "of {} pieces that were synced {pieces} are left", durable.0);
                assert_eq!(records as u64, pieces);
                drop(found);
                std::fs::remove_dir_all(&left).unwrap();
            }
        }
    }

    fn put_large(recent: &Recent, key: u8) {
        let mut changes = Changes::default();
        changes.put(&[key], Some(&vec![key; BULK_BYTES]));
        changes.set_position(&[key]);
        recent.apply(&changes).unwrap();
        recent.sync().unwrap();
    }

    #[test]
    fn a_large_batch_that_sled_has_not_heard_of_does_not_count() {
        let root = tempfile::tempdir().unwrap();
        let recent = filled(root.path());
        put_large(&recent, 2);
        let mut expected = records(&recent).unwrap();
        assert!(expected[2] == (vec![2], vec![2; BULK_BYTES]));
        recent.bulk.append(b"what a crash has cut off").unwrap();
        drop(recent);
        let recent = Recent::open(root.path(), root.path()).unwrap();
        assert!(records(&recent).unwrap() == expected && recent.position() == Some(vec![2]));
        put_large(&recent, 9);
        expected.push((vec![9], vec![9; BULK_BYTES]));
        assert!(records(&recent).unwrap() == expected);
    }

    #[test]
    fn damage_to_a_large_batch_is_found() {
        let root = tempfile::tempdir().unwrap();
        put_large(&filled(root.path()), 9);
        let path = root.path().join(BULK_FILE);
        let good = std::fs::read(&path).unwrap();
        let is_found = || {
            let read = records(&Recent::open(root.path(), root.path()).unwrap());
            matches!(read, Err(StorageError::Damaged { .. }))
        };
        assert!(!is_found());
        for at in [0, good.len() / 2, good.len() - 1] {
            let mut bad = good.clone();
            bad[at] ^= 4;
            std::fs::write(&path, bad).unwrap();
            assert!(is_found(), "bit flipped in byte {at}");
            std::fs::write(&path, &good[..at]).unwrap();
            assert!(is_found(), "{at} bytes are left");
        }
        std::fs::remove_file(&path).unwrap();
        assert!(is_found(), "the file is gone");
    }

    #[test]
    fn a_start_that_was_cut_off_hinders_no_later_one() {
        let root = tempfile::tempdir().unwrap();
        drop(filled(root.path()));
        for unfinished in [&b""[..], b"some of it, but not all"] {
            std::fs::write(root.path().join("snap.7FFFFFFFFFFFFFFF.generating"), unfinished).unwrap();
            let recent = Recent::open(root.path(), root.path()).unwrap();
            assert_eq!(records(&recent).unwrap().len(), 4);
        }
    }

    #[test]
    fn damage_that_sled_passes_over_is_found() {
        let root = tempfile::tempdir().unwrap();
        let recent = filled(root.path());
        assert_eq!(records(&recent).unwrap().len(), 4);
        for number in 0..12_u64 {
            let piece = recent.tree.remove(number.to_be_bytes()).unwrap().unwrap();
            assert!(records(&recent).is_err(), "piece {number} is missing");
            let another = recent.tree.get(((number + 1) % 12).to_be_bytes()).unwrap().unwrap();
            recent.tree.insert(number.to_be_bytes(), another).unwrap();
            assert!(records(&recent).is_err(), "piece {number} is another one");
            recent.tree.insert(number.to_be_bytes(), piece).unwrap();
        }
        assert_eq!(records(&recent).unwrap().len(), 4);
    }

    #[test]
    fn of_a_batch_whose_end_is_missing_nothing_is_there() {
        let root = tempfile::tempdir().unwrap();
        let recent = filled(root.path());
        recent.tree.remove(11_u64.to_be_bytes()).unwrap();
        recent.sync().unwrap();
        drop(recent);
        let recent = Recent::open(root.path(), root.path()).unwrap();
        assert_eq!((records(&recent).unwrap().len(), recent.position()), (3, Some(vec![2])));
        let mut changes = Changes::default();
        changes.put(b"k", Some(b"v"));
        recent.apply(&changes).unwrap();
        assert_eq!((records(&recent).unwrap().len(), recent.position()), (4, Some(vec![2])));
    }
}
