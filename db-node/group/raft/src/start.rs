//! Starts a member of an openraft group, and stops it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agora_group_replica::handle::{Failure, GroupHandle};
use agora_group_replica::machine::MachineKind;
use agora_group_replica::membership::{AnotherPlace, MemberOptions, Peers};
use agora_group_replica::peer::{Dial, Handshake, Links, Notes, PeerService, Stamps, Tcp, Timing};
use agora_group_replica::replica::history::Alarm;
use agora_group_replica::replica::{Replica, ReplicaError};
use agora_group_replica::runtime;
use agora_group_replica::snapshot::Sink;
use agora_group_replica::status::{GroupStatus, Protocol, Publisher};
use agora_storage::{Directory, LogBatch, REMEDIES};
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config;
use crate::election::timer::ElectionTimer;
use crate::group_id::SameGroup;
use crate::log::store::LogStore;
use crate::maintenance::Maintenance;
use crate::membership::roster::Roster;
use crate::membership::{address_book, bootstrap, reconcile};
use crate::network::Network;
use crate::requests::commands;
use crate::requests::proposer::Proposer;
use crate::requests::read_index::ReadIndex;
use crate::requests::reads::Reads;
use crate::service::Service;
use crate::snapshot::SnapshotReceiver;
use crate::state_machine::{Raft, StateMachineStore, applied_index};
use crate::status::StatusReport;
use crate::strangers::Strangers;
use crate::terms::Terms;
use crate::types::NodeId;
use crate::view::View;

/// How long each step of a graceful shutdown waits for calls in flight.
const GRACE: Duration = Duration::from_millis(500);

/// Why a member can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The list of members does not have this member.
    #[error("member id {me} is not among the {members} members")]
    NoSuchMember {
        /// The requested member id.
        me: usize,
        /// The number of members.
        members: usize,
    },
    /// The state can't be loaded.
    #[error("the state in {directory} can't be loaded: {why}{}", why.remedies())]
    State {
        /// The data directory.
        directory: String,
        /// The cause.
        why: ReplicaError,
    },
    /// The log can't be loaded, or openraft rejects it.
    // openraft turns the errors of its log into text, so the advice has to suit every cause.
    #[error("the log in {directory} can't be used: {why}. A full disk needs only more space{REMEDIES}")]
    Log {
        /// The data directory.
        directory: String,
        /// The cause.
        why: String,
    },
    /// This node's disk belongs to another member id.
    #[error(transparent)]
    Place(#[from] AnotherPlace),
    /// Loading was cancelled or panicked.
    #[error("startup was interrupted: {0}")]
    CutOff(String),
}

type Started = Result<(GroupHandle, PeerService, Running), StartError>;

/// A running member. Dropping it leaves the member running; stop it with [`Running::stop`].
pub struct Running {
    raft: Raft,
    status: watch::Receiver<GroupStatus>,
    alarm: Alarm,
    /// The data directory, for error messages.
    data: String,
    roster: Roster,
    closing: CancellationToken,
    stop: CancellationToken,
    callers: TaskTracker,
    tasks: TaskTracker,
    compacting: Arc<Mutex<()>>,
    sync: Box<dyn FnOnce() -> Result<(), ReplicaError> + Send + Sync>,
}

impl std::fmt::Debug for Running {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Running")
    }
}

impl Running {
    /// The handle for membership changes.
    pub fn roster(&self) -> Roster {
        self.roster.clone()
    }

    /// Waits for a fatal error, and returns its description.
    pub async fn failed(&self) -> String {
        tokio::select! {
            biased;
            why = self.alarm.clone().raised() => why,
            why = self.shut_down() => why,
        }
    }

    async fn shut_down(&self) -> String {
        let mut status = self.status.clone();
        let has_ended =
            |now: &GroupStatus| matches!(now.protocol, Some(Protocol::Raft { role: "shutdown", .. }));
        // A closed channel also means that the member has stopped.
        let _ = status.wait_for(has_ended).await;
        let why = status.borrow().not_ready_because.clone();
        let why = why.as_deref().unwrap_or("reason unknown");
        // The error may be an internal one that names no path.
        format!("openraft has shut down: {why} (its data directory is {})", self.data)
    }

