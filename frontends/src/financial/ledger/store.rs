//! Entries by transaction id: an `agora-storage` log that is never purged, and an in-memory index rebuilt on open.
//!
//! Invariants:
//! - a transaction has one record, or two if it was approved and then voided, so there is little to compact;
//! - every record's checksum is verified on open and on each read;
//! - a sync is recorded in the log before anything is acknowledged, so corruption is never taken for a torn write.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};

use agora_storage::{Directory, Identity, Log, LogBatch, StorageError};

use super::entry::{Entry, State};
use super::error::LedgerError;
use super::high_water::HighWater;
use super::totals::Totals;

/// How much of the log a scan reads at a time.
const PAGE_BYTES: usize = 64 << 10;

/// A log position, from 1. 32 bits cover a full ledger and halve the index.
type Position = u32;

pub(super) struct Store {
    _directory: Directory,
    high_water: HighWater,
    current: Snapshot,
    /// The id's hash and the latest position of each transaction. Unlike a hash table, a B-tree never pauses to rehash.
    index: BTreeSet<(u32, Position)>,
    hasher: RandomState,
}

/// The ledger at one log position. Clones in constant time.
#[derive(Clone)]
pub(crate) struct Snapshot {
    path: PathBuf,
    log: Log,
    last: Position,
    /// Approvals that a void has replaced.
    superseded: imbl::OrdSet<Position>,
    pub totals: Totals,
}

impl Store {
    /// Opens the store, or creates it if the directory is missing or empty.
    pub(super) fn open(path: &Path) -> Result<Store, LedgerError> {
        // The service stands for a bank, so its data is not tied to one cluster.
        let identity =
            Identity { cluster: "any".into(), node: "financial".into(), database: "ledger".into() };
        let directory =
            Directory::open(path, &identity).map_err(|error| LedgerError::from_storage(path, error))?;
        let log = directory.log();
        let last = Position::try_from(log.last().unwrap_or(0))
            .map_err(|_| LedgerError::corrupt(path, "its log is too long"))?;
        let high_water = HighWater::open(path).map_err(|error| LedgerError::unusable(path, error))?;
        if high_water.get() > last {
            return Err(LedgerError::corrupt(
                path,
                format!("its log has lost the records after position {last}"),
            ));
        }
        let current = Snapshot {
            path: path.to_owned(),
            log,
            last,
            superseded: imbl::OrdSet::new(),
            totals: Totals::default(),
        };
        let mut store = Store {
            _directory: directory,
            high_water,
            current,
            index: BTreeSet::new(),
            hasher: RandomState::new(),
        };
        for page in store.snapshot().pages() {
            for (position, record) in page? {
                let entry = store.current.decode(position, &record)?;
                store.apply(position, &entry)?;
            }
        }
        store.sync()?;
        Ok(store)
    }

    pub(super) fn get(&self, id: &str) -> Result<Option<Entry>, LedgerError> {
        Ok(self.find(id)?.map(|(_, entry)| entry))
    }

    /// Appends a new transaction, or the void of an approved one. After an error the store must be dropped.
    pub(super) fn put(&mut self, entry: &Entry) -> Result<(), LedgerError> {
        let position = self.current.last.checked_add(1).ok_or(LedgerError::Full)?;
        let record = entry.encode().map_err(|why| LedgerError::unusable(&self.current.path, why))?;
        self.apply(position, entry)?;
        let batch = LogBatch { append: vec![(position.into(), record)], ..LogBatch::default() };
        self.current.log.write(batch).map_err(|error| self.current.failed(error))?;
        self.current.last = position;
        Ok(())
    }

    pub(super) fn sync(&self) -> Result<(), LedgerError> {
        self.current.log.sync().map_err(|error| self.current.failed(error))?;
        self.current.log.vouch();
        self.high_water
            .set(self.current.last)
            .map_err(|error| LedgerError::unusable(&self.current.path, error))
    }

    pub(super) fn close(self) -> Result<(), LedgerError> {
        self.sync()?;
        self.high_water.sync().map_err(|error| LedgerError::unusable(&self.current.path, error))
    }

    pub(super) fn totals(&self) -> Totals {
        self.current.totals
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        self.current.clone()
    }

    fn apply(&mut self, position: Position, entry: &Entry) -> Result<(), LedgerError> {
        let id = &entry.transaction_id;
        let hash = self.hash(id);
        match self.find(id)? {
            None => self.current.totals.add(entry),
            Some((earlier, approval)) => {
                if approval.state != State::Approved || *entry != (Entry { state: State::Voided, ..approval })
                {
                    return Err(LedgerError::corrupt(
                        &self.current.path,
                        format!("transaction {id:?} is decided twice"),
                    ));
                }
                self.index.remove(&(hash, earlier));
                self.current.superseded.insert(earlier);
                self.current.totals.void(entry.amount_cents);
            }
        }
        self.index.insert((hash, position));
        Ok(())
    }

    fn find(&self, id: &str) -> Result<Option<(Position, Entry)>, LedgerError> {
        let hash = self.hash(id);
        for &(_, position) in self.index.range((hash, 0)..=(hash, Position::MAX)) {
            for record in self.current.read(position, position)? {
                let entry = self.current.decode(position, &record)?;
                if entry.transaction_id == id {
                    return Ok(Some((position, entry)));
                }
            }
        }
        Ok(None)
    }

    fn hash(&self, id: &str) -> u32 {
        // Unit tests use few bits, so that they meet collisions.
        let mask = if cfg!(test) { 0xff } else { u32::MAX };
        self.hasher.hash_one(id) as u32 & mask
    }
}

/// Encoded entries with their positions.
type Page = Vec<(Position, Vec<u8>)>;

impl Snapshot {
    /// The latest record of each transaction, in log order. Ends after an error.
    pub(super) fn pages(self) -> impl Iterator<Item = Result<Page, LedgerError>> + Send {
        let mut done = 0;
        std::iter::from_fn(move || {
            let first = (done < self.last).then(|| done + 1)?;
            let records = self.read(first, self.last);
            done = records.as_ref().map_or(self.last, |records| done + records.len() as Position);
            Some(records.map(|records| {
                (first..=done)
                    .zip(records)
                    .filter(|(position, _)| !self.superseded.contains(position))
                    .collect()
            }))
        })
    }

    /// At least one record and at most a page.
    fn read(&self, first: Position, last: Position) -> Result<Vec<Vec<u8>>, LedgerError> {
        let records = self
            .log
            .read(u64::from(first)..=u64::from(last), PAGE_BYTES)
            .map_err(|error| self.failed(error))?;
        if records.first().is_none_or(|(position, _)| *position != u64::from(first)) {
            return Err(LedgerError::corrupt(&self.path, format!("log position {first} is missing")));
        }
        Ok(records.into_iter().map(|(_, record)| record).collect())
    }

    fn decode(&self, position: Position, record: &[u8]) -> Result<Entry, LedgerError> {
        Entry::decode(record)
            .map_err(|why| LedgerError::corrupt(&self.path, format!("log position {position}: {why}")))
    }

    fn failed(&self, error: StorageError) -> LedgerError {
        LedgerError::from_storage(&self.path, error)
    }
}
