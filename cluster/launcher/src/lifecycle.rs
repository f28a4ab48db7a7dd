//! Starts and stops a whole cluster.
//!
//! Startup locks the data directory, writes the cluster files, and spawns the local processes. At shutdown, processes
//! stop before their dependencies, so that requests in flight complete.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agora_admin::addresses::{
    self, belongs_here, listeners, set_ledger_members, standard, standard_on_free_ports, wait_for_names,
};
use agora_admin::certificates::issue_all;
use agora_admin::{ClusterError, Ports, Prober, with_recorded_changes, write_file};
use agora_net::HostPort;
use agora_runtime::{ClusterConfig, FreePorts, ORPHANS_END_WITHIN, Role, Shutdown};
use futures::future::{join_all, try_join_all};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, GRACE, Inner};
use crate::cores::Cores;
use crate::logs;
use crate::process::{Life, Place, Process, Spec};
use crate::run_directory::{has_stale_socket, lock, run_directory};

/// The default of [`StartOptions::ready_within`](crate::StartOptions::ready_within).
pub const READY_WITHIN: Duration = Duration::from_secs(30);

/// Options for starting a cluster.
#[derive(Clone, Debug)]
pub struct StartOptions {
    /// Its processes, addresses, data directory and tuning.
    pub config: ClusterConfig,
    /// Overrides of `config` by process name: the same cluster at other addresses, such as those of proxies.
    pub views: BTreeMap<String, ClusterConfig>,
    /// The executable of the processes, whose `main` must call `agora_cluster::dispatch` first. Defaults to
    /// the current one.
    pub program: Option<PathBuf>,
    /// The reservation of the file's ports, with [`Ports::Free`].
    pub ports: Option<Arc<FreePorts>>,
    /// The CPUs for the processes. Defaults to those of the launcher.
    pub cores: Option<Cores>,
    /// Time limit for the cluster to become ready.
    pub ready_within: Duration,
    /// Shutdown signals. `stop` aborts the startup, and `hurry` makes [`Cluster::stop`]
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
            Ports::Base(base) => Ok(Self::new(standard(base, data.into())?)),
            Ports::Free => {
                let (config, claim) = standard_on_free_ports(data.into())?;
                Ok(StartOptions { ports: Some(Arc::new(claim)), ..Self::new(config) })
            }
        }
    }

    /// Gives the standard cluster's financial service three members. Call it before turning TLS on.
    pub fn replicate_ledger(&mut self) {
        set_ledger_members(&mut self.config, 3);
    }

    /// Turns TLS on, with a CA and certificates in this directory. Call it before making `views`.
    ///
    /// # Errors
    /// The certificates can't be written.
    pub fn enable_tls(&mut self, directory: &Path) -> Result<(), ClusterError> {
        let directory = std::path::absolute(directory).map_err(ClusterError::io("find", directory))?;
        let tls =
            issue_all(&self.config, &directory).map_err(|why| std::io::Error::other(format!("{why:#}")));
        self.config.tls = Some(tls.map_err(ClusterError::io("write certificates to", &directory))?);
        Ok(())
    }

    /// Options that start the local processes of a cluster file.
    pub fn new(config: ClusterConfig) -> Self {
        StartOptions {
            config,
            views: BTreeMap::new(),
            program: None,
            ports: None,
            cores: None,
            ready_within: READY_WITHIN,
            shutdown: Shutdown::default(),
        }
    }

    /// Starts the cluster and waits until all local processes are ready. On failure it stops them.
    ///
    /// # Errors
    /// An address is taken, a process exits or is not ready in time, or the data directory is in use.
    pub async fn start(&self) -> Result<Cluster, ClusterError> {
        let cluster = self.begin().await?;
        let local = cluster.local();
        let ready = tokio::select! {
            ready = cluster.wait_for(&local, self.ready_within) => ready,
            () = self.shutdown.stop.cancelled() => Err(ClusterError::Interrupted),
        };
        if ready.is_err() {
            cluster.stop().await;
        }
        ready.map(|()| cluster)
    }

    /// Starts the cluster without waiting. Follow it with [`Cluster::wait_serving`] or
    /// [`Cluster::wait_ready`].
    ///
    /// # Errors
    /// An address is taken, a process can't be spawned, or the data directory is in use. Nothing is left
    /// running.
    pub async fn begin(&self) -> Result<Cluster, ClusterError> {
        let cluster = self.prepare().await?;
        let local = cluster.local();
        if let Err(error) = try_join_all(local.iter().map(|process| process.start())).await {
            cluster.stop().await;
            return Err(error);
        }
        Ok(cluster)
    }

    /// Locks the data directory and writes the cluster files.
    async fn prepare(&self) -> Result<Cluster, ClusterError> {
        let mut config = self.config.clone();
        config.data = std::path::absolute(&config.data).map_err(ClusterError::io("find", &config.data))?;
        config = with_recorded_changes(config)?;
        config.validate()?;
        if let Some(tls) = &mut config.tls {
            tls.make_absolute().map_err(ClusterError::io("find", &tls.ca))?;
        }
        let prober = Prober::for_cluster(&config)?;
        let data = config.data.clone();
        agora_runtime::refuse_unfinished_restore(&data).map_err(ClusterError::io("use", &data))?;
        wait_for_names(&config).await;
        let mut here: Vec<_> = config.processes().collect();
        here.retain(|(_, name, address)| belongs_here(&config, name, address));
        let needed: Vec<_> = here.iter().flat_map(|(_, name, at)| listeners(&config, name, at)).collect();
        if !data.exists() {
            // Check before creating the directory, so that a port conflict leaves nothing behind.
            addresses::check_free(needed.clone().into_iter()).await?;
        }
        let logs = data.join("logs");
        for directory in [&data, &logs, &run_directory(&data)] {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory)
                .map_err(ClusterError::io("create", directory))?;
        }
        let lock = lock(&data)?;
        let own_file = data.join("cluster.toml");
        let program = match &self.program {
            Some(program) => program.clone(),
            None => this_program()?,
        };
        let log = |name: &str| logs.join(format!("{name}.log"));
        let view = |name: &str| run_directory(&data).join(format!("{name}.toml"));
        let spec = |(role, name, address): (Role, &str, &HostPort)| Spec {
            name: name.to_owned(),
            role,
            place: if here.contains(&(role, name, address)) { Place::Here } else { Place::Elsewhere },
            address: address.clone(),
            program: program.clone(),
            config: if self.views.contains_key(name) { view(name) } else { own_file.clone() },
            join_config: None,
            log: log(name),
            cores: self.cores.clone(),
        };
        let closed = CancellationToken::new();
        let process = |spec| Arc::new(Process::new(spec, closed.clone()));
        let processes: Vec<_> = config.processes().map(spec).map(process).collect();
        if here.is_empty() {
            return Err(ClusterError::NothingLocal);
        }
        let addresses = needed.into_iter();
        match has_stale_socket(&data) {
            // The crashed launcher's children are about to exit.
            true => {
                addresses::check_free_within(ORPHANS_END_WITHIN + Duration::from_secs(1), addresses).await?
            }
            false => addresses::check_free(addresses).await?,
        }
        write_file(&config, &own_file)?;
        for (name, seen) in &self.views {
            let (seen, path) = (ClusterConfig { data: data.clone(), ..seen.clone() }, view(name));
            seen.validate()?;
            std::fs::write(&path, seen.to_toml()?).map_err(ClusterError::io("write", &path))?;
        }
        let inner = Inner {
            config: RwLock::new(Arc::new(config)),
            logs,
            program,
            processes: RwLock::new(processes),
            changes: watch::Sender::new(()),
            changing: tokio::sync::Mutex::default(),
            setting_aside: tokio::sync::Mutex::default(),
            prober,
            faults: Mutex::default(),
            reported_moves: Mutex::default(),
            closed,
            stop: self.shutdown.stop.clone(),
            hurry: self.shutdown.hurry.clone(),
            _lock: lock,
            _ports: self.ports.clone(),
        };
        let cluster = Cluster { inner: Arc::new(inner) };
        for process in cluster.local() {
            logs::keep_bounded(process.spec.log.clone(), Arc::downgrade(&process));
        }
        Ok(cluster)
    }
}

