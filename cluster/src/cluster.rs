//! A running cluster: all of its processes that belong on this machine, started, steered, asked and stopped together.

mod members;
mod ready;
mod relocate;
mod replace;
mod start;
mod starve;
mod status;
mod stop;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agora_process::{ClusterFile, FreePorts};
use nix::sys::signal::Signal;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::endpoints::Endpoints;
use crate::error::ClusterError;
use crate::logs;
use crate::names::{Alias, may_be_played, resolve};
use crate::plan;
use crate::prober::{Checksums, Prober};
use crate::process::{Life, Place, Process};

pub use members::Removed;
pub(crate) use members::{New, new_node, with_remembered_changes, write_file};
pub use relocate::Moved;
pub(crate) use replace::set_aside;
pub(crate) use start::lock_path;

/// How long processes that were told to stop may take, before they are killed. Frontends may need 8 s: 4 to answer the calls that
/// are under way, and 4 to finish purchases whose callers are gone. The rest is for machines that have little time for them.
pub const GRACE: Duration = Duration::from_secs(20);

/// Nobody may play a part for so long: while a group elects, or while all who could tell are late to answer.
const VACANT_FOR_A_MOMENT: Duration = Duration::from_secs(15);
const ASK_AGAIN: Duration = Duration::from_millis(50);

/// A cluster that this program started. Cheap to clone. When the last clone is dropped, its processes are killed; better
/// call [`Cluster::stop`], which lets them end in good order. If this program dies, they notice and end by themselves.
#[derive(Clone, Debug)]
pub struct Cluster {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// Another one when nodes are added or removed; so are the processes.
    file: RwLock<Arc<ClusterFile>>,
    logs: PathBuf,
    processes: RwLock<Vec<Arc<Process>>>,
    /// Tells when there are other processes.
    changes: watch::Sender<()>,
    /// Held while nodes are added or removed.
    changing: tokio::sync::Mutex<()>,
    /// Held while a node's data directory is set aside: it must not be started with that meanwhile.
    setting_aside: tokio::sync::Mutex<()>,
    prober: Prober,
    /// Where customer nodes were moved by other launchers, after how many moves, as their group says.
    heard: Mutex<BTreeMap<String, (u32, SocketAddr)>>,
    /// Cancelled when it is stopped: no process is started any more, whoever wants to.
    closed: CancellationToken,
    /// Cancelled when it is wished that it stops: from then on nobody waits for who may come.
    stop: CancellationToken,
    /// Cancelled when stopping has to hurry.
    hurry: CancellationToken,
    _lock: File,
    _ports: Option<Arc<FreePorts>>,
}

impl Cluster {
    /// The cluster file, as the processes read it.
    pub fn file(&self) -> Arc<ClusterFile> {
        Arc::clone(&self.inner.file.read())
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.inner.closed.is_cancelled()
    }

