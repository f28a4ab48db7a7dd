//! The log as an operator sees it.

use std::sync::Arc;

use agora_group_replica::handle::{Logged, ReadLog};
use futures::future::BoxFuture;
use openraft::EntryPayload;

use super::store::{LogStore, WeakLogStore};

/// A handle may outlive its member, and must not keep the WAL open.
struct Shown(WeakLogStore);

pub(crate) fn shown(log: &LogStore) -> Arc<dyn ReadLog> {
    Arc::new(Shown(log.downgrade()))
}

impl ReadLog for Shown {
    fn read_log(&self, from: Option<u64>, count: u64) -> BoxFuture<'_, Result<Vec<Logged>, String>> {
        Box::pin(async move {
            let log = self.0.upgrade().ok_or("this node is stopping")?;
            // Before the entries, because an uncommitted one may be replaced meanwhile.
            let (committed, (first, last, _)) = (log.committed().map(|id| id.index), log.positions());
            let start = from.unwrap_or((last + 1).saturating_sub(count)).max(first);
            let entries = log.read(start, start.saturating_add(count), usize::MAX).await;
            let entries = entries.map_err(|error| error.to_string())?.into_iter().map(|entry| Logged {
                index: entry.log_id.index,
                term: entry.log_id.leader_id.term,
                is_committed: Some(entry.log_id.index) <= committed,
                changes_members: matches!(entry.payload, EntryPayload::Membership(_)),
                commands: match entry.payload {
                    EntryPayload::Normal(batch) => batch.commands.to_vec(),
                    EntryPayload::Blank | EntryPayload::Membership(_) => Vec::new(),
                },
            });
            Ok(entries.collect())
        })
    }
}
