//! Checksums of the whole state at an index on which all replicas agree.

use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;

use super::{Core, IndexOf, Replica, Snapshot, State};

/// How long a checksum waits for the requested position.
const AWAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// A request for a snapshot at a future index.
#[derive(Debug)]
pub(super) struct Awaited {
    index: u64,
    index_of: IndexOf,
    copy: SyncSender<Snapshot>,
}

impl Replica {
    /// The position, and a checksum of the whole state at it: equal on all nodes at equal positions.
    pub fn checksum(&self) -> (Option<Vec<u8>>, u32) {
        let (position, state) = self.snapshot();
        (position, state.checksum())
    }

    /// Waits up to [`AWAIT_TIMEOUT`] for `index`, and returns it with its checksum. Falls back to the current
    /// index if that is later or the wait times out. Must not be called concurrently.
    pub(super) fn checksum_at(&self, index: u64, index_of: IndexOf) -> (u64, u32) {
        let (copy, copied) = mpsc::sync_channel(1);
        let state = self.core.read();
        let is_ahead = index > index_of(state.position.as_deref());
        *self.core.awaited.lock() = Some(Awaited { index, index_of, copy }).filter(|_| is_ahead);
        let at_once = (!is_ahead).then(|| state.snapshot());
        drop(state);
        let awaited = at_once.or_else(|| copied.recv_timeout(AWAIT_TIMEOUT).ok());
        *self.core.awaited.lock() = None;
        let (position, state) = awaited.unwrap_or_else(|| self.snapshot());
        (index_of(position.as_deref()), state.checksum())
    }

    /// The index that a checksum waits for. Callers of `apply` must end a batch there.
    pub fn awaited(&self) -> Option<u64> {
        self.core.awaited.lock().as_ref().map(|awaited| awaited.index)
    }
}

impl Core {
    /// Hands the state to a checksum that waits for its position.
    pub(super) fn serve_awaited(&self, state: &State) {
        let is_reached =
            |awaited: &mut Awaited| (awaited.index_of)(state.position.as_deref()) >= awaited.index;
        if let Some(awaited) = self.awaited.lock().take_if(is_reached) {
            // The waiter may just have timed out.
            let _ = awaited.copy.try_send(state.snapshot());
        }
    }
}
