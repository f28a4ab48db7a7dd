//! How far an incoming snapshot is, for the node's status.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use agora_proto::SNAPSHOT_PROGRESS;
use parking_lot::Mutex;

/// The bytes of one snapshot.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) received: AtomicU64,
    pub(super) loaded: AtomicU64,
}

/// Follows the latest snapshot, for as long as its file exists. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress(Arc<Mutex<Weak<Counters>>>);

impl Progress {
    pub(super) fn follow(&self, counters: &Arc<Counters>) {
        *self.0.lock() = Arc::downgrade(counters);
    }

    /// A suffix for the reason why the node is not ready.
    pub(crate) fn describe(&self) -> Option<String> {
        let counters = self.0.lock().upgrade()?;
        let [received, loaded] = [&counters.received, &counters.loaded].map(|it| it.load(Ordering::Relaxed));
        Some(match loaded {
            0 => format!("{SNAPSHOT_PROGRESS}received {} MiB", received >> 20),
            _ => format!("{SNAPSHOT_PROGRESS}installed {} of {} MiB", loaded >> 20, received >> 20),
        })
    }
}
