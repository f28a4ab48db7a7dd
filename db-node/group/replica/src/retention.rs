//! How much log a member keeps beyond its protocol's own rule: more for a peer that is absent, and less on request.
//!
//! Every member keeps the log for its peers, because any may be the one that they return to.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::peer::Heard;

/// The broadcast holds its log in RAM, and sled caches that of Raft, so even a huge snapshot justifies no more.
pub(crate) const RETAINED_BYTES_MAX: u64 = 256 << 20;
/// A requested purge waits at least this long for a peer that is connected.
const CONNECTED_PATIENCE: Duration = Duration::from_secs(10);

/// What a node tells its protocol about the log. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Retention(Arc<Mutex<Settings>>);

#[derive(Debug, Default)]
struct Settings {
    budget_bytes: u64,
    snapshot_bytes: u64,
    purge: Option<Purge>,
}

#[derive(Clone, Copy, Debug)]
struct Purge {
    upto: u64,
    since: Instant,
    patience: Duration,
}

impl Retention {
    /// Sets how many bytes of entries may be kept for peers. At first, none are.
    pub fn set_budget(&self, bytes: u64) {
        self.0.lock().budget_bytes = bytes.min(RETAINED_BYTES_MAX);
    }

    pub fn budget_bytes(&self) -> u64 {
        self.0.lock().budget_bytes
    }

    /// Sets the estimate from which a peer that is behind the log can tell how much space it needs.
    pub fn set_snapshot_bytes(&self, bytes: u64) {
        self.0.lock().snapshot_bytes = bytes;
    }

    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.0.lock().snapshot_bytes
    }

    pub(crate) fn request_purge(&self, upto: u64, patience: Duration) {
        let purge = &mut self.0.lock().purge;
        if purge.is_none_or(|earlier| earlier.upto < upto) {
            *purge = Some(Purge { upto, since: Instant::now(), patience });
        }
    }

    /// The slot or index up to which a requested purge is due. WAL positions are higher than those by `offset`.
    pub fn purge_due(&self, peers: &[Heard], offset: u64) -> Option<u64> {
        let Purge { upto, since, patience } = self.0.lock().purge?;
        let upto = upto.checked_sub(offset)?;
        let is_awaited = |peer: &Heard| {
            let patience = if peer.node.is_some() { patience.max(CONNECTED_PATIENCE) } else { patience };
            peer.note.applied < Some(upto) && since.elapsed() < patience
        };
        (!peers.iter().any(is_awaited)).then_some(upto)
    }
}

/// The positions after which peers need a log that is purged up to `purged`. A peer that is behind that needs a
/// snapshot anyway. An absent one that has not been heard since this node started may need all of it.
pub fn needed_after(peers: &[Heard], purged: u64) -> BTreeSet<u64> {
    let position = |peer: &Heard| peer.note.applied.or(peer.node.is_none().then_some(purged));
    peers.iter().filter_map(position).filter(|position| *position >= purged).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::NodeId;

    fn absent(applied: Option<u64>) -> Heard {
        let mut heard = Heard::default();
        heard.note.applied = applied;
        heard
    }

    fn connected(applied: Option<u64>) -> Heard {
        Heard { node: Some(NodeId::default()), ..absent(applied) }
    }

    #[test]
    fn the_log_is_needed_by_those_who_can_still_use_it() {
        let peers = [absent(Some(4)), absent(Some(7)), connected(Some(9)), connected(None)];
        assert_eq!(needed_after(&peers, 5), [7, 9].into());
        assert_eq!(needed_after(&[absent(None)], 5), [5].into());
    }

    #[tokio::test(start_paused = true)]
    async fn a_purge_waits_for_peers_that_lack_the_entries_but_not_forever() {
        let (retention, patience) = (Retention::default(), CONNECTED_PATIENCE / 2);
        for expected in [[Some(8), None, None], [Some(8), Some(8), None], [Some(8); 3]] {
            retention.request_purge(9, patience);
            let peers = [absent(Some(8)), absent(Some(7)), connected(Some(7))];
            assert_eq!(peers.map(|peer| retention.purge_due(&[peer], 1)), expected);
            tokio::time::advance(patience).await;
        }
    }
}