    /// Transfers leadership if this node leads. Commands pause for a few milliseconds.
    pub async fn transfer_leadership(&self) {
        if timeout(GRACE, self.roster.transfer_leadership()).await.is_err() {
            tracing::warn!("the leadership transfer is taking long; no longer waiting for it");
        }
    }

    /// Shuts down gracefully: transfers leadership, rejects new calls, drains those in flight and syncs the
    /// state.
    ///
    /// # Errors
    /// The state could not be synced. The log still holds every acknowledged write.
    pub async fn stop(self) -> Result<(), ReplicaError> {
        self.transfer_leadership().await;
        self.closing.cancel();
        self.callers.close();
        if timeout(GRACE, self.callers.wait()).await.is_err() {
            tracing::warn!("stopping with commands or queries in flight");
        }
        let Running { raft, roster, stop, tasks, sync, .. } = self;
        drop(roster);
        shut_down(&raft, &stop, &tasks).await;
        runtime::blocking(sync).await.unwrap_or(Ok(()))
    }

    /// Takes a snapshot and purges the log up to it. This also happens automatically as the log grows.
    ///
    /// # Errors
    /// The member is stopping.
    pub fn compact(&self) -> impl Future<Output = Result<(), Failure>> + Send + use<> {
        let (raft, lock) = (self.raft.clone(), Arc::clone(&self.compacting));
        async move {
            let stopping = || Failure::Unavailable("this node is stopping".into());
            let _guard = lock.lock().await;
            let mut metrics = raft.metrics();
            let target = metrics.borrow_watched().last_applied;
            loop {
                let before = metrics.borrow_watched().snapshot;
                if before >= target {
                    break;
                }
                raft.trigger().snapshot().await.map_err(|_| stopping())?;
                // A snapshot in progress may end before the target, and openraft ignores the trigger
                // meanwhile.
                let built = metrics
                    .wait_until(|metrics| metrics.snapshot > before || metrics.running_state.is_err())
                    .await;
                built.map_err(|_| stopping())?.running_state.as_ref().map_err(|_| stopping())?;
            }
            let upto = metrics.borrow_watched().snapshot.ok_or_else(stopping)?.index;
            raft.trigger().purge_log(upto).await.map_err(|_| stopping())?;
            let purged = metrics.wait_until(|metrics| metrics.purged.is_some_and(|id| id.index >= upto));
            purged.await.map(drop).map_err(|_| stopping())
        }
    }

    /// Stops as in a crash: drops the calls in flight, and does not sync the state.
    pub async fn abandon(self) {
        shut_down(&self.raft, &self.stop, &self.tasks).await;
    }
}

async fn shut_down(raft: &Raft, stop: &CancellationToken, tasks: &TaskTracker) {
    stop.cancel();
    if let Err(error) = raft.shutdown().await {
        tracing::error!(%error, "openraft did not shut down cleanly");
    }
    tasks.close();
    tasks.wait().await;
}

/// A member's opened storage.
pub struct Loaded {
    /// The data directory, for error messages.
    pub path: String,
    /// The disk id.
    pub disk: u128,
    /// The WAL.
    pub log: LogStore,
    /// The state.
    pub replica: Replica,
    /// The spool directory for incoming snapshots.
    pub scratch: PathBuf,
    /// The directory's stamps.
    pub stamps: Option<Stamps>,
    /// Whether a repair has set data aside.
    pub has_old_data: bool,
}

async fn load(kind: MachineKind, directory: Directory) -> Result<Loaded, StartError> {
    let loaded = tokio::task::spawn_blocking(move || {
        let path = directory.path().display().to_string();
        let log_failed = |why| StartError::Log { directory: path.clone(), why };
        let state_failed = |why| StartError::State { directory: path.clone(), why };
        let replica = Replica::open(kind, directory.state()).map_err(state_failed)?;
        let log = directory.log();
        let rules = LogBatch { meta: vec![kind.rules_meta()], ..LogBatch::default() };
        log.write(rules).and_then(|()| log.sync()).map_err(|error| log_failed(error.to_string()))?;
        let stamps = Some(Stamps::open(&log).map_err(|error| log_failed(error.to_string()))?);
        let log = LogStore::open(log).map_err(log_failed)?;
        log.recall_commit(replica.trail()).map_err(log_failed)?;
        let scratch = directory.scratch().map_err(|error| state_failed(error.into()))?;
        Ok(Loaded {
            disk: directory.disk().as_u128(),
            log,
            replica,
            scratch,
            path,
            stamps,
            has_old_data: directory.has_old_data(),
        })
    });
    loaded.await.map_err(|error| StartError::CutOff(error.to_string()))?
}

