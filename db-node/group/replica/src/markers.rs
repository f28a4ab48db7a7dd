//! Begins a new branch of the log after this member's start, and after each new connection to or from a peer.
//!
//! A member that was rolled back has either restarted or, if its memory was rolled back too, lost its connections. It
//! can't tell that from an ordinary restart or reconnect, so it commits a marker after each, and holds back its
//! responses to writes until then. So no write is acknowledged on a branch that another copy may have continued.

use std::time::Duration;

use agora_machine::Summary;
use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::{branches, runtime};

const RETRY_AFTER: Duration = Duration::from_millis(20);
/// A marker that takes longer shows that the group has lost its quorum since the write.
const HOLD_MAX: Duration = Duration::from_secs(5);

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Markers(watch::Sender<Counts>);

#[derive(Clone, Copy, Debug)]
struct Counts {
    /// The start, and each connection since.
    occasions: u64,
    /// This many of them came before the last marker that is committed.
    covered: u64,
}

impl Default for Markers {
    fn default() -> Markers {
        Markers(watch::Sender::new(Counts { occasions: 1, covered: 0 }))
    }
}

impl Markers {
    /// Call it before the connection carries a message.
    pub(crate) fn note_connection(&self) {
        self.0.send_modify(|counts| counts.occasions += 1);
    }

    pub(crate) fn is_due(&self) -> bool {
        let counts = self.0.borrow();
        counts.covered < counts.occasions
    }

    /// Waits for the marker that is due now. Returns false if that takes too long.
    pub(crate) fn until_committed(&self) -> impl Future<Output = bool> + use<> {
        let mut counts = self.0.subscribe();
        let occasions = counts.borrow().occasions;
        async move {
            matches!(timeout(HOLD_MAX, counts.wait_for(|now| now.covered >= occasions)).await, Ok(Ok(_)))
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        system: impl Fn() -> Option<Summary>,
        commit: impl Fn(Bytes) -> F,
    ) {
        let mut counts = self.0.subscribe();
        loop {
            let Ok(due) = counts.wait_for(|now| now.covered < now.occasions).await.map(|now| *now) else {
                return;
            };
            let marker = || agora_lineage::marker(runtime::random_id()).into();
            if branches::are_supported(system()) && commit(marker()).await.is_ok() {
                self.0.send_modify(|counts| counts.covered = due.occasions);
            } else {
                sleep(RETRY_AFTER).await;
            }
        }
    }
}
