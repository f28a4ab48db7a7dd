//! A typed client for a cluster that another program launched.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agora_admin::{Checksums, ClusterStatus, Condition, ProcessStatus};
use agora_runtime::ClusterConfig;
use tokio::time::{Instant, sleep};

use crate::control::Request;
use crate::control::client::{ControlError, call, fetch_status};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A cluster run by another launcher on this machine. It can be inspected and its processes signalled, but it
/// can't be stopped. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RunningCluster {
    config: Arc<ClusterConfig>,
}

impl RunningCluster {
    /// Connects to the cluster on this data directory.
    ///
    /// # Errors
    /// No launcher runs there, or it does not answer.
    pub async fn find(data: &Path) -> Result<Self, ControlError> {
        fetch_status(data, Checksums::Skip).await?;
        let mut config = ClusterConfig::read(&data.join("cluster.toml"))
            .map_err(|error| ControlError::Refused(error.to_string()))?;
        // Use the caller's path, which may differ from the launcher's.
        config.data = std::path::absolute(data).map_err(ControlError::Broken)?;
        Ok(RunningCluster { config: Arc::new(config) })
    }

    /// The configuration, as its processes read it.
    pub fn config(&self) -> Arc<ClusterConfig> {
        Arc::clone(&self.config)
    }

    /// Probes all processes.
    ///
    /// # Errors
    /// The launcher does not answer.
    pub async fn status(&self, checksums: Checksums) -> Result<ClusterStatus, ControlError> {
        fetch_status(&self.config.data, checksums).await
    }

    /// Sends SIGKILL.
    ///
    /// # Errors
    /// The process is unknown or not running, or the launcher does not answer.
    pub async fn kill(&self, name: &str) -> Result<(), ControlError> {
        self.send(&Request::Kill { name: name.to_owned() }).await
    }

    /// Sends SIGTERM and waits for the exit.
    ///
    /// # Errors
    /// As [`RunningCluster::kill`].
    pub async fn terminate(&self, name: &str) -> Result<(), ControlError> {
        self.send(&Request::Terminate { name: name.to_owned() }).await
    }

    /// Freezes a process with SIGSTOP.
    ///
    /// # Errors
    /// As [`RunningCluster::kill`].
    pub async fn pause(&self, name: &str) -> Result<(), ControlError> {
        self.send(&Request::Pause { name: name.to_owned() }).await
    }

    /// Resumes a process with SIGCONT.
    ///
    /// # Errors
    /// As [`RunningCluster::kill`].
    pub async fn resume(&self, name: &str) -> Result<(), ControlError> {
        self.send(&Request::Resume { name: name.to_owned() }).await
    }

    /// Restarts a process, stopping it gracefully if it is running. Does not wait for readiness.
    ///
    /// # Errors
    /// The process is unknown or can't be started, or the launcher does not answer.
    pub async fn restart(&self, name: &str) -> Result<(), ControlError> {
        self.send(&Request::Start { name: name.to_owned() }).await
    }

    /// Waits until these processes are ready.
    ///
    /// # Errors
    /// One of them exits, `within` elapses, or the launcher does not answer.
    pub async fn wait_ready_of(&self, names: &[&str], within: Duration) -> Result<(), ControlError> {
        let deadline = Instant::now() + within;
        loop {
            let status = self.status(Checksums::Skip).await?;
            let named = status.processes.iter().filter(|process| names.contains(&process.name.as_str()));
            let late: Vec<&ProcessStatus> = named.filter(|process| !process.ready).collect();
            if late.is_empty() {
                return Ok(());
            }
            let ended = late.iter().any(|process| process.condition == Condition::Dead);
            if ended || Instant::now() >= deadline {
                let reasons = late.iter().map(|process| {
                    let why = process.not_ready_because.as_deref().unwrap_or("no reason given");
                    format!("{}: {why}", process.name)
                });
                let reasons = reasons.collect::<Vec<_>>().join("; ");
                let waited = if ended { String::new() } else { format!(" after {} s", within.as_secs()) };
                return Err(ControlError::Refused(format!("not ready{waited}: {reasons}")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn send(&self, request: &Request) -> Result<(), ControlError> {
        call(&self.config.data, request).await.map(drop)
    }
}
