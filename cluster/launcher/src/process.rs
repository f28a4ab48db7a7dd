//! One child process: spawning, signalling and reaping.
//!
//! A single task both signals and reaps the child, so a signal never reaches a reused process id. The task
//! kills the child when the [`Process`] is dropped.

use std::fs::{File, OpenOptions};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{fmt, io};

use agora_admin::{Alias, ClusterError};
use agora_net::HostPort;
use agora_runtime::{Role, allocator_setting};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use parking_lot::Mutex;
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::cores::Cores;
use crate::lifeline::Lifeline;
use crate::logs;

/// Time limit for SIGSTOP to take effect on a loaded machine.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Life {
    /// Never started by this launcher.
    NotStarted,
    /// Running.
    Up {
        /// Its process id.
        pid: u32,
    },
    /// Frozen by SIGSTOP.
    Paused {
        /// Its process id.
        pid: u32,
    },
    /// Exited.
    Down {
        /// The exit status.
        how: Exit,
        /// Whether the launcher requested the exit.
        wanted: Wanted,
    },
}

/// Whether the launcher requested an exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// It sent SIGTERM or SIGKILL.
    Yes,
    /// The exit was unexpected.
    No,
}

/// The exit status of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Exited with this code.
    Code(i32),
    /// Terminated by this signal.
    Signal(i32),
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exit::Code(code) => write!(f, "exit code {code}"),
            Exit::Signal(number) => match Signal::try_from(*number) {
                Ok(signal) => write!(f, "{signal}"),
                Err(_) => write!(f, "signal {number}"),
            },
        }
    }
}

impl From<ExitStatus> for Exit {
    fn from(status: ExitStatus) -> Self {
        match (status.code(), status.signal()) {
            (Some(code), _) => Exit::Code(code),
            (None, Some(signal)) => Exit::Signal(signal),
            (None, None) => Exit::Code(-1),
        }
    }
}

impl Life {
    /// The process id, if it is running or paused.
    pub fn pid(&self) -> Option<u32> {
        match self {
            Life::Up { pid } | Life::Paused { pid } => Some(*pid),
            Life::NotStarted | Life::Down { .. } => None,
        }
    }

    /// Whether it has exited.
    pub fn is_down(&self) -> bool {
        matches!(self, Life::Down { .. })
    }
}

/// The parameters for starting and restarting a process.
#[derive(Clone, Debug)]
pub(crate) struct Spec {
    pub name: String,
    pub role: Role,
    pub address: HostPort,
    pub program: PathBuf,
    pub config: PathBuf,
    /// Overrides `config` while this file exists.
    pub join_config: Option<PathBuf>,
    pub log: PathBuf,
    /// Defaults to the launcher's CPUs.
    pub cores: Option<Cores>,
    pub place: Place,
}

/// Whether a process belongs on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Here,
    Elsewhere,
}

/// A process of the cluster, running or not.
#[derive(Debug)]
pub(crate) struct Process {
    pub spec: Spec,
    pub lifeline: Lifeline,
    life: watch::Sender<Life>,
    /// The channel to the latest run's task. Locked during a start, to prevent a second one.
    requests: tokio::sync::Mutex<Option<mpsc::Sender<SignalRequest>>>,
    /// The log offset at which the latest run starts.
    log_start: AtomicU64,
    /// Cancelled when the cluster stops, which prevents further starts.
    closed: CancellationToken,
    /// The alias under which it was last paused or killed, and when. Cleared when it runs again.
    stopped_as: Mutex<Option<(Alias, Instant)>>,
    /// Suppresses automatic restarts. Set by a stop request, even if it was down already, and cleared by a
    /// start.
    pub held_down: AtomicBool,
    /// Whether it missed the deadline of the latest wait for its readiness.
    pub is_late: AtomicBool,
}

#[derive(Debug)]
struct SignalRequest {
    signal: Signal,
    done: oneshot::Sender<io::Result<()>>,
}

impl Process {
    pub fn new(spec: Spec, closed: CancellationToken) -> Self {
        let life = watch::Sender::new(Life::NotStarted);
        let (requests, log_start) = (tokio::sync::Mutex::new(None), AtomicU64::new(0));
        Process {
            spec,
            lifeline: Lifeline::default(),
            life,
            requests,
            log_start,
            closed,
            stopped_as: Mutex::default(),
            held_down: false.into(),
            is_late: false.into(),
        }
    }

    /// The tail of the latest run's log.
    pub(crate) fn log_tail(&self) -> String {
        logs::tail(&self.spec.log, self.log_start.load(Ordering::Relaxed))
    }

    pub fn life(&self) -> Life {
        self.life.borrow().clone()
    }

    pub fn watch(&self) -> watch::Receiver<Life> {
        self.life.subscribe()
    }