    /// Tells when there are other processes than before.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.inner.changes.subscribe()
    }

    /// Where the processes' logs are, one file each.
    pub fn logs(&self) -> &Path {
        &self.inner.logs
    }

    /// Where clients and tools find the cluster.
    pub fn endpoints(&self) -> Endpoints {
        Endpoints::of(&self.file())
    }

    /// Ends a process at once, as a crash would (SIGKILL), and waits until it is gone. Tells its name, which differs from
    /// the argument if that is an alias such as `product-leader`.
    ///
    /// # Errors
    /// There is no such process, or it does not run.
    pub async fn kill(&self, name: &str) -> Result<String, ClusterError> {
        self.end(name, Duration::ZERO).await
    }

    /// Ends a process at once, and does not wait until it is gone. Tells a moment just before the signal was sent.
    pub(crate) async fn strike(&self, name: &str) -> Result<Instant, ClusterError> {
        let process = self.running(name).await?;
        let struck = Instant::now();
        process.signal(Signal::SIGKILL).await?;
        Ok(struck)
    }

    /// What a process has logged.
    pub(crate) fn log_of(&self, name: &str) -> Result<String, ClusterError> {
        let log = self.named(name)?.spec.log.clone();
        std::fs::read_to_string(&log).map_err(ClusterError::io("read", &log))
    }

    /// Tells a process to stop (SIGTERM) and waits until it has; kills it if it takes too long.
    ///
    /// # Errors
    /// There is no such process, or it does not run.
    pub async fn terminate(&self, name: &str) -> Result<String, ClusterError> {
        self.end(name, GRACE).await
    }

    async fn end(&self, name: &str, grace: Duration) -> Result<String, ClusterError> {
        let process = self.find(name).await?;
        // It may give up by itself in this very moment, or have done so.
        process.held_down.store(true, Ordering::Relaxed);
        if process.life().pid().is_none() {
            // Who is told that it does not run may go on to move its files: a start that is under way is waited for.
            drop(self.inner.setting_aside.lock().await);
            if process.life().pid().is_none() {
                return Err(ClusterError::NotRunning { name: process.spec.name.clone() });
            }
        }
        process.end(grace).await?;
        process.note_stopped_as(name);
        Ok(process.spec.name.clone())
    }

    /// Makes a process stand still (SIGSTOP).
    ///
    /// # Errors
    /// There is no such process, or it does not run.
    pub async fn pause(&self, name: &str) -> Result<String, ClusterError> {
        let process = self.running(name).await?;
        process.signal(Signal::SIGSTOP).await?;
        process.note_stopped_as(name);
        Ok(process.spec.name.clone())
    }

    /// Lets a process that stands still go on (SIGCONT). An alias means the process that was last paused by it: by now another one
    /// may play that part.
    ///
    /// # Errors
    /// There is no such process, or it is not paused.
    pub async fn resume(&self, name: &str) -> Result<String, ClusterError> {
        let process = match Alias::parse(name) {
            Some(alias) => self.last_stopped_as(alias, Process::stands_still).ok_or_else(|| {
                let own = self.own().into_iter().filter(|process| process.stands_still());
                let paused = own.map(|process| process.spec.name.clone()).collect();
                ClusterError::NobodyPausedAs { alias: alias.as_str(), paused }
            })?,
            None => self.running(name).await?,
        };
        if !process.stands_still() {
            return Err(ClusterError::NotPaused { name: process.spec.name.clone() });
        }
        process.resume().await?;
        Ok(process.spec.name.clone())
    }

    /// Starts a process again, after telling it to stop if it runs. Does not wait until it is ready: for a database node
    /// that needs a majority of its group, too. [`Cluster::wait_ready_of`] waits. An alias means the process that was last paused or
    /// ended by it, if it still is; else the one that plays the part now.
    ///
    /// # Errors
    /// There is no such process, or it can't be started.
    pub async fn restart(&self, name: &str) -> Result<String, ClusterError> {
        let process = self.named(&self.resolve_stopped(name).await?)?;
        if process.life().pid().is_some() {
            process.end(GRACE).await?;
        }
        let _none_is_set_aside = self.inner.setting_aside.lock().await;
        // It may have been moved, removed or started meanwhile.
        let process = self.named(&process.spec.name)?;
        if process.life().pid().is_none() {
            plan::check_free(plan::listeners(&self.file(), &process.spec.name, process.spec.address)).await?;
            process.start().await?;
        }
        Ok(process.spec.name.clone())
    }

    /// Starts a process that has ended, unless somebody else has done so, or has wanted to end it since.
    pub(crate) async fn start_again(&self, name: &str) -> Result<(), ClusterError> {
        let _none_is_set_aside = self.inner.setting_aside.lock().await;
        let process = self.named(name)?;
        if process.held_down.load(Ordering::Relaxed) { Ok(()) } else { process.start().await }
    }

    /// The name of the process that is called so, or that plays the part of that name at the moment. While nobody does, but
    /// somebody soon may, it waits for up to 15 s.
    ///
    /// # Errors
    /// There is no such process, or nobody plays that part.
    pub async fn resolve(&self, name: &str) -> Result<String, ClusterError> {
        let Some(alias) = Alias::parse(name) else {
            return self.named(name).map(|process| process.spec.name.clone());
        };
        let until = Instant::now() + VACANT_FOR_A_MOMENT;
        loop {
            let status = self.status(Checksums::Skip).await;
            let resolved = resolve(alias, &status);
            let is_over = Instant::now() >= until || self.inner.stop.is_cancelled();
            if resolved.is_ok() || is_over || !may_be_played(alias, &status) {
                return resolved;
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// The same for who wants to have a process back, or replaced: of a part, the process that was last paused or ended by its name
    /// comes first, if it still is. Another one may play the part since, and be well.
    async fn resolve_stopped(&self, name: &str) -> Result<String, ClusterError> {
        let is_still = |process: &Process| process.life().pid().is_none() || process.stands_still();
        match Alias::parse(name).and_then(|alias| self.last_stopped_as(alias, is_still)) {
            Some(process) => Ok(process.spec.name.clone()),
            None => self.resolve(name).await,
        }
    }

    /// Of the processes that were paused or ended by the name of a part, and are as they shall be, the last one.
    fn last_stopped_as(&self, alias: Alias, is_so: impl Fn(&Process) -> bool) -> Option<Arc<Process>> {
        let stopped = self.own().into_iter().filter(|process| is_so(process));
        let stopped = stopped.filter_map(|process| Some((process.stopped_as(alias)?, process)));
        stopped.max_by_key(|(at, _)| *at).map(|(_, process)| process)
    }

    /// The life of a process, to be watched.
    ///
    /// # Errors
    /// No process has that name.
    pub fn watch(&self, name: &str) -> Result<watch::Receiver<Life>, ClusterError> {
        self.named(name).map(|process| process.watch())
    }

    /// Whether a local process is stopped by a signal, whoever sent it.
    pub fn is_frozen(&self, name: &str) -> bool {
        self.named(name).is_ok_and(|process| process.stands_still())
    }

    /// Whether another machine's launcher has taken this node over.
    pub fn has_moved_away(&self, name: &str) -> bool {
        self.moved_to(name).is_some()
    }

    /// The names of the processes that belong on this machine.
    pub fn names(&self) -> Vec<String> {
        self.own().iter().map(|process| process.spec.name.clone()).collect()
    }

    /// The processes that belong on this machine, by name and address: of one that is moved there is a new one.
    pub(crate) fn named_addresses(&self) -> BTreeSet<(String, SocketAddr)> {
        self.own().iter().map(|process| (process.spec.name.clone(), process.spec.address)).collect()
    }

    fn processes(&self) -> Vec<Arc<Process>> {
        self.inner.processes.read().clone()
    }

    fn own(&self) -> Vec<Arc<Process>> {
        let mut own = self.processes();
        own.retain(|process| process.spec.place == Place::Here);
        own
    }

    /// Takes a process in, behind the others of its role.
    fn include(&self, process: &Arc<Process>) {
        logs::keep_bounded(process.spec.log.clone(), Arc::downgrade(process));
        let mut processes = self.inner.processes.write();
        let last = processes.iter().rposition(|other| other.spec.role == process.spec.role);
        let at = last.map_or(processes.len(), |last| last + 1);
        processes.insert(at, Arc::clone(process));
        drop(processes);
        self.inner.changes.send_replace(());
    }

    /// Forgets a process: to the cluster it is none any more.
    fn exclude(&self, name: &str) {
        self.inner.processes.write().retain(|process| process.spec.name != name);
        self.inner.changes.send_replace(());
    }

    fn named(&self, name: &str) -> Result<Arc<Process>, ClusterError> {
        let processes = self.processes();
        let found = processes.iter().find(|process| process.spec.name == name);
        let process = found.ok_or_else(|| {
            let own = processes.iter().map(|process| process.spec.name.as_str());
            let aliases = Alias::ALL.iter().map(|alias| alias.as_str());
            ClusterError::NoSuchProcess {
                name: name.into(),
                known: own.chain(aliases).collect::<Vec<_>>().join(", "),
            }
        })?;
        if process.spec.place == Place::Here {
            return Ok(Arc::clone(process));
        }
        Err(ClusterError::Elsewhere { name: name.into(), address: process.spec.address })
    }

    async fn find(&self, name: &str) -> Result<Arc<Process>, ClusterError> {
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

/// Where the launcher of a data directory keeps what belongs to its run: the lock and the control socket.
pub(crate) fn run_directory(data: &Path) -> PathBuf {
    data.join("run")
}
