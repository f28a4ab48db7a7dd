//! Launch options.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agora_admin::certificates::issue_all;
use agora_admin::{ClusterError, Ports, addresses};
use agora_process::{ClusterFile, FreePorts, Shutdown};

use crate::cores::Cores;

/// The default of [`StartOptions::ready_within`].
pub const READY_WITHIN: Duration = Duration::from_secs(30);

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
    /// Shutdown signals. `stop` aborts the startup, and `hurry` makes [`Cluster::stop`](crate::Cluster::stop)
    /// kill instead of waiting.
    pub shutdown: Shutdown,
}

impl StartOptions {
    /// Options for the standard cluster on this machine.
    ///
    /// # Errors
    /// The base port is too high, or there are too few free ports.
    pub fn standard(data: impl Into<PathBuf>, ports: Ports) -> Result<Self, ClusterError> {
        match ports {
            Ports::Base(base) => Ok(Self::from_file(addresses::standard(base, data.into())?)),
            Ports::Free => {
                let (file, claim) = addresses::standard_on_free_ports(data.into())?;
                Ok(StartOptions { ports: Some(Arc::new(claim)), ..Self::from_file(file) })
            }
        }
    }

    /// Gives the standard cluster's financial service three members. Call it before turning TLS on.
    pub fn replicate_ledger(&mut self) {
        addresses::set_ledger_members(&mut self.file, 3);
    }

    /// Turns TLS on, with a CA and certificates in this directory. Call it before making `views`.
    ///
    /// # Errors
    /// The certificates can't be written.
    pub fn enable_tls(&mut self, directory: &Path) -> Result<(), ClusterError> {
        let directory = std::path::absolute(directory).map_err(ClusterError::io("find", directory))?;
        let tls = issue_all(&self.file, &directory).map_err(|why| std::io::Error::other(format!("{why:#}")));
        self.file.tls = Some(tls.map_err(ClusterError::io("write certificates to", &directory))?);
        Ok(())
    }

    /// Options that start the local processes of a cluster file.
    pub fn from_file(file: ClusterFile) -> Self {
        StartOptions {
            file,
            views: BTreeMap::new(),
            program: None,
            ports: None,
            cores: None,
            ready_within: READY_WITHIN,
            shutdown: Shutdown::default(),
        }
    }
}
