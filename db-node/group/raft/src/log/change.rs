//! How changes to openraft's log are written to the WAL.

use std::sync::Arc;

use agora_group_replica::wal::{self, Batch, LogDisk, Outcome};
use openraft::storage::IOFlushed;
use parking_lot::RwLock;
use prost::Message;
use tokio::sync::oneshot;

use super::cache::LogCache;
use crate::types::{Entry, LogId, TypeConfig, Vote};
use crate::wire;

/// Keys of the WAL's metadata.
pub(crate) const VOTE: &str = "vote";
pub(crate) const COMMITTED: &str = "committed";
pub(crate) const PURGED: &str = "purged-log-id";

pub(super) type Done = oneshot::Sender<Outcome>;

pub(super) enum Change {
    Append {
        entries: Vec<Entry>,
        cache: Arc<RwLock<LogCache>>,
        flushed: IOFlushed<TypeConfig>,
    },
    /// Removes entries from an index on.
    Truncate {
        since: u64,
        done: Done,
    },
    /// Waits for all earlier changes.
    Barrier(Done),
    Vote {
        vote: Vote,
        done: Done,
    },
}

pub(super) struct Write {
    pub(super) change: Change,
    /// Piggybacked. It needs no fsync of its own, since a restarted node relearns it from the leader.
    pub(super) committed: Option<LogId>,
}

/// openraft counts entries from 0, and the WAL from 1.
pub(crate) fn position(index: u64) -> u64 {
    index + 1
}

impl wal::Write for Write {
    fn encode(&self, batch: &mut Batch) {
        match &self.change {
            Change::Append { entries, .. } => {
                entries
                    .iter()
                    .for_each(|entry| batch.append(position(entry.log_id.index), wire::encode_entry(entry)));
            }
            Change::Truncate { since, .. } => batch.truncate_after(*since),
            Change::Barrier(_) => {}
            Change::Vote { vote, .. } => batch.set(VOTE, wire::vote_to_pb(*vote).encode_to_vec()),
        }
        if let Some(committed) = self.committed {
            batch.set(COMMITTED, wire::log_id_to_pb(committed).encode_to_vec());
        }
    }

    fn complete(self: Box<Self>, outcome: Outcome) {
        match self.change {
            Change::Append { entries, cache, flushed } => {
                if let (Ok(()), Some(last)) = (&outcome, entries.last()) {
                    cache.write().written(last.log_id.index);
                }
                flushed.io_completed(outcome.map_err(std::io::Error::other));
            }
            Change::Truncate { done, .. } | Change::Barrier(done) | Change::Vote { done, .. } => {
                drop(done.send(outcome))
            }
        }
    }
}

/// Reads and decodes a metadata value.
pub(crate) fn read_meta<T: Message + Default>(log: &dyn LogDisk, name: &str) -> Result<Option<T>, String> {
    let Some(bytes) = log.meta(name) else { return Ok(None) };
    T::decode(bytes.as_slice()).map(Some).map_err(|error| format!("the log's {name} can't be read: {error}"))
}
