//! Injects disk faults, and checks that a member exits if and only if its disk has failed.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::executor;
use super::world::World;

const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

impl World {
    pub(super) fn stall_disk(&self, at: usize, time: Duration) {
        self.members.borrow()[at].log.stall_disk(time);
    }

    pub(super) fn slow_down(&self, at: usize, sync_latency: Duration) {
        self.members.borrow()[at].log.slow_down(sync_latency);
    }

    /// Arms or disarms a failure of the member's next write.
    pub(super) fn arm_failure(&self, at: usize, armed: bool) {
        let members = self.members.borrow();
        members[at].log.arm_failure(armed);
        members[at].state.arm_failure(armed);
    }

    pub(super) fn disk_has_failed(&self, at: usize) -> bool {
        let members = self.members.borrow();
        members[at].log.has_failed() || members[at].state.has_failed()
    }

    /// Stops the members that hit a fatal error, as their real processes would.
    pub(super) async fn stop_failed(&self) {
        for at in 0..self.count() {
            if self.role(at) == Some("shutdown") && !executor::is_paused(at) {
                assert!(
                    self.disk_has_failed(at),
                    "member {at} exited with a healthy disk: {:?}",
                    self.statuses()
                );
                self.failed.set(self.failed.get() + 1);
                self.stop(at).await;
            }
        }
    }

    pub(super) async fn until_failed_have_exited(&self) {
        let begun = Instant::now();
        while let Some(at) = (0..self.count()).find(|at| self.is_up(*at) && self.disk_has_failed(*at)) {
            let ends = begun.elapsed() < EXIT_TIMEOUT;
            assert!(ends, "member {at} still runs on a failed disk: {:?}", self.statuses());
            sleep(Duration::from_millis(50)).await;
            self.stop_failed().await;
        }
    }
}