/// Prefers `/proc/self/exe`, so that later restarts use this build even if the binary is replaced on disk.
fn this_program() -> Result<PathBuf, ClusterError> {
    let running = Path::new("/proc/self/exe");
    match running.exists() {
        true => Ok(running.to_owned()),
        false => std::env::current_exe().map_err(ClusterError::io("find", "this program")),
    }
}

/// Each stage stops concurrently, after the previous one has exited.
const STAGES: [&[Role]; 3] =
    [&[Role::Buyer, Role::Seller], &[Role::Financial], &[Role::Customer, Role::Product]];

impl Cluster {
    /// Stops all processes permanently. Kills those that exceed [`GRACE`], or all of them on the `hurry`
    /// signal of [`StartOptions::shutdown`](crate::StartOptions::shutdown). Returns the names of those
    /// killed.
    pub async fn stop(&self) -> Vec<String> {
        self.inner.closed.cancel();
        let local = self.local();
        let dead: Vec<bool> = local.iter().map(|process| process.life().is_down()).collect();
        let graceful = async {
            // Requests in flight may be waiting for a process that is cut off or frozen.
            self.send_orders(|faults| *faults = Default::default());
            let paused = local.iter().filter(|process| process.is_frozen());
            join_all(paused.map(|process| process.resume())).await;
            for roles in STAGES {
                let stage = local.iter().filter(|process| roles.contains(&process.spec.role));
                join_all(stage.map(|process| end(process, GRACE))).await;
            }
        };
        tokio::select! {
            () = graceful => {}
            () = self.inner.hurry.cancelled() => {
                join_all(local.iter().map(|process| end(process, Duration::ZERO))).await;
            }
        }
        let killed = local.iter().zip(dead).filter(|(process, was_dead)| {
            !was_dead && matches!(process.life(), Life::Down { how, .. } if how.is_kill())
        });
        killed.map(|(process, _)| process.spec.name.clone()).collect()
    }
}

async fn end(process: &Process, grace: Duration) {
    if let Err(error) = process.end(grace).await {
        tracing::error!(%error, process = process.spec.name, "could not stop the process");
    }
}
