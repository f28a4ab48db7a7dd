//! The [`Cluster`] handle: the process table, name lookup, and operations on a single process.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agora_admin::addresses::{self, listeners};
use agora_admin::{Alias, Checksums, ClusterError, Endpoints, Prober};
use agora_net::HostPort;
use agora_runtime::{ClusterConfig, FreePorts};
use nix::sys::signal::Signal;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::logs;
use crate::process::{Life, Place, Process};

/// The time between SIGTERM and SIGKILL. A frontend may need 4 s for requests in flight and 4 s for abandoned
/// purchases; the rest is margin for a loaded machine.
pub const GRACE: Duration = Duration::from_secs(20);

/// How long an alias may stay unresolved, during an election or while nodes are slow to answer.
const ALIAS_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Shorter than the failure timeout, so that the victim is slow without looking dead.
const STARVED_STOP: Duration = Duration::from_millis(190);
const STARVED_RUN: Duration = Duration::from_millis(10);

/// A cluster that this program started. Cheap to clone.
///
/// Dropping the last clone kills its processes; [`Cluster::stop`] shuts them down gracefully. They also exit
/// if this program dies.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub(crate) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(crate) struct Inner {
    /// Changes with the membership, as does `processes`.
    pub config: RwLock<Arc<ClusterConfig>>,
    pub logs: PathBuf,
    /// The executable of all children.
    pub program: PathBuf,
    pub processes: RwLock<Vec<Arc<Process>>>,
    /// Notified when `processes` changes.
    pub changes: watch::Sender<()>,
    /// Serializes membership changes.
    pub changing: tokio::sync::Mutex<()>,
    /// Keeps a node from being started while its data directory is set aside.
    pub setting_aside: tokio::sync::Mutex<()>,
    pub prober: Prober,
    pub faults: Mutex<agora_net::faults::Faults>,
    /// The move count and address of each customer node that its group reports as moved, possibly by another
    /// launcher.
    pub reported_moves: Mutex<BTreeMap<String, (u32, HostPort)>>,
    /// Cancelled by [`Cluster::stop`]. No process starts afterwards.
    pub closed: CancellationToken,
    /// Cancelled when shutdown is requested. Ends the wait for an alias.
    pub stop: CancellationToken,
    /// Cancelled to skip the grace period.
    pub hurry: CancellationToken,
    pub _lock: File,
    pub _ports: Option<Arc<FreePorts>>,
}

impl Cluster {
    /// The configuration, as the processes read it.
    pub fn config(&self) -> Arc<ClusterConfig> {
        Arc::clone(&self.inner.config.read())
    }

    /// The directory with each process's log file.
    pub fn logs(&self) -> &Path {
        &self.inner.logs
    }

    /// The addresses for clients and tools.
    pub fn endpoints(&self) -> Endpoints {
        Endpoints::for_cluster(&self.config())
    }

    /// Sends SIGKILL and waits for the exit. Returns the process's name, which differs from `name` for an
    /// alias such as `product-leader`.
    ///
    /// # Errors
    /// The process is unknown or not running.
    pub async fn kill(&self, name: &str) -> Result<String, ClusterError> {
        self.end(name, Duration::ZERO).await
    }

    /// Sends SIGKILL without waiting for the exit. Returns the instant just before the signal.
    pub async fn strike(&self, name: &str) -> Result<Instant, ClusterError> {
        let process = self.running(name).await?;
        let struck = Instant::now();
        process.signal(Signal::SIGKILL).await?;
        Ok(struck)
    }

    /// Reads a process's log.
    pub fn log_of(&self, name: &str) -> Result<String, ClusterError> {
        let log = self.named(name)?.spec.log.clone();
        std::fs::read_to_string(&log).map_err(ClusterError::io("read", &log))
    }

    /// Sends SIGTERM and waits for the exit. Sends SIGKILL after [`GRACE`].
    ///
    /// # Errors
    /// The process is unknown or not running.
    pub async fn terminate(&self, name: &str) -> Result<String, ClusterError> {
        self.end(name, GRACE).await
    }

    async fn end(&self, name: &str, grace: Duration) -> Result<String, ClusterError> {
        let process = self.find(name).await?;
        // Set first: it may be failing on its own right now, and must not be restarted.
        process.held_down.store(true, Ordering::Relaxed);
        if process.life().pid().is_none() {
            // Wait for a start in flight, since a caller that gets `NotRunning` may go on to move the files.
            drop(self.inner.setting_aside.lock().await);
            if process.life().pid().is_none() {
                return Err(ClusterError::NotRunning { name: process.spec.name.clone() });
            }
        }
        process.end(grace).await?;
        process.note_stopped_as(name);
        Ok(process.spec.name.clone())
    }

