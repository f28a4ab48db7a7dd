//! The disk under a replica: real or simulated.

use std::fmt::Debug;
use std::sync::Arc;

use agora_machine::WriteChange;
use agora_storage::{Block, Compaction, HistoryDb, StagedState, StateStore, StorageError};

use super::history::{Alarm, Fjall, HistoryDisk};

pub type Blocks = Box<dyn Iterator<Item = Result<Block, StorageError>> + Send>;

/// A durable store of records and their log position.
pub trait StateDisk: Debug + Send + Sync {
    /// See [`StateStore::commit_each`].
    fn commit(&self, each: &dyn Fn(&mut WriteChange<'_>), position: &[u8]) -> Result<(), StorageError>;
    /// See [`StateStore::sync`].
    fn sync(&self) -> Result<(), StorageError>;
    /// See [`StateStore::position`].
    fn position(&self) -> Option<Vec<u8>>;
    /// See [`StateStore::blocks`].
    fn blocks(&self) -> Blocks;
    /// See [`StateStore::stage`].
    fn stage(&self) -> Result<Box<dyn Staged>, StorageError>;
    /// See [`StateStore::count_live`].
    fn count_live(&self, proceed: &mut dyn FnMut() -> bool) -> Result<(), StorageError>;
    /// See [`StateStore::is_worth_compaction`].
    fn is_worth_compaction(&self) -> Result<bool, StorageError>;
    /// See [`StateStore::make_sure_of_room_for_copy`].
    fn make_sure_of_room_for_copy(&self) -> Result<(), StorageError>;
    /// See [`StateStore::compact`].
    fn compact(&self, proceed: &mut dyn FnMut() -> bool) -> Result<Compaction, StorageError>;
    /// See [`HistoryDb::create`].
    fn create_history(&self, alarm: &Alarm) -> Arc<dyn HistoryDisk>;
    /// See [`HistoryDb::open`].
    fn open_history(&self, id: Option<u64>, alarm: &Alarm) -> Result<Arc<dyn HistoryDisk>, StorageError>;
    /// See [`StateStore::allow_history`].
    fn allow_history(&self) -> Result<(), StorageError>;
    /// See [`StateStore::corrupt`].
    fn corrupt(&self, what: &str) -> StorageError;
    /// The store in a directory. A simulated one has no files that could rot or be deleted.
    fn files(&self) -> Option<&StateStore> {
        None
    }
}

/// A new state that is not current yet.
pub trait Staged {
    /// See [`StagedState::put`].
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError>;
    /// See [`StagedState::install`].
    fn install(self: Box<Self>, position: &[u8]) -> Result<(), StorageError>;
}

impl StateDisk for StateStore {
    fn commit(&self, each: &dyn Fn(&mut WriteChange<'_>), position: &[u8]) -> Result<(), StorageError> {
        self.commit_each(|write| each(write), position)
    }

    fn sync(&self) -> Result<(), StorageError> {
        StateStore::sync(self)
    }

    fn position(&self) -> Option<Vec<u8>> {
        StateStore::position(self)
    }

    fn blocks(&self) -> Blocks {
        Box::new(StateStore::blocks(self))
    }

    fn stage(&self) -> Result<Box<dyn Staged>, StorageError> {
        Ok(Box::new(StateStore::stage(self)?))
    }

    fn count_live(&self, proceed: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        StateStore::count_live(self, proceed)
    }

    fn is_worth_compaction(&self) -> Result<bool, StorageError> {
        StateStore::is_worth_compaction(self)
    }

    fn make_sure_of_room_for_copy(&self) -> Result<(), StorageError> {
        StateStore::make_sure_of_room_for_copy(self)
    }

    fn compact(&self, proceed: &mut dyn FnMut() -> bool) -> Result<Compaction, StorageError> {
        StateStore::compact(self, proceed)
    }

    fn create_history(&self, alarm: &Alarm) -> Arc<dyn HistoryDisk> {
        Arc::new(Fjall::new(HistoryDb::create(self), alarm.clone()))
    }

    fn open_history(&self, id: Option<u64>, alarm: &Alarm) -> Result<Arc<dyn HistoryDisk>, StorageError> {
        Ok(Arc::new(Fjall::new(HistoryDb::open(self, id)?, alarm.clone())))
    }

    fn allow_history(&self) -> Result<(), StorageError> {
        StateStore::allow_history(self)
    }

    fn corrupt(&self, what: &str) -> StorageError {
        StateStore::corrupt(self, what)
    }

    fn files(&self) -> Option<&StateStore> {
        Some(self)
    }
}

impl Staged for StagedState {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        StagedState::put(self, key, value)
    }

    fn install(self: Box<Self>, position: &[u8]) -> Result<(), StorageError> {
        StagedState::install(*self, position)
    }
}
