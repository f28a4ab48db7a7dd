//! Startup: locks the data directory, writes the cluster files, and spawns the local processes.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agora_admin::{ClusterError, Prober, addresses, with_recorded_changes, write_file};
use agora_process::{ClusterFile, ORPHANS_END_WITHIN, Role};
use futures::future::try_join_all;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, Inner};
use crate::logs;
use crate::options::StartOptions;
use crate::process::{Place, Process, Spec};
use crate::run_directory::{has_stale_socket, lock, run_directory};

impl Cluster {
    /// Starts the cluster and waits until all local processes are ready. On failure it stops them.
    ///
    /// # Errors
    /// An address is taken, a process exits or is not ready in time, or the data directory is in use.
    pub async fn start(options: StartOptions) -> Result<Cluster, ClusterError> {
        let cluster = Self::begin(&options).await?;
        let local = cluster.local();
        let ready = tokio::select! {
            ready = cluster.wait_for(&local, options.ready_within) => ready,
            () = options.shutdown.stop.cancelled() => Err(ClusterError::Interrupted),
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
    pub async fn begin(options: &StartOptions) -> Result<Cluster, ClusterError> {
        let cluster = Self::prepare(options).await?;
        let local = cluster.local();
        if let Err(error) = try_join_all(local.iter().map(|process| process.start())).await {
            cluster.stop().await;
            return Err(error);
        }
        Ok(cluster)
    }

    /// Locks the data directory and writes the cluster files.
    async fn prepare(options: &StartOptions) -> Result<Cluster, ClusterError> {
        let mut file = options.file.clone();
        file.data = std::path::absolute(&file.data).map_err(ClusterError::io("find", &file.data))?;
        file = with_recorded_changes(file)?;
        file.validate()?;
        if let Some(tls) = &mut file.tls {
            tls.make_absolute().map_err(ClusterError::io("find", &tls.ca))?;
        }
        let prober = Prober::of(&file)?;
        let data = file.data.clone();
        agora_process::refuse_unfinished_restore(&data).map_err(ClusterError::io("use", &data))?;
        addresses::wait_for_names(&file).await;
        let here =
            || file.host_ports().filter(|(_, name, address)| addresses::belongs_here(&file, name, address));
        if !data.exists() {
            // Check before creating the directory, so that a port conflict leaves nothing behind.
            addresses::check_free(
                here().flat_map(|(_, name, address)| addresses::listeners(&file, name, &address)),
            )
            .await?;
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
        let config = data.join("cluster.toml");
        let program = match &options.program {
            Some(program) => program.clone(),
            None => this_program()?,
        };
        let log = |name: &str| logs.join(format!("{name}.log"));
        let view = |name: &str| run_directory(&data).join(format!("{name}.toml"));
        let spec = |(role, name, address): (Role, &str, _)| Spec {
            name: name.to_owned(),
            role,
            place: if addresses::belongs_here(&file, name, &address) {
                Place::Here
            } else {
                Place::Elsewhere
            },
            address,
            program: program.clone(),
            config: if options.views.contains_key(name) { view(name) } else { config.clone() },
            join_config: None,
            log: log(name),
            cores: options.cores.clone(),
        };
        let closed = CancellationToken::new();
        let process = |spec| Arc::new(Process::new(spec, closed.clone()));
        let processes: Vec<_> = file.host_ports().map(spec).map(process).collect();
        let local = || processes.iter().map(|process| &process.spec).filter(|spec| spec.place == Place::Here);
        if local().next().is_none() {
            return Err(ClusterError::NothingLocal);
        }
        let addresses = local().flat_map(|spec| addresses::listeners(&file, &spec.name, &spec.address));
        match has_stale_socket(&data) {
            // The crashed launcher's children are about to exit.
            true => {
                addresses::check_free_within(ORPHANS_END_WITHIN + Duration::from_secs(1), addresses).await?
            }
            false => addresses::check_free(addresses).await?,
        }
        write_file(&file, &config)?;
        for (name, seen) in &options.views {
            let (seen, path) = (ClusterFile { data: data.clone(), ..seen.clone() }, view(name));
            seen.validate()?;
            std::fs::write(&path, seen.to_toml()?).map_err(ClusterError::io("write", &path))?;
        }
        let inner = Inner {
            file: RwLock::new(Arc::new(file)),
            logs,
            processes: RwLock::new(processes),
            changes: watch::Sender::new(()),
            changing: tokio::sync::Mutex::default(),
            setting_aside: tokio::sync::Mutex::default(),
            prober,
            reported_moves: Mutex::default(),
            closed,
            stop: options.shutdown.stop.clone(),
            hurry: options.shutdown.hurry.clone(),
            _lock: lock,
            _ports: options.ports.clone(),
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