/// Purges a log that ends before the state, as after a crash during a snapshot install. openraft does so too,
/// unless the log ends with an uncommitted entry of a later term. The next append would then leave a gap,
/// after every restart.
pub(crate) async fn close_gap(mut log: LogStore, machine: &mut StateMachineStore) -> std::io::Result<()> {
    let (applied, _) = machine.applied_state().await?;
    let last = log.get_log_state().await?.last_log_id;
    match applied.filter(|applied| last.is_some_and(|last| last.index < applied.index)) {
        Some(applied) => log.purge(applied).await,
        None => Ok(()),
    }
}

async fn follow_log(
    log: &LogStore,
    machine: &mut StateMachineStore,
    replica: &Replica,
) -> std::io::Result<()> {
    log.report_to(replica.trail(), machine.applied_state().await?.0).await?;
    let replica = replica.clone();
    let unsealed = runtime::blocking(move || replica.unseal()).await;
    unsealed.map_err(std::io::Error::other)?.map_err(std::io::Error::other)
}

/// Loads a member's data and joins the group. The caller must serve the returned service at the member's
/// address. A new group bootstraps once all its members run.
///
/// # Errors
/// The data is unusable, or the options are inconsistent.
// Boxed, because an `async fn` is compiled in each crate that awaits it, and this one brings all of openraft.
#[inline(never)]
pub fn start(kind: MachineKind, options: MemberOptions) -> BoxFuture<'static, Started> {
    Box::pin(async move {
        let MemberOptions { cluster, me, members, directory, calls_max, peers } = options;
        if !members.contains_key(&me) {
            return Err(StartError::NoSuchMember { me, members: members.len() });
        }
        let loaded = load(kind, directory).await?;
        let dial = Arc::new(Tcp(peers.dialer));
        start_loaded(cluster, (me, members), loaded, dial, peers.timing, calls_max).await
    })
}

/// Starts a member on opened storage, over a real or simulated network. Boxed like [`start`].
#[inline(never)]
pub fn start_loaded(
    cluster: String,
    members: (usize, Peers),
    loaded: Loaded,
    dial: Arc<dyn Dial>,
    timing: Timing,
    calls_max: usize,
) -> BoxFuture<'static, Started> {
    Box::pin(assemble(cluster, members, loaded, dial, timing, calls_max))
}

