//! Calls from nodes that the cluster file does not list. They are the only sign that the file is stale.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use agora_group_replica::membership::{Peers, bootstrap_delay};
use agora_group_replica::peer::NodeId;
use tokio::time::{Instant, sleep_until};

pub(crate) struct Strangers {
    listed: BTreeSet<usize>,
    listens_until: Instant,
    has_admitted: AtomicBool,
}

impl Strangers {
    pub(crate) fn to(file: &Peers, has_old_data: bool) -> Strangers {
        Strangers {
            listed: file.keys().copied().collect(),
            listens_until: Instant::now() + bootstrap_delay(file, has_old_data),
            has_admitted: false.into(),
        }
    }

    /// Notes a call from a node that has a group, which may be this node's.
    pub(crate) fn admitted(&self, peer: NodeId) {
        self.has_admitted.fetch_or(!self.listed.contains(&peer.member()), Ordering::Relaxed);
    }

    /// Waits until the members of an existing group have had time to call.
    pub(crate) async fn listen(&self) {
        sleep_until(self.listens_until).await;
    }

    /// Whether none has called in that time, or since.
    pub(crate) fn allow_bootstrap(&self) -> bool {
        Instant::now() >= self.listens_until && !self.has_admitted.load(Ordering::Relaxed)
    }
}
