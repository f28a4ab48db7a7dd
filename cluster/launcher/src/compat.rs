//! The released forms that have a [`ClusterFile`], or an address as a `SocketAddr`.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agora_admin::{Checksums, ClusterError, ClusterStatus, Ports, addresses};
use agora_process::{ClusterFile, FreePorts, Shutdown};
use serde::{Deserialize, Serialize};

use crate::{Cluster, ControlError, Cores, Moved, Request, RunningCluster, internal};

/// Options for starting a cluster.
#[derive(Clone, Debug)]
pub struct StartOptions {
    /// Its processes, addresses, data directory and tuning.
    pub file: ClusterFile,
    /// Overrides of `file` by process name: the same cluster at other addresses, such as those of proxies.
    pub views: BTreeMap<String, ClusterFile>,
    /// The executable of the processes, whose `main` must call `agora_cluster::dispatch` first. Defaults to
    /// the current one.
    pub program: Option<PathBuf>,
    /// The reservation of the file's ports, with [`Ports::Free`].
    pub ports: Option<Arc<FreePorts>>,
    /// The CPUs for the processes. Defaults to those of the launcher.
    pub cores: Option<Cores>,
    /// Time limit for the cluster to become ready.
    pub ready_within: Duration,
    /// Shutdown signals. `stop` aborts the startup, and `hurry` makes [`Cluster::stop`] kill instead of waiting.
    pub shutdown: Shutdown,
}

impl StartOptions {
    fn of(options: internal::StartOptions) -> Self {
        let internal::StartOptions { config, views, program, ports, cores, ready_within, shutdown } = options;
        let views = views.into_iter().map(|(name, view)| (name, view.into())).collect();
        StartOptions { file: config.into(), views, program, ports, cores, ready_within, shutdown }
    }

    fn inside(&self) -> internal::StartOptions {
        let StartOptions { file, views, program, ports, cores, ready_within, shutdown } = self.clone();
        let views = views.into_iter().map(|(name, view)| (name, view.into())).collect();
        internal::StartOptions { config: file.into(), views, program, ports, cores, ready_within, shutdown }
    }

    /// Options for the standard cluster on this machine. Fails if the ports are too high or too few.
    pub fn standard(data: impl Into<PathBuf>, ports: Ports) -> Result<Self, ClusterError> {
        internal::StartOptions::standard(data, ports).map(Self::of)
    }

    /// Options that start the local processes of a cluster file.
    pub fn from_file(file: ClusterFile) -> Self {
        StartOptions { file, ..Self::of(internal::StartOptions::new(Default::default())) }
    }

    /// Gives the standard cluster's financial service three members. Call it before turning TLS on.
    pub fn replicate_ledger(&mut self) {
        addresses::set_ledger_members(&mut self.file, 3);
    }

    /// Turns TLS on, and writes a CA and certificates to this directory. Call it before making `views`.
    pub fn enable_tls(&mut self, directory: &Path) -> Result<(), ClusterError> {
        let mut inside = self.inside();
        inside.enable_tls(directory).map(|()| self.file.tls = inside.config.tls)
    }
}

impl Cluster {
    /// Starts the cluster and waits until all local processes are ready. On failure it stops them.
    pub async fn start(options: StartOptions) -> Result<Cluster, ClusterError> {
        options.inside().start().await
    }

    /// Starts the cluster without waiting. Follow it with [`Cluster::wait_serving`] or [`Cluster::wait_ready`].
    pub async fn begin(options: &StartOptions) -> Result<Cluster, ClusterError> {
        options.inside().begin().await
    }

    /// The cluster file, as the processes read it.
    pub fn file(&self) -> Arc<ClusterFile> {
        Arc::new(Arc::unwrap_or_clone(self.config()).into())
    }

    /// Probes all processes.
    pub async fn status(&self, checksums: Checksums) -> ClusterStatus {
        self.probe(checksums).await.into()
    }

    /// Probes only the groups' members, which causes no quorum reads.
    pub async fn status_of_databases(&self) -> ClusterStatus {
        self.probe_groups().await.into()
    }

    /// Moves a database node to `address`, as `agora replace-node --address` does.
    pub async fn move_node(
        &self,
        name: &str,
        address: SocketAddr,
        within: Duration,
    ) -> Result<Moved, ClusterError> {
        self.relocate(name, &address.into(), within).await
    }
}

impl RunningCluster {
    /// The cluster file, as its processes read it.
    #[must_use]
    pub fn file(&self) -> Arc<ClusterFile> {
        Arc::new(Arc::unwrap_or_clone(self.config()).into())
    }

    /// Probes all processes. Fails if the launcher does not answer.
    pub async fn status(&self, checksums: Checksums) -> Result<ClusterStatus, ControlError> {
        self.probe(checksums).await.map(Into::into)
    }
}

/// The launcher's response, as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Response {
    /// The result of a status request.
    Status(ClusterStatus),
    /// Success, with the name of the process.
    Done(String),
    /// Success, with a message for the user.
    Told(String),
    /// Failure, with its cause.
    Error(String),
    /// Refused during shutdown.
    Stopping,
}

/// Sends a request to the launcher of this data directory. Fails if none answers, or it refuses.
pub async fn call(data: &Path, request: &Request) -> Result<Response, ControlError> {
    Ok(match internal::call(data, request).await? {
        internal::Response::Status(status) => Response::Status(status.into()),
        internal::Response::Done(name) => Response::Done(name),
        internal::Response::Told(message) => Response::Told(message),
        internal::Response::Error(why) => Response::Error(why),
        internal::Response::Stopping => Response::Stopping,
    })
}

/// Asks the launcher of this data directory for the status. Fails as [`call`] does.
pub async fn fetch_status(data: &Path, checksums: Checksums) -> Result<ClusterStatus, ControlError> {
    internal::fetch_status(data, checksums).await.map(Into::into)
}

#[cfg(test)]
mod tests {
    use agora_admin::internal as admin;
    use agora_process::Role;

    use super::*;

    #[test]
    fn both_forms_of_a_status_are_the_same_json() {
        let processes = vec![admin::ProcessStatus::new("p", Role::Product, "db:1".parse().unwrap())];
        let status = admin::ClusterStatus { cluster: "x".into(), data: "d".into(), processes };
        let line = serde_json::to_string(&internal::Response::Status(status.clone())).unwrap();
        let released = Response::Status(status.into());
        assert_eq!(serde_json::to_string(&released).unwrap(), line);
        assert_eq!(serde_json::from_str::<Response>(&line).unwrap(), released);
    }

    #[test]
    fn options_keep_their_settings_and_can_be_started_on_another_thread() {
        fn is_send(_: impl Send) {}
        let mut options = StartOptions::standard("data", Ports::Base(20_000)).unwrap();
        options.replicate_ledger();
        options.views.insert("buyer-1".into(), options.file.clone());
        let back = StartOptions::of(options.inside());
        assert_eq!(back.file.endpoints(Role::Financial).len(), 3);
        assert_eq!((&back.file, &back.views), (&options.file, &options.views));
        is_send(Cluster::start(options));
    }
}