    /// Starts it, unless it runs already.
    pub async fn start(&self) -> Result<(), ClusterError> {
        let mut requests = self.requests.lock().await;
        if self.life().pid().is_some() {
            return Ok(());
        }
        // `Cluster::stop` cancels before it takes this lock, so it sees every start that passes this check.
        if self.closed.is_cancelled() {
            return Err(ClusterError::Interrupted);
        }
        self.log_start.store(logs::length(&self.spec.log), Ordering::Relaxed);
        let failed = |error| ClusterError::Spawn { name: self.spec.name.clone(), error };
        let (child, relay) = spawn(&self.spec, &self.lifeline).map_err(failed)?;
        let pid = child.id().ok_or_else(|| failed(io::Error::other("it has no process id")))?;
        let (sender, receiver) = mpsc::channel(16);
        self.life.send_replace(Life::Up { pid });
        *self.stopped_as.lock() = None;
        self.held_down.store(false, Ordering::Relaxed);
        tokio::spawn(own_child(child, relay, pid, receiver, self.life.clone()));
        *requests = Some(sender);
        Ok(())
    }

    /// Sends a signal to the running process.
    pub async fn signal(&self, signal: Signal) -> Result<(), ClusterError> {
        let run = self.requests.lock().await.clone();
        self.signal_to(&run.ok_or_else(|| self.not_running())?, signal).await
    }

    /// Sends a signal to one run of the process, and to no later one.
    async fn signal_to(&self, run: &mpsc::Sender<SignalRequest>, signal: Signal) -> Result<(), ClusterError> {
        let answer = request_signal(run, signal).await.ok_or_else(|| self.not_running())?;
        answer.map_err(|error| ClusterError::Signal { name: self.spec.name.clone(), error })
    }

    fn not_running(&self) -> ClusterError {
        ClusterError::NotRunning { name: self.spec.name.clone() }
    }

    /// Whether it is stopped by a signal from any sender.
    pub(crate) fn is_frozen(&self) -> bool {
        match self.life() {
            Life::Paused { .. } => true,
            Life::Up { pid } => raw(pid).is_ok_and(has_stopped),
            Life::NotStarted | Life::Down { .. } => false,
        }
    }

    pub async fn resume(&self) -> Result<(), ClusterError> {
        self.signal(Signal::SIGCONT).await?;
        *self.stopped_as.lock() = None;
        Ok(())
    }

    /// Records that it was paused or killed under `name`, if that is an alias.
    pub(crate) fn note_stopped_as(&self, name: &str) {
        if let Some(alias) = Alias::parse(name) {
            *self.stopped_as.lock() = Some((alias, Instant::now()));
        }
    }

    /// When it was paused or killed under `alias`, unless it has run since.
    pub(crate) fn stopped_as(&self, alias: Alias) -> Option<Instant> {
        self.stopped_as.lock().filter(|(recorded, _)| *recorded == alias).map(|(_, at)| at)
    }

    /// Sends SIGTERM, then SIGKILL after `grace`, and waits for the exit. A concurrently started run is
    /// unaffected.
    pub async fn end(&self, grace: Duration) -> Result<(), ClusterError> {
        let signals = if grace.is_zero() {
            vec![Signal::SIGKILL]
        } else {
            // A frozen process handles SIGTERM only after SIGCONT.
            vec![Signal::SIGTERM, Signal::SIGCONT]
        };
        let Some(run) = self.requests.lock().await.clone() else { return Ok(()) };
        let unless_ended = |sent| match sent {
            Err(ClusterError::NotRunning { .. }) => Ok(()),
            sent => sent,
        };
        for signal in signals {
            unless_ended(self.signal_to(&run, signal).await)?;
        }
        if tokio::time::timeout(grace, run.closed()).await.is_err() {
            unless_ended(self.signal_to(&run, Signal::SIGKILL).await)?;
            run.closed().await;
        }
        Ok(())
    }
}

/// Asks a run's task to send a signal. `None` if the run has exited.
async fn request_signal(run: &mpsc::Sender<SignalRequest>, signal: Signal) -> Option<io::Result<()>> {
    let (done, answer) = oneshot::channel();
    run.send(SignalRequest { signal, done }).await.ok()?;
    tokio::select! {
        biased;
        answer = answer => answer.ok(),
        // A request that races with the receiver's drop stays queued for as long as a sender exists.
        () = run.closed() => None,
    }
}

