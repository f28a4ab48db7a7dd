//! Calls from nodes that the cluster file does not list. They are the only sign that the file is stale.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use agora_group_replica::membership::{Peers, REDIAL, bootstrap_delay};
use agora_group_replica::peer::NodeId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

pub(crate) struct Strangers {
    listed: BTreeSet<usize>,
    listens_until: Instant,
    has_admitted: AtomicBool,
    last_refused: Mutex<Option<Instant>>,
}

impl Strangers {
    pub(crate) fn to(file: &Peers) -> Strangers {
        Strangers {
            listed: file.keys().copied().collect(),
            listens_until: Instant::now() + bootstrap_delay(file),
            has_admitted: false.into(),
            last_refused: Mutex::default(),
        }
    }

    /// Notes a call from a node that has a group, which may be this node's.
    pub(crate) fn admitted(&self, peer: NodeId) {
        self.has_admitted.fetch_or(!self.listed.contains(&peer.member()), Ordering::Relaxed);
    }

    /// Notes a call from a node of another group.
    pub(crate) fn refused(&self, peer: NodeId) {
        if !self.listed.contains(&peer.member()) {
            *self.last_refused.lock() = Some(Instant::now());
        }
    }

    /// Waits until the members of an existing group have had time to call.
    pub(crate) async fn listen(&self) {
        sleep_until(self.listens_until).await;
    }

    /// Whether none has called in that time, or since.
    pub(crate) fn allow_bootstrap(&self) -> bool {
        Instant::now() >= self.listens_until && !self.has_admitted.load(Ordering::Relaxed)
    }

    /// Whether another group keeps calling this node as one of its members.
    pub(crate) fn claim_this_node(&self) -> bool {
        self.last_refused.lock().is_some_and(|at| at.elapsed() < 3 * REDIAL)
    }
}
