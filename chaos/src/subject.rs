//! One interface to the cluster under test, whether the run started it or attached to it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agora_admin::{Access, Checksums, ClusterError, ClusterStatus, Condition, Endpoints};
use agora_db_client::{Database, Schema};
use agora_launcher::{Cluster, ControlError, Exit, Life, RunningCluster, Wanted};
use agora_runtime::{ClusterConfig, Role, Tls};

/// A cluster under test.
#[derive(Clone, Debug)]
pub enum Subject {
    /// Started and stopped by the run.
    Own(Cluster),
    /// An existing cluster, controlled through its launcher.
    Running(RunningCluster),
}

/// A failure to query or control the cluster.
#[derive(Debug, thiserror::Error)]
pub enum SubjectError {
    /// From a cluster that the run started.
    #[error(transparent)]
    Own(#[from] ClusterError),
    /// From an existing cluster's launcher.
    #[error(transparent)]
    Running(#[from] ControlError),
}

impl SubjectError {
    /// Whether a process under test failed. Other errors are the chaos tool's, and are not violations.
    #[must_use]
    pub(crate) fn is_of_process(&self) -> bool {
        use ClusterError::{DiedAtStart, NotReady, NotRunning};
        match self {
            SubjectError::Own(error) => {
                matches!(error, DiedAtStart { .. } | NotReady { .. } | NotRunning { .. })
            }
            SubjectError::Running(error) => matches!(error, ControlError::Refused(_)),
        }
    }
}

impl Subject {
    /// The current configuration.
    pub(crate) fn config(&self) -> Arc<ClusterConfig> {
        match self {
            Subject::Own(cluster) => cluster.config(),
            Subject::Running(cluster) => cluster.config(),
        }
    }

    /// A client of one of the shop's databases. Like a frontend, it accepts no other group in its place.
    pub(crate) fn database<S: Schema>(&self, role: Role) -> anyhow::Result<Database<S>> {
        let config = self.config();
        Ok(Access::for_cluster(&config)?.database(&config, role).patient())
    }

    /// The URLs for clients.
    #[must_use]
    pub fn endpoints(&self) -> Endpoints {
        Endpoints::for_cluster(&self.config())
    }

    /// The CA that its clients must trust, if TLS is on.
    pub(crate) fn ca_cert(&self) -> Option<PathBuf> {
        self.config().tls.as_ref().map(|tls| tls.files(Tls::ADMIN).ca)
    }

    /// The log directory.
    #[must_use]
    pub fn logs(&self) -> PathBuf {
        self.config().data.join("logs")
    }

    /// The names of all processes.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.config().processes().map(|(_, name, _)| name.to_owned()).collect()
    }

    /// Returns the status of every process.
    ///
    /// # Errors
    /// The launcher does not respond.
    pub(crate) async fn status(&self, checksums: Checksums) -> Result<ClusterStatus, SubjectError> {
        match self {
            Subject::Own(cluster) => Ok(cluster.status(checksums).await),
            Subject::Running(cluster) => Ok(cluster.status(checksums).await?),
        }
    }

    /// Changes the network's faults. Only the plans for a cluster that the run started have any.
    pub(crate) async fn impair(&self, change: impl FnOnce(&mut agora_net::faults::Faults)) {
        if let Subject::Own(cluster) = self {
            cluster.impair(change).await;
        }
    }

    /// Sends SIGKILL. Succeeds if the process has already exited.
    ///
    /// # Errors
    /// There is no such process, or the launcher does not respond.
    pub async fn kill(&self, name: &str) -> Result<(), SubjectError> {
        let done = match self {
            Subject::Own(cluster) => cluster.kill(name).await.map(drop).map_err(SubjectError::from),
            Subject::Running(cluster) => cluster.kill(name).await.map_err(SubjectError::from),
        };
        self.ok_if_exited(name, done).await
    }

    /// Sends SIGTERM and waits for the exit.
    ///
    /// # Errors
    /// As [`Subject::kill`].
    pub async fn terminate(&self, name: &str) -> Result<(), SubjectError> {
        let done = match self {
            Subject::Own(cluster) => cluster.terminate(name).await.map(drop).map_err(SubjectError::from),
            Subject::Running(cluster) => cluster.terminate(name).await.map_err(SubjectError::from),
        };
        self.ok_if_exited(name, done).await
    }

    /// Sends SIGSTOP.
    ///
    /// # Errors
    /// As [`Subject::kill`].
    pub async fn pause(&self, name: &str) -> Result<(), SubjectError> {
        let done = match self {
            Subject::Own(cluster) => cluster.pause(name).await.map(drop).map_err(SubjectError::from),
            Subject::Running(cluster) => cluster.pause(name).await.map_err(SubjectError::from),
        };
        self.ok_if_exited(name, done).await
    }

    /// Sends SIGCONT.
    ///
    /// # Errors
    /// As [`Subject::kill`].
    pub async fn resume(&self, name: &str) -> Result<(), SubjectError> {
        let done = match self {
            Subject::Own(cluster) => cluster.resume(name).await.map(drop).map_err(SubjectError::from),
            Subject::Running(cluster) => cluster.resume(name).await.map_err(SubjectError::from),
        };
        match self.ok_if_exited(name, done).await {
            // It died while paused, and has been restarted.
            Err(SubjectError::Own(ClusterError::NotPaused { .. })) => Ok(()),
            Err(SubjectError::Running(ControlError::Refused(_))) if self.is(name, Condition::Up).await => {
                Ok(())
            }
            done => done,
        }
    }

    /// Restarts a process, stopping it first if needed. Does not wait for readiness.
    ///
    /// # Errors
    /// There is no such process, it can't be started, or the launcher does not respond.
    pub async fn restart(&self, name: &str) -> Result<(), SubjectError> {
        match self {
            Subject::Own(cluster) => cluster.restart(name).await.map(drop).map_err(SubjectError::from),
            Subject::Running(cluster) => cluster.restart(name).await.map_err(SubjectError::from),
        }
    }

    /// Waits until these processes are ready.
    ///
    /// # Errors
    /// One of them exits, the wait times out, or the launcher does not respond.
    pub async fn wait_ready_of(&self, names: &[&str], within: Duration) -> Result<(), SubjectError> {
        match self {
            Subject::Own(cluster) => Ok(cluster.wait_ready_of(names, within).await?),
            Subject::Running(cluster) => Ok(cluster.wait_ready_of(names, within).await?),
        }
    }

    /// Waits until all processes are ready.
    ///
    /// # Errors
    /// As [`Subject::wait_ready_of`].
    pub async fn wait_ready(&self, within: Duration) -> Result<(), SubjectError> {
        let names = self.names();
        self.wait_ready_of(&names.iter().map(String::as_str).collect::<Vec<_>>(), within).await
    }

    /// Returns the name and exit status of each process that exited unexpectedly.
    ///
    /// # Errors
    /// The launcher does not respond.
    pub async fn died(&self) -> Result<Vec<(String, String)>, SubjectError> {
        match self {
            Subject::Own(cluster) => Ok(died_of_own(cluster)),
            Subject::Running(cluster) => {
                let status = cluster.status(Checksums::Skip).await?;
                Ok(status.processes.into_iter().filter_map(|it| Some((it.name, it.died?))).collect())
            }
        }
    }

    /// Returns a stopped process's exit status, unless it shut down gracefully. Always `None` for an existing
    /// cluster, whose launcher does not report it.
    #[must_use]
    pub(crate) fn ended_badly(&self, name: &str) -> Option<Exit> {
        let Subject::Own(cluster) = self else { return None };
        match *cluster.watch(name).ok()?.borrow() {
            Life::Down { how, .. } if !how.is_graceful() => Some(how),
            _ => None,
        }
    }

    /// Describes a process's unexpected exit, if it is still down. Always `None` for an existing cluster.
    #[must_use]
    pub(crate) fn ended_by_itself(&self, name: &str) -> Option<String> {
        let Subject::Own(cluster) = self else { return None };
        match *cluster.watch(name).ok()?.borrow() {
            Life::Down { how, wanted: Wanted::No } => Some(unexpected_exit(name, &how.to_string())),
            _ => None,
        }
    }

    /// Stops the cluster if the run started it. Returns unexpected or ungraceful exits, which nothing else
    /// watches for after the faults.
    pub async fn leave(&self) -> Vec<String> {
        let Subject::Own(cluster) = self else {
            // An unresponsive launcher was stopped by its owner.
            let died = self.died().await.unwrap_or_default();
            return died.iter().map(|(name, how)| unexpected_exit(name, how)).collect();
        };
        let before = lives(cluster);
        cluster.stop().await;
        let ends = before.iter().zip(lives(cluster));
        ends.filter_map(|((name, before), (_, after))| bad_exit(name, before, &after)).collect()
    }

    async fn ok_if_exited(&self, name: &str, done: Result<(), SubjectError>) -> Result<(), SubjectError> {
        match done {
            Err(SubjectError::Own(ClusterError::NotRunning { .. })) => Ok(()),
            Err(SubjectError::Running(ControlError::Refused(_))) if self.is(name, Condition::Dead).await => {
                Ok(())
            }
            done => done,
        }
    }

    async fn is(&self, name: &str, condition: Condition) -> bool {
        let status = self.status(Checksums::Skip).await;
        status.is_ok_and(|status| {
            status.processes.iter().any(|it| it.name == name && it.condition == condition)
        })
    }
}

fn died_of_own(cluster: &Cluster) -> Vec<(String, String)> {
    let died = |(name, life): (String, Life)| match life {
        Life::Down { how, wanted: Wanted::No } => Some((name, how.to_string())),
        _ => None,
    };
    lives(cluster).into_iter().filter_map(died).collect()
}

fn lives(cluster: &Cluster) -> Vec<(String, Life)> {
    let life = |name: String| {
        let life = cluster.watch(&name).ok()?.borrow().clone();
        Some((name, life))
    };
    cluster.names().into_iter().filter_map(life).collect()
}

/// Describes a bad exit, given a process's state before and after the cluster was stopped.
fn bad_exit(name: &str, before: &Life, after: &Life) -> Option<String> {
    match (before, after) {
        // A fault stopped it and its restart failed, which the fault phase reports.
        (Life::Down { wanted: Wanted::Yes, .. }, _) => None,
        (_, Life::Down { how, wanted: Wanted::No }) => Some(unexpected_exit(name, &how.to_string())),
        (_, Life::Down { how, .. }) if !how.is_graceful() => {
            Some(format!("{name} did not shut down gracefully: {how}"))
        }
        _ => None,
    }
}

fn unexpected_exit(name: &str, how: &str) -> String {
    format!("{name} exited unexpectedly: {how}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_unexpected_and_ungraceful_exits() {
        let up = Life::Up { pid: 1 };
        let down = |code, wanted| Life::Down { how: Exit::Code(code), wanted };
        let killed = Life::Down { how: Exit::Signal(9), wanted: Wanted::Yes };
        let message = |before: &Life, after: &Life| bad_exit("buyer-1", before, after).unwrap_or_default();
        assert_eq!(message(&up, &down(0, Wanted::Yes)), "");
        assert_eq!(message(&killed, &killed), "", "chaos did that");
        assert_eq!(
            message(&up, &down(101, Wanted::Yes)),
            "buyer-1 did not shut down gracefully: exit code 101"
        );
        assert_eq!(message(&up, &killed), "buyer-1 did not shut down gracefully: SIGKILL");
        let died = down(0, Wanted::No);
        assert_eq!(
            [message(&died, &died), message(&up, &died)],
            ["buyer-1 exited unexpectedly: exit code 0"; 2]
        );
    }

    #[test]
    fn launcher_errors_are_not_process_failures() {
        let no_launcher = [
            SubjectError::from(ControlError::NotRunning("data".into())),
            ControlError::Stopping.into(),
            ControlError::Broken(std::io::ErrorKind::BrokenPipe.into()).into(),
            ClusterError::Interrupted.into(),
        ];
        assert!(no_launcher.iter().all(|error| !error.is_of_process()));
        let no_process = [
            SubjectError::from(ControlError::Refused("not ready after 60 s".into())),
            ClusterError::NotReady { waited: Duration::ZERO, missing: Vec::new() }.into(),
        ];
        assert!(no_process.iter().all(SubjectError::is_of_process));
    }
}
