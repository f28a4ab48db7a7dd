//! The journal: the changes since a generation's checkpoint and the applied position, in sled.
//!
//! Batches are only appended, so the cost of a write does not depend on the state's size. A record's latest
//! value is resolved when the whole journal is read, at startup and for compaction.
//!
//! sled silently skips what it cannot read. So batches are split into numbered pieces with a running
//! checksum, and only the tail can go missing undetected, as after a crash. A large batch is stored in
//! `bulk`, and has one piece with its extent.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::block::Block;
use super::bulk::Bulk;
use super::record;
use super::sort::latest_by_key;
use crate::database::{Database, PIECE_BYTES, STATE};
use crate::error::StorageError;
use crate::sync_window::Write;
use crate::uncached::Pace;

/// The sled tree that holds the pieces by number.
const TREE: &str = "batches";
/// Distinguishes a completed journal from one that is new or has lost its content. The value is the piece
/// count at completion.
const MARKER: &[u8] = b"\0complete";

/// Buffer capacity for a piece's header, which is rarely larger.
const PIECE_HEADER_BYTES: usize = 512;
/// Batches of at least this size go to the bulk file. They would need a sync in sled too.
pub(super) const BULK_BYTES: usize = 160 << 10;
/// Flags of a piece.
const HAS_POSITION: u8 = 1;
const IS_EXTENT: u8 = 2;

/// A shared handle to a journal.
#[derive(Clone, Debug)]
pub(super) struct Journal {
    tree: sled::Tree,
    database: Arc<Database>,
    end: Arc<Mutex<End>>,
    bulk: Arc<Bulk>,
    /// The data directory, for errors.
    directory: Arc<Path>,
}

/// An atomic batch of changes.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// In write order; the last change of a key wins. An empty value is a tombstone.
    records: Vec<u8>,
    removals: u64,
    position: Option<Vec<u8>>,
}

impl Changes {
    /// Writes a record, or removes it if `value` is `None`.
    pub(super) fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        debug_assert!(value.is_none_or(|value| !value.is_empty()), "an empty value stands for a removal");
        record::put(key, value.unwrap_or_default(), &mut self.records);
        self.removals += u64::from(value.is_none());
    }

    pub(super) fn set_position(&mut self, position: &[u8]) {
        self.position = Some(position.to_vec());
    }

    fn is_bulky(&self) -> bool {
        self.bytes() >= BULK_BYTES
    }

    pub(super) fn bytes(&self) -> usize {
        self.records.len()
    }
}

/// The journal's state after its last piece.
#[derive(Clone, Debug, Default)]
struct End {
    pieces: u64,
    /// The running checksum of all pieces.
    checksum: u32,
    position: Option<Vec<u8>>,
    /// See [`Journal::removals`].
    removals: u64,
    /// An append failed and may have left a partial batch, so no more are allowed.
    failed: bool,
}

/// A part of a batch.
struct Piece<'a> {
    /// The running checksum, including this piece.
    checksum: u32,
    /// The number of pieces left in the batch.
    following: u32,
    /// The applied position after the batch.
    position: Option<&'a [u8]>,
    /// Whether `records` holds an extent of the bulk file instead.
    is_extent: bool,
    records: &'a [u8],
}

impl<'a> Piece<'a> {
    /// Encodes the piece, continuing the running checksum `before`. Returns the bytes and the new checksum.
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

impl Journal {
    /// Creates an empty journal at `path`.
    pub(super) fn create(path: &Path, directory: &Path) -> Result<Journal, StorageError> {
        Self::new(Database::create(path, directory, &STATE)?, path, directory)
    }

    /// Records that the checkpoint is written. If sled later drops the tail of a corrupt file, this marker is
    /// lost before any batch that the checkpoint needs.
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

    pub(super) fn open(path: &Path, directory: &Path) -> Result<Journal, StorageError> {
        let journal = Self::new(Database::open(path, directory, &STATE)?, path, directory)?;
        let lost = || StorageError::corrupt(directory, "its state has lost its content");
        let marker = journal.database.with(|sled| sled.get(MARKER))?.ok_or_else(lost)?;
        let complete = u64::from_be_bytes(marker.as_ref().try_into().map_err(|_| lost())?);
        let end = journal.last()?;
        if end.pieces < complete {
            return Err(lost());
        }
        *journal.end() = end;
        Ok(journal)
    }

    fn new(database: Database, path: &Path, directory: &Path) -> Result<Journal, StorageError> {
        let bulk = Arc::new(Bulk::open(path).map_err(StorageError::io(directory, "open the state"))?);
        let tree = database.with(|sled| sled.open_tree(TREE))?;
        Ok(Journal {
            tree,
            database: database.into(),
            end: Arc::default(),
            bulk,
            directory: directory.into(),
        })
    }