    /// Freezes a process with SIGSTOP.
    ///
    /// # Errors
    /// The process is unknown or not running.
    pub async fn pause(&self, name: &str) -> Result<String, ClusterError> {
        let process = self.running(name).await?;
        process.signal(Signal::SIGSTOP).await?;
        process.note_stopped_as(name);
        Ok(process.spec.name.clone())
    }

    /// Resumes a process with SIGCONT. An alias means the process last paused under it, since another may
    /// hold the role by now.
    ///
    /// # Errors
    /// The process is unknown or not paused.
    pub async fn resume(&self, name: &str) -> Result<String, ClusterError> {
        let process = match Alias::parse(name) {
            Some(alias) => self.last_stopped_as(alias, Process::is_frozen).ok_or_else(|| {
                let local = self.local().into_iter().filter(|process| process.is_frozen());
                let paused = local.map(|process| process.spec.name.clone()).collect();
                ClusterError::NobodyPausedAs { alias: alias.as_str(), paused }
            })?,
            None => self.running(name).await?,
        };
        if !process.is_frozen() {
            return Err(ClusterError::NotPaused { name: process.spec.name.clone() });
        }
        process.resume().await?;
        Ok(process.spec.name.clone())
    }

    /// Lets a process run for 10 ms in every 200 until `during` completes, or until the process exits.
    /// Cancelling the call may leave it paused. It uses SIGSTOP and SIGCONT, which need neither root nor cgroups.
    ///
    /// # Errors
    /// There is no such process.
    pub async fn starve<T>(&self, name: &str, during: impl Future<Output = T>) -> Result<T, ClusterError> {
        let (process, mut during) = (self.find(name).await?, pin!(during));
        while process.signal(Signal::SIGSTOP).await.is_ok() {
            let done = timeout(STARVED_STOP, &mut during).await;
            // Fails only if it has exited.
            process.resume().await.ok();
            if let Ok(output) = done {
                return Ok(output);
            }
            sleep(STARVED_RUN).await;
        }
        Ok(during.await)
    }

    /// Restarts a process, stopping it gracefully if it is running. An alias means the process last paused or
    /// killed under it, if that is still paused or down, and otherwise the current holder of the role.
    ///
    /// Does not wait for readiness, which for a database node needs a quorum: see [`Cluster::wait_ready_of`].
    ///
    /// # Errors
    /// The process is unknown or can't be started.
    pub async fn restart(&self, name: &str) -> Result<String, ClusterError> {
        let process = self.named(&self.resolve_stopped(name).await?)?;
        if process.life().pid().is_some() {
            process.end(GRACE).await?;
        }
        let _start_guard = self.inner.setting_aside.lock().await;
        // It may have been moved, removed or started meanwhile.
        let process = self.named(&process.spec.name)?;
        if process.life().pid().is_none() {
            addresses::check_free(listeners(&self.config(), &process.spec.name, &process.spec.address))
                .await?;
            process.start().await?;
        }
        Ok(process.spec.name.clone())
    }

    /// Starts an exited process, unless it has been restarted or stopped since.
    pub(crate) async fn restart_failed(&self, name: &str) -> Result<(), ClusterError> {
        let _start_guard = self.inner.setting_aside.lock().await;
        let process = self.named(name)?;
        if process.held_down.load(Ordering::Relaxed) { Ok(()) } else { process.start().await }
    }

