//! State shared between a stream's calls and its failure detector.

use tokio::sync::{Notify, watch};

#[derive(Default)]
pub(crate) struct Liveness {
    /// Each overdue call holds a receiver.
    silent: watch::Sender<bool>,
    overdue: Notify,
}

impl Liveness {
    pub(crate) fn is_silent(&self) -> bool {
        *self.silent.borrow()
    }

    /// For an overdue call: requests probes, and waits until they find the node silent.
    pub(crate) async fn until_silent(&self) {
        let mut silent = self.silent.subscribe();
        self.overdue.notify_one();
        // Can't fail: `self` holds the sender.
        let _ = silent.wait_for(|silent| *silent).await;
    }

    /// For the detector: waits until some call is overdue.
    pub(crate) async fn until_overdue(&self) {
        while self.silent.receiver_count() == 0 {
            self.overdue.notified().await;
        }
    }

    /// Marks the node silent until the probe is answered.
    pub(crate) async fn suspect_during(&self, probe: impl Future<Output = ()>) {
        self.silent.send_replace(true);
        probe.await;
        self.silent.send_replace(false);
    }
}