    /// Finds the end of the last complete batch, and removes a torn batch after it.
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
                _ => return Err(self.integrity_error()),
            }
        }
        Ok(End::default())
    }

    fn integrity_error(&self) -> StorageError {
        StorageError::corrupt(&self.directory, "its state fails its integrity check")
    }

    fn end(&self) -> MutexGuard<'_, End> {
        self.end.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check(&self, end: &End) -> Result<(), StorageError> {
        let failed = || std::io::Error::other("an earlier write to it failed");
        if end.failed { Err(StorageError::io(&self.directory, "write the state")(failed())) } else { Ok(()) }
    }

    /// Appends a batch atomically.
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

    /// Writes a batch's pieces and advances `end`.
    fn append(&self, changes: &Changes, end: &mut End) -> Result<(), StorageError> {
        let (records, is_extent) = (&changes.records[..], changes.is_bulky());
        let extent = is_extent.then(|| self.bulk.append(records)).transpose();
        let extent = extent.map_err(StorageError::io(&self.directory, "write the state"))?;
        let mut parts = extent.as_ref().map_or(records, |extent| extent.as_flattened()).chunks(PIECE_BYTES);
        loop {
            // An empty batch still has one piece, for the position.
            let records = parts.next().unwrap_or_default();
            let following = parts.len() as u32;
            let piece =
                Piece { checksum: 0, following, position: end.position.as_deref(), is_extent, records };
            let (bytes, checksum) = piece.to_bytes(end.checksum);
            // Limits the large batches that the log must replay after a crash.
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
        // The kernel reports an error only once, so a concurrent append may have consumed it.
        self.check(&self.end())
    }

    /// The position that was set last.
    pub(super) fn position(&self) -> Option<Vec<u8>> {
        self.end().position.clone()
    }

    /// The number of tombstones written. Any content found on open counts as one.
    pub(super) fn removals(&self) -> u64 {
        self.end().removals
    }

    /// The changes so far in key order, including tombstones. The first `next` reads the whole journal.
    pub(super) fn blocks(&self) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        let (journal, pieces) = (self.clone(), self.end().pieces);
        let read = move || latest_by_key(journal.read(pieces)?).ok_or_else(|| journal.integrity_error());
        std::iter::once_with(read).flat_map(|newest| {
            let (blocks, error) = match newest {
                Ok(blocks) => (Some(blocks), None),
                Err(error) => (None, Some(Err(error))),
            };
            blocks.into_iter().flatten().map(Ok).chain(error)
        })
    }

    /// Reads and verifies the first `pieces` pieces.
    fn read(&self, pieces: u64) -> Result<Vec<u8>, StorageError> {
        let failed = StorageError::reading(&self.directory, "read the state");
        // Both are upper bounds on the size, unless the journal is corrupt.
        let most =
            pieces.saturating_mul(PIECE_BYTES as u64).saturating_add(self.bulk.bytes().map_err(&failed)?);
        let most = self.bytes().unwrap_or_default().min(most);
        let (mut bytes, mut before) = (Vec::with_capacity(usize::try_from(most).unwrap_or_default()), 0);
        let mut found = self.tree.range(..pieces.to_be_bytes());
        for number in 0..pieces {
            let next = self.database.with(|_| found.next().transpose())?;
            let (key, value) = next.ok_or_else(|| self.integrity_error())?;
            let piece = Piece::from_bytes(&value).ok_or_else(|| self.integrity_error())?;
            before = checksum(before, &value[size_of::<u32>()..]);
            if key != number.to_be_bytes() || piece.checksum != before {
                return Err(self.integrity_error());
            }
            if !piece.is_extent {
                bytes.extend_from_slice(piece.records);
            } else if !self.bulk.read(piece.records, &mut bytes).map_err(&failed)? {
                return Err(self.integrity_error());
            }
        }
        Ok(bytes)
    }

    /// Makes the next read of the large batches come from the disk.
    pub(super) fn evict(&self) {
        self.bulk.evict();
    }

    /// See [`Database::verify`].
    pub(super) fn verify(&self, path: &Path, pace: Pace<'_>) -> Result<(), StorageError> {
        self.database.verify(path, pace)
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

    fn records(journal: &Journal) -> Result<Vec<KeyValue>, StorageError> {
        block::records(journal.blocks()).collect()
    }

    /// Four batches of three pieces each.
    fn filled(path: &Path) -> Journal {
        let journal = Journal::create(path, path).unwrap();
        journal.complete().unwrap();
        for round in 0..4_u8 {
            let mut changes = Changes::default();
            changes.put(&[round], Some(&vec![round; 2 * PIECE_BYTES]));
            changes.set_position(&[round]);
            journal.apply(&changes).unwrap();
        }
        assert_eq!(journal.end().pieces, 12);
        journal
    }

    /// Simulates the worst power loss: the file's growth since the last sync is lost, but overwrites within
    /// it persist.
    #[test]
    fn power_loss_keeps_everything_synced() {
        let root = tempfile::tempdir().unwrap();
        let (path, left) = (root.path().join("now"), root.path().join("left"));
        std::fs::create_dir(&path).unwrap();
        let journal = Journal::create(&path, &path).unwrap();
        journal.complete().unwrap();
        journal.sync().unwrap();
        let length = || std::fs::metadata(path.join(DATABASE_FILE)).unwrap().len();
        let mut durable = (0, length());
        for round in 0..2000_u32 {
            let mut changes = Changes::default();
            changes.put(&round.to_be_bytes(), Some(&[7; PIECE_BYTES - 100]));
            let syncs_first = !journal.database.has_room(Write::Insert(changes.bytes()));
            journal.apply(&changes).unwrap();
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
                let found = Journal::open(&left, &left).unwrap();
                let pieces = found.end().pieces;
                let records = records(&found).unwrap().len();
                assert!(pieces >= durable.0, "of {} pieces that were synced {pieces} are left", durable.0);
                assert_eq!(records as u64, pieces);
                drop(found);
                std::fs::remove_dir_all(&left).unwrap();
            }
        }
    }

    fn put_large(journal: &Journal, key: u8) {
        let mut changes = Changes::default();
        changes.put(&[key], Some(&vec![key; BULK_BYTES]));
        changes.set_position(&[key]);
        journal.apply(&changes).unwrap();
        journal.sync().unwrap();
    }

    #[test]
    fn a_bulk_batch_without_its_extent_is_ignored() {
        let root = tempfile::tempdir().unwrap();
        let journal = filled(root.path());
        put_large(&journal, 2);
        let mut expected = records(&journal).unwrap();
        assert!(expected[2] == (vec![2], vec![2; BULK_BYTES]));
        journal.bulk.append(b"what a crash has cut off").unwrap();
        drop(journal);
        let journal = Journal::open(root.path(), root.path()).unwrap();
        assert!(records(&journal).unwrap() == expected && journal.position() == Some(vec![2]));
        put_large(&journal, 9);
        expected.push((vec![9], vec![9; BULK_BYTES]));
        assert!(records(&journal).unwrap() == expected);
    }

    #[test]
    fn a_corrupt_bulk_batch_is_detected() {
        let root = tempfile::tempdir().unwrap();
        put_large(&filled(root.path()), 9);
        let path = root.path().join(BULK_FILE);
        let good = std::fs::read(&path).unwrap();
        let is_detected = || {
            let read = records(&Journal::open(root.path(), root.path()).unwrap());
            matches!(read, Err(StorageError::Damaged { .. }))
        };
        assert!(!is_detected());
        for at in [0, good.len() / 2, good.len() - 1] {
            let mut bad = good.clone();
            bad[at] ^= 4;
            std::fs::write(&path, bad).unwrap();
            assert!(is_detected(), "bit flipped in byte {at}");
            std::fs::write(&path, &good[..at]).unwrap();
            assert!(is_detected(), "{at} bytes are left");
        }
        std::fs::remove_file(&path).unwrap();
        assert!(is_detected(), "the file is gone");
    }

    #[test]
    fn a_partial_sled_snapshot_does_not_prevent_opening() {
        let root = tempfile::tempdir().unwrap();
        drop(filled(root.path()));
        for unfinished in [&b""[..], b"some of it, but not all"] {
            std::fs::write(root.path().join("snap.7FFFFFFFFFFFFFFF.generating"), unfinished).unwrap();
            let journal = Journal::open(root.path(), root.path()).unwrap();
            assert_eq!(records(&journal).unwrap().len(), 4);
        }
    }

    #[test]
    fn corruption_that_sled_skips_is_detected() {
        let root = tempfile::tempdir().unwrap();
        let journal = filled(root.path());
        assert_eq!(records(&journal).unwrap().len(), 4);
        for number in 0..12_u64 {
            let piece = journal.tree.remove(number.to_be_bytes()).unwrap().unwrap();
            assert!(records(&journal).is_err(), "piece {number} is missing");
            let another = journal.tree.get(((number + 1) % 12).to_be_bytes()).unwrap().unwrap();
            journal.tree.insert(number.to_be_bytes(), another).unwrap();
            assert!(records(&journal).is_err(), "piece {number} is another one");
            journal.tree.insert(number.to_be_bytes(), piece).unwrap();
        }
        assert_eq!(records(&journal).unwrap().len(), 4);
    }

    #[test]
    fn a_torn_batch_is_discarded() {
        let root = tempfile::tempdir().unwrap();
        let journal = filled(root.path());
        journal.tree.remove(11_u64.to_be_bytes()).unwrap();
        journal.sync().unwrap();
        drop(journal);
        let journal = Journal::open(root.path(), root.path()).unwrap();
        assert_eq!((records(&journal).unwrap().len(), journal.position()), (3, Some(vec![2])));
        let mut changes = Changes::default();
        changes.put(b"k", Some(b"v"));
        journal.apply(&changes).unwrap();
        assert_eq!((records(&journal).unwrap().len(), journal.position()), (4, Some(vec![2])));
    }
}
