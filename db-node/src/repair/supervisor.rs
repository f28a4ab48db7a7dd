//! Runs a node, and after each grant sets its data aside and runs it again, in the same process.
//!
//! Each run has a runtime of its own. Dropping that ends every task of the run, and so closes the data directory.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use agora_group::wall_clock_ms;
use agora_runtime::{ClusterConfig, Role};
use agora_storage::{Repair, StorageError};
use anyhow::Context;
use futures::future::LocalBoxFuture;
use tokio_util::sync::CancellationToken;

/// Blocking tasks must not keep a stopped node alive.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
const LOCK_POLL: Duration = Duration::from_millis(10);

/// One run of a node, from opening its directory to closing it.
#[derive(Clone)]
pub struct Run {
    /// The cluster file when the run began.
    pub config: Arc<ClusterConfig>,
    /// Ends the run.
    pub stop: CancellationToken,
    /// `None` if no run will follow, so that the node can't repair itself.
    file: Option<Arc<Path>>,
    /// Why an earlier run's data could not be set aside.
    pub(super) failure: Option<String>,
    grant: Arc<OnceLock<Grant>>,
}

/// The group's permission to set the data aside.
pub(super) struct Grant {
    /// The cluster file by which it was obtained. It lists a majority of the voters, so the empty node will join them
    /// rather than bootstrap a group of its own.
    pub config: Arc<ClusterConfig>,
    pub until: Instant,
}

impl Run {
    /// The only run of a node that no supervisor starts again.
    pub fn only(config: ClusterConfig, stop: CancellationToken) -> Run {
        Run { config: config.into(), stop, file: None, failure: None, grant: Arc::default() }
    }

    pub(crate) fn may_repair(&self) -> bool {
        self.file.is_some() && self.config.repair.automatic
    }

    /// The cluster file as it is now, since members may have been added. One that is unusable or places the node
    /// elsewhere is passed over. Blocks.
    pub(super) fn current_config(&self, role: Role, name: &str) -> Arc<ClusterConfig> {
        let read =
            self.file.as_ref().filter(|file| file.is_file()).and_then(|it| ClusterConfig::read(it).ok());
        let place = |config: &ClusterConfig| {
            Some((config.cluster.clone(), config.data_of(name), config.find(role, name).ok()?.1.clone()))
        };
        read.filter(|read| place(read) == place(&self.config)).map_or_else(|| self.config.clone(), Arc::new)
    }

    pub(super) fn end_with(&self, grant: Grant) {
        self.grant.get_or_init(|| grant);
        self.stop.cancel();
    }
}

/// Calls `serve` for each run of the node `name`, until a shutdown signal. Blocks.
///
/// # Errors
/// The cluster file is unusable, or a run has failed.
pub fn supervise(
    file: &Path,
    name: &str,
    serve: &dyn Fn(Run) -> LocalBoxFuture<'static, anyhow::Result<()>>,
) -> anyhow::Result<()> {
    agora_runtime::name_process(name);
    let (mut config, mut failure) = (Arc::new(ClusterConfig::read(file)?), None);
    // This runtime outlasts the runs, so that no signal is lost between two of them.
    let signals = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let shutdown = signals.block_on(async { agora_runtime::shutdown_signal() });
    let shutdown = shutdown.context("can't listen for signals")?;
    loop {
        let (stop, file) = (shutdown.child_token(), Some(file.into()));
        let run = Run { config, stop, file, failure, grant: Arc::default() };
        let runtime = agora_runtime::runtime().context("can't start a runtime")?;
        let outcome = runtime.block_on(serve(run.clone()));
        runtime.shutdown_timeout(CLOSE_TIMEOUT);
        let Some(grant) = run.grant.get().filter(|_| !shutdown.is_cancelled()) else { return outcome };
        failure = set_aside(&run.config.data_of(name), grant.until).err().map(|error| error.to_string());
        config = Arc::clone(&grant.config);
    }
}

/// Does nothing once the grant has lapsed, and the next run then asks again.
fn set_aside(directory: &Path, until: Instant) -> Result<(), StorageError> {
    while Instant::now() < until {
        match Repair::begin(directory, wall_clock_ms()) {
            // A thread of the last run is still ending.
            Err(StorageError::InUse { .. }) => std::thread::sleep(LOCK_POLL),
            begun => {
                let old = begun.inspect_err(|error| tracing::error!(%error, "can't repair this node"))?.path;
                tracing::warn!(old = %old.display(), "set the damaged data aside; starting empty");
                break;
            }
        }
    }
    Ok(())
}
