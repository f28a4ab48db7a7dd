//! CPU starvation by a duty cycle of SIGSTOP and SIGCONT, which needs neither root nor cgroups.

use std::pin::pin;
use std::time::Duration;

use agora_admin::ClusterError;
use nix::sys::signal::Signal;
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;

/// Shorter than the failure timeout, so that the victim is slow without looking dead.
const STOPPED: Duration = Duration::from_millis(190);
const RUNNING: Duration = Duration::from_millis(10);

impl Cluster {
    /// Lets a process run for 10 ms in every 200 until `during` completes, or until the process exits.
    /// Cancelling the call may leave it paused.
    ///
    /// # Errors
    /// There is no such process.
    pub async fn starve<T>(&self, name: &str, during: impl Future<Output = T>) -> Result<T, ClusterError> {
        let (process, mut during) = (self.find(name).await?, pin!(during));
        while process.signal(Signal::SIGSTOP).await.is_ok() {
            let done = timeout(STOPPED, &mut during).await;
            // Fails only if it has exited.
            process.resume().await.ok();
            if let Ok(output) = done {
                return Ok(output);
            }
            sleep(RUNNING).await;
        }
        Ok(during.await)
    }
}