    /// Resolves a name or alias to a process name. Waits up to 15 s for a vacant role that can still be
    /// filled.
    ///
    /// # Errors
    /// The process is unknown, or the role stays vacant.
    pub async fn resolve(&self, name: &str) -> Result<String, ClusterError> {
        let Some(alias) = Alias::parse(name) else {
            return self.named(name).map(|process| process.spec.name.clone());
        };
        let until = Instant::now() + ALIAS_TIMEOUT;
        loop {
            let status = self.status(Checksums::Skip).await;
            let resolved = status.resolve(alias);
            let is_over = Instant::now() >= until || self.inner.stop.is_cancelled();
            if resolved.is_ok() || is_over || !status.can_fill(alias) {
                return resolved;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Like `resolve`, but prefers the process that was stopped under the alias: restarting or replacing its
    /// healthy successor would be a surprise.
    pub(crate) async fn resolve_stopped(&self, name: &str) -> Result<String, ClusterError> {
        let is_stopped = |process: &Process| process.life().pid().is_none() || process.is_frozen();
        match Alias::parse(name).and_then(|alias| self.last_stopped_as(alias, is_stopped)) {
            Some(process) => Ok(process.spec.name.clone()),
            None => self.resolve(name).await,
        }
    }

    /// The matching process that was most recently paused or killed under `alias`.
    fn last_stopped_as(&self, alias: Alias, matches: impl Fn(&Process) -> bool) -> Option<Arc<Process>> {
        let stopped = self.local().into_iter().filter(|process| matches(process));
        let stopped = stopped.filter_map(|process| Some((process.stopped_as(alias)?, process)));
        stopped.max_by_key(|(at, _)| *at).map(|(_, process)| process)
    }

    /// Subscribes to a process's state.
    ///
    /// # Errors
    /// The process is unknown.
    pub fn watch(&self, name: &str) -> Result<watch::Receiver<Life>, ClusterError> {
        self.named(name).map(|process| process.watch())
    }

    /// Whether a local process is stopped by a signal from any sender.
    pub(crate) fn is_frozen(&self, name: &str) -> bool {
        self.named(name).is_ok_and(|process| process.is_frozen())
    }

    /// Whether another machine's launcher has taken this node over.
    pub(crate) fn has_moved_away(&self, name: &str) -> bool {
        self.moved_to(name).is_some()
    }

    /// The names of the local processes.
    pub fn names(&self) -> Vec<String> {
        self.local().iter().map(|process| process.spec.name.clone()).collect()
    }

    /// Identifies the local processes. The address is included because a moved node is a new `Process`.
    pub(crate) fn named_addresses(&self) -> BTreeSet<(String, HostPort)> {
        self.local().iter().map(|process| (process.spec.name.clone(), process.spec.address.clone())).collect()
    }

    pub(crate) fn processes(&self) -> Vec<Arc<Process>> {
        self.inner.processes.read().clone()
    }

    /// A local or remote process.
    pub(crate) fn process(&self, name: &str) -> Option<Arc<Process>> {
        self.inner.processes.read().iter().find(|process| process.spec.name == name).cloned()
    }

    pub(crate) fn local(&self) -> Vec<Arc<Process>> {
        let mut local = self.processes();
        local.retain(|process| process.spec.place == Place::Here);
        local
    }

    /// Inserts a process after the others of its role.
    pub(crate) fn include(&self, process: &Arc<Process>) {
        logs::keep_bounded(process.spec.log.clone(), Arc::downgrade(process));
        let mut processes = self.inner.processes.write();
        let last = processes.iter().rposition(|other| other.spec.role == process.spec.role);
        let at = last.map_or(processes.len(), |last| last + 1);
        processes.insert(at, Arc::clone(process));
        drop(processes);
        self.send_orders(|_| ());
        self.inner.changes.send_replace(());
    }

    pub(crate) fn exclude(&self, name: &str) {
        self.inner.processes.write().retain(|process| process.spec.name != name);
        self.send_orders(|faults| faults.forget(name));
        self.inner.changes.send_replace(());
    }

    pub(crate) fn named(&self, name: &str) -> Result<Arc<Process>, ClusterError> {
        let Some(process) = self.process(name) else {
            let names = self.processes().into_iter().map(|process| process.spec.name.clone());
            let known: Vec<_> = names.chain(Alias::ALL.map(|alias| alias.as_str().to_owned())).collect();
            return Err(ClusterError::NoSuchProcess { name: name.into(), known: known.join(", ") });
        };
        if process.spec.place == Place::Here {
            return Ok(process);
        }
        Err(ClusterError::Elsewhere { name: name.into(), address: process.spec.address.clone() })
    }

    pub(crate) async fn find(&self, name: &str) -> Result<Arc<Process>, ClusterError> {
        self.named(&self.resolve(name).await?)
    }

    async fn running(&self, name: &str) -> Result<Arc<Process>, ClusterError> {
        let process = self.find(name).await?;
        match process.life().pid() {
            Some(_) => Ok(process),
            None => Err(ClusterError::NotRunning { name: process.spec.name.clone() }),
        }
    }
}
