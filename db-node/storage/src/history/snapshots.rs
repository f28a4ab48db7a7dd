//! Tracks the open snapshots of a history store, since the oldest one decides which replaced files can be deleted.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use fjall::{Database, SeqNo, Snapshot};

/// The open snapshots, oldest first.
#[derive(Default)]
pub(super) struct Snapshots(Mutex<Vec<Weak<Snapshot>>>);

impl Snapshots {
    pub(super) fn open(&self, database: &Database) -> Arc<Snapshot> {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|snapshot| snapshot.strong_count() > 0);
        let snapshot = Arc::new(database.snapshot());
        open.push(Arc::downgrade(&snapshot));
        snapshot
    }

    /// No present or future snapshot is older than this.
    pub(super) fn oldest(&self, database: &Database) -> SeqNo {
        let open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.iter().find_map(Weak::upgrade).map_or_else(|| database.visible_seqno(), |oldest| oldest.seqno())
    }
}