async fn assemble(
    cluster: String,
    (member, members): (usize, Peers),
    loaded: Loaded,
    dial: Arc<dyn Dial>,
    timing: Timing,
    calls_max: usize,
) -> Started {
    let Loaded { path, disk, log, replica, scratch, stamps, has_old_data } = loaded;
    let log_failed = |why| StartError::Log { directory: path.clone(), why };
    let (publish_applied, applied) = watch::channel(0);
    let mut machine =
        StateMachineStore::new(replica.clone(), log.clone(), publish_applied).map_err(log_failed)?;
    let me = NodeId::new(member, disk);
    AnotherPlace::check(&path, machine.member_of_disk(me), member)?;
    let rules = replica.kind().rules;
    let background = Background { stop: CancellationToken::new(), tasks: TaskTracker::new() };
    let (group, strangers) = (machine.group(), Arc::new(Strangers::to(&members, has_old_data)));
    let hooks = Box::new(SameGroup { own: machine.group(), strangers: Arc::clone(&strangers) });
    let protocol = replica.kind().raft_name;
    let notes = Notes::new(stamps, replica.trail().clone());
    let handshake = Handshake { cluster: cluster.clone(), protocol, rules, me, hooks, notes };
    let links = Links::new(handshake, dial, timing, background.stop.clone());
    let config = config::openraft(&cluster, links.timers())
        .validate()
        .map_err(|error| log_failed(error.to_string()))?;
    let (followers, removed) = (Arc::default(), Arc::default());
    let network = Network {
        me,
        links: links.clone(),
        log: log.clone(),
        followers: Arc::clone(&followers),
        removed: Arc::clone(&removed),
    };
    close_gap(log.clone(), &mut machine).await.map_err(|error| log_failed(error.to_string()))?;
    follow_log(&log, &mut machine, &replica).await.map_err(|error| log_failed(error.to_string()))?;
    let raft = Raft::new(me, Arc::new(config), network.clone(), log.clone(), machine).await;
    let raft = raft.map_err(|error| log_failed(error.to_string()))?;
    let (view, follow) = View::new(me, raft.clone(), links.clone(), replica.clock().clone(), removed);
    let (proposer, propose) = Proposer::new(view.clone(), Arc::clone(&followers));
    let read_index = ReadIndex::new(view.clone(), log.clone(), Arc::clone(&followers));
    let terms = Arc::new(parking_lot::Mutex::new(Terms::new(
        view.me,
        log.vote().map_or(0, |vote| vote.leader_id.term),
    )));
    let election = ElectionTimer::new(view.clone(), network, Arc::clone(&terms));

    let closing = CancellationToken::new();
    let (sink, installing) = (Sink::new(scratch), Arc::default());
    let publisher = Publisher::new(links.clone(), path.clone(), sink.progress(), replica.clock().clone());
    let status = publisher.status();
    let (handle, commands, queries) = replica.handle(calls_max, &publisher, applied_index);
    let handle = handle.with_controls(&publisher).with_log(crate::log::show::shown(&log));
    let report = StatusReport {
        view: view.clone(),
        log: log.clone(),
        applied: applied.clone(),
        group,
        terms,
        publisher,
    };
    report.publish();
    links.keep(&members.iter().map(|(member, (_, address))| (*member, address.clone())).collect());
    let roster = Roster::new(view.clone(), proposer.clone(), read_index.clone());
    background.spawn(follow);
    background.spawn(propose);
    background.spawn(election.clone().run());
    background.spawn(bootstrap::run(view.clone(), members.clone(), Arc::clone(&strangers)));
    background.spawn(address_book::follow(view.clone(), members));
    background.spawn(reconcile::run(view.clone(), roster.clone(), Arc::clone(&followers)));
    background.spawn(report.run());
    let snapshots =
        SnapshotReceiver { view: view.clone(), log: log.clone(), replica: replica.clone(), sink, installing };
    let maintenance = Maintenance {
        view: view.clone(),
        log: log.clone(),
        replica: replica.clone(),
        proposer: proposer.clone(),
        followers,
        snapshots: snapshots.sink.clone(),
        retention: handle.retention().clone(),
    };
    background.spawn(maintenance.run());
    let (noted, wal) = (links.clone(), log.clone());
    background.spawn(async move { noted.notes().store_stamps(wal.writer()).await });
    background.spawn(handle.clone().commit_markers());
    let callers = TaskTracker::new();
    let reads = Reads::new(view.clone(), read_index.clone(), applied, replica.clone());
    let serve_commands = commands::run(view.clone(), proposer.clone(), commands, closing.clone());
    runtime::spawn(callers.track_future(background.until_stopped(serve_commands)));
    let serve_queries = reads.run(queries, closing.clone());
    runtime::spawn(callers.track_future(background.until_stopped(serve_queries)));

    let history = Default::default();
    let service = Service {
        view,
        log,
        election,
        roster: roster.clone(),
        proposer,
        read_index,
        snapshots,
        history,
        strangers,
    };
    let service = PeerService::new(links, service);
    let alarm = replica.alarm();
    let sync = Box::new(move || {
        replica.seal();
        replica.sync().map(drop)
    });
    let Background { stop, tasks } = background;
    let (data, compacting) = (path, Arc::default());
    let running =
        Running { raft, status, alarm, data, roster, closing, stop, callers, tasks, compacting, sync };
    Ok((handle, service, running))
}

/// The tasks of a member, which end when it stops.
#[derive(Clone)]
struct Background {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Background {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        runtime::spawn(self.tasks.track_future(self.until_stopped(task)));
    }

    fn until_stopped<T: Future<Output = ()> + Send + 'static>(
        &self,
        task: T,
    ) -> impl Future<Output = ()> + use<T> {
        let stop = self.stop.clone();
        async move {
            runtime::select! {
                () = stop.cancelled() => {},
                () = task => {},
            }
        }
    }
}