/// The program name of a process, and the arguments that come before `--name` and `--config`.
pub fn program_of(role: Role) -> (&'static str, &'static [&'static str]) {
    match role {
        Role::Customer => ("db-node", &["customer"]),
        Role::Product => ("db-node", &["product"]),
        Role::Buyer => ("buyer-frontend", &[]),
        Role::Seller => ("seller-frontend", &[]),
        Role::Financial => ("financial-service", &[]),
    }
}

fn spawn(spec: &Spec, lifeline: &Lifeline) -> io::Result<(Child, AbortOnDropHandle<()>)> {
    let log = open_log(&spec.log)?;
    let (called, arguments) = program_of(spec.role);
    let config = spec.join_config.as_ref().filter(|first| first.exists()).unwrap_or(&spec.config);
    let mut command = Command::new(&spec.program);
    command
        .arg0(called)
        .args(arguments)
        .arg("--name")
        .arg(&spec.name)
        .arg("--config")
        .arg(config)
        .stdout(log.try_clone()?)
        .stderr(log)
        // In its own process group, it misses the terminal's Ctrl-C, so the launcher can order the shutdown.
        // And if the launcher is killed while the child is frozen, the orphaned group gets SIGHUP.
        .process_group(0)
        .kill_on_drop(true);
    command.envs(allocator_setting());
    let relay = AbortOnDropHandle::new(tokio::spawn(lifeline.attach(&mut command)?));
    let child = match &spec.cores {
        Some(cores) => cores.meanwhile(|| command.spawn()),
        None => command.spawn(),
    };
    Ok((child?, relay))
}

fn open_log(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

/// Owns the child and forwards signals to it. Publishes the exit before closing `requests`.
async fn own_child(
    mut child: Child,
    lifeline: AbortOnDropHandle<()>,
    pid: u32,
    mut requests: mpsc::Receiver<SignalRequest>,
    life: watch::Sender<Life>,
) {
    let mut wanted = Wanted::No;
    let status = loop {
        tokio::select! {
            status = child.wait() => break status,
            request = requests.recv() => match request {
                Some(request) => {
                    let sent = send(pid, request.signal);
                    if sent.is_ok() {
                        if request.signal == Signal::SIGSTOP {
                            wait_until_frozen(pid).await;
                        }
                        record_signal(request.signal, pid, &life, &mut wanted);
                    }
                    request.done.send(sent).ok();
                }
                None => {
                    child.start_kill().ok();
                    break child.wait().await;
                }
            },
        }
    };
    drop(lifeline);
    let how = status.map_or(Exit::Code(-1), Exit::from);
    life.send_replace(Life::Down { how, wanted });
}

fn send(pid: u32, signal: Signal) -> io::Result<()> {
    kill(raw(pid)?, signal).map_err(io::Error::from)
}

fn raw(pid: u32) -> io::Result<Pid> {
    i32::try_from(pid).map(Pid::from_raw).map_err(io::Error::other)
}

/// Waits, with a timeout, until all threads have stopped. A group orphaned before then gets no SIGHUP, and
/// would stay frozen forever.
async fn wait_until_frozen(pid: u32) {
    let Ok(pid) = raw(pid) else { return };
    let until = Instant::now() + FREEZE_TIMEOUT;
    while Instant::now() < until && matches!(peek(pid), Ok(WaitStatus::StillAlive)) {
        sleep(Duration::from_millis(1)).await;
    }
}

fn has_stopped(pid: Pid) -> bool {
    matches!(peek(pid), Ok(WaitStatus::Stopped(..)))
}

/// Polls whether a child is stopped, without reaping it.
fn peek(pid: Pid) -> nix::Result<WaitStatus> {
    waitid(Id::Pid(pid), WaitPidFlag::WSTOPPED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT)
}

fn record_signal(signal: Signal, pid: u32, life: &watch::Sender<Life>, wanted: &mut Wanted) {
    match signal {
        Signal::SIGSTOP => drop(life.send_replace(Life::Paused { pid })),
        Signal::SIGCONT => drop(life.send_replace(Life::Up { pid })),
        Signal::SIGKILL | Signal::SIGTERM => *wanted = Wanted::Yes,
        _ => {}
    }
}

impl Exit {
    /// Whether it was terminated by SIGKILL.
    pub(crate) fn is_kill(self) -> bool {
        self == Exit::Signal(Signal::SIGKILL as i32)
    }

    /// Whether it exited with a non-zero code.
    pub fn is_failure(self) -> bool {
        matches!(self, Exit::Code(code) if code != 0)
    }

    /// Whether the shutdown was graceful: code 0, or SIGTERM before the handler was installed.
    pub fn is_graceful(self) -> bool {
        self == Exit::Code(0) || self == Exit::Signal(Signal::SIGTERM as i32)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_request_queued_for_an_exited_run_does_not_hang() {
        let (run, mut requests) = mpsc::channel(1);
        let mut pending = Box::pin(request_signal(&run, Signal::SIGCONT));
        assert!((&mut pending).now_or_never().is_none());
        requests.close();
        assert!(matches!(pending.now_or_never(), Some(None)));
    }
}
