//! Starts a member of an openraft group, and stops it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agora_proto::raft as pb;
use agora_storage::{Directory, Log, LogBatch, StorageError as DirectoryError};
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use prost::Message;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::config;
use super::election::timer::ElectionTimer;
use super::election::transfer::transfer_leadership;
use super::group_name::SameGroup;
use super::log::change::{PURGED, position};
use super::log::store::{LogStore, read_from_disk};
use super::membership::address_book;
use super::membership::address_book::Seats;
use super::membership::bootstrap;
use super::membership::reconcile;
use super::membership::roster::Roster;
use super::network::Network;
use super::requests::commands;
use super::requests::proposer::Proposer;
use super::requests::read_index::ReadIndex;
use super::requests::reads::Reads;
use super::service::{RaftPeerService, Service};
use super::snapshot::SnapshotReceiver;
use super::state_machine::{Raft, StateMachineStore, applied_index};
use super::status::StatusReport;
use super::terms::Terms;
use super::types::NodeId;
use super::upkeep::Upkeep;
use super::view::View;
use crate::handle::{Command, Failure, GroupHandle, Query};
use crate::machine::MachineKind;
use crate::peer::{Dial, Handshake, Links, PeerOptions, PeerService, Tcp, Timing};
use crate::place::AnotherPlace;
use crate::replica::{Replica, ReplicaError};
use crate::snapshot::Sink;
use crate::status::{GroupStatus, Protocol, Publisher};
use crate::{Unapplied, rules, runtime};

/// How long a stopping node waits for what is under way.
const GRACE: Duration = Duration::from_millis(500);

/// What a member needs to know.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// The cluster's name.
    pub cluster: String,
    /// This member's seat.
    pub me: usize,
    /// The members of the cluster file. Those of the group are others once it has been changed.
    pub members: Seats,
    /// This member's data.
    pub directory: Directory,
    /// Commands, and queries, that may wait in front of the group; more are refused as overload.
    pub calls_max: usize,
}

/// Why a member can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The list of members does not have this member.
    #[error("member id {me} is not among the {members} members")]
    NoSuchMember {
        /// The seat asked for.
        me: usize,
        /// How many members there are.
        members: usize,
    },
    /// The state can't be loaded.
    #[error("the state in {directory} can't be loaded: {why}{}", DirectoryError::ways_out(&why.to_string()))]
    State {
        /// The data directory.
        directory: String,
        /// Why not.
        why: ReplicaError,
    },
    /// The log can't be loaded, or openraft refuses what it finds in it.
    #[error("the log in {directory} can't be used: {why}{}", DirectoryError::ways_out(why))]
    Log {
        /// The data directory.
        directory: String,
        /// Why not.
        why: String,
    },
    /// The group knows this node's disk in another seat.
    #[error(transparent)]
    Place(#[from] AnotherPlace),
    /// The log holds what the earlier version has not applied.
    #[error(transparent)]
    Unapplied(#[from] Unapplied),
    /// The start was cut off.
    #[error("startup was interrupted: {0}")]
    CutOff(String),
}

/// A running member. Dropping it leaves the member running; stop it with [`Running::stop`].
pub struct Running {
    raft: Raft,
    status: watch::Receiver<GroupStatus>,
    /// The data directory, for whoever has to look at it.
    data: String,
    leaving: Leaving,
    roster: Roster,
    closing: CancellationToken,
    stop: CancellationToken,
    callers: TaskTracker,
    tasks: TaskTracker,
    compacting: Arc<Mutex<()>>,
    sync: Box<dyn FnOnce() -> Result<(), ReplicaError> + Send + Sync>,
}

/// What it takes to hand over.
struct Leaving {
    view: View,
    proposer: Proposer,
}

impl std::fmt::Debug for Running {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Running")
    }
}

impl Running {
    /// By which members are added and taken away.
    pub fn roster(&self) -> Roster {
        self.roster.clone()
    }

    /// Returns, with the reason, when the member can't go on: openraft has shut itself down.
    pub async fn failed(&self) -> String {
        let mut status = self.status.clone();
        let has_ended =
            |now: &GroupStatus| matches!(now.protocol, Some(Protocol::Raft { role: "shutdown", .. }));
        // An error means that nobody publishes any more, which comes to the same.
        let _ = status.wait_for(has_ended).await;
        let why = status.borrow().not_ready_because.clone();
        let why = why.as_deref().unwrap_or("reason unknown");
        // The error that came first may be an internal one: what people have to look at is named in any case.
        format!("openraft has shut down: {why} (its data directory is {})", self.data)
    }

    /// Lets another member lead, if this one does: what is asked of it meanwhile waits a few milliseconds.
    pub async fn hand_over(&self) {
        let Leaving { view, proposer } = &self.leaving;
        let handed_over = transfer_leadership(view, proposer);
        if timeout(GRACE, handed_over).await.is_err() {
            tracing::warn!("can't transfer leadership: requests in flight did not finish");
        }
    }

    /// Stops gracefully: hands over, takes nothing new, finishes what is under way, makes the state durable.
    ///
    /// # Errors
    /// The state could not be made durable. Nothing acknowledged is lost by that: the log has it.
    pub async fn stop(self) -> Result<(), ReplicaError> {
        self.hand_over().await;
        self.closing.cancel();
        self.callers.close();
        if timeout(GRACE, self.callers.wait()).await.is_err() {
            tracing::warn!("stopping with commands or queries in flight");
        }
        let Running { raft, leaving, roster, stop, tasks, sync, .. } = self;
        drop((leaving, roster));
        shut_down(&raft, &stop, &tasks).await;
        runtime::blocking(sync).await.unwrap_or(Ok(()))
    }

    /// Builds a snapshot now, and shortens the log to what came after it; without this, both happen as the log grows.
    ///
    /// # Errors
    /// The member is stopping.
    pub fn compact(&self) -> impl Future<Output = Result<(), Failure>> + Send + use<> {
        let (raft, one_at_a_time) = (self.raft.clone(), Arc::clone(&self.compacting));
        async move {
            let stopping = || Failure::Unavailable("this node is stopping".into());
            let _one_at_a_time = one_at_a_time.lock().await;
            let mut metrics = raft.metrics();
            let target = metrics.borrow_watched().last_applied;
            loop {
                let before = metrics.borrow_watched().snapshot;
                if before >= target {
                    break;
                }
                raft.trigger().snapshot().await.map_err(|_| stopping())?;
                // One that was being built already may end before the target, and openraft builds no other meanwhile.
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

    /// Stops at once, as if the process had died: what is under way is cut off, nothing more is made durable.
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

/// What a member has on its disk, loaded.
pub(crate) struct Loaded {
    /// What to call the disk when it has to be complained of.
    pub(crate) path: String,
    /// Its random id.
    pub(crate) disk: u128,
    pub(crate) log: LogStore,
    pub(crate) replica: Replica,
    /// Where snapshots are collected that arrive.
    pub(crate) scratch: PathBuf,
}

/// Loads what is on disk, on a thread that may block.
async fn load(kind: MachineKind, directory: Directory) -> Result<Loaded, StartError> {
    let loaded = tokio::task::spawn_blocking(move || {
        let path = directory.path().display().to_string();
        let log_failed = |why| StartError::Log { directory: path.clone(), why };
        let state_failed = |why| StartError::State { directory: path.clone(), why };
        let replica = Replica::open(kind, directory.state()).map_err(state_failed)?;
        let log = directory.log();
        let applied = applied_index(replica.position().as_deref());
        if rules::differ(kind.rules, &log) && has_unapplied(&log, applied).map_err(log_failed)? {
            return Err(Unapplied { directory: path }.into());
        }
        follow_rules(kind.rules, &log, &replica).map_err(log_failed)?;
        let log = LogStore::open(log).map_err(log_failed)?;
        let scratch = directory.scratch().map_err(|error| state_failed(error.into()))?;
        Ok(Loaded { disk: directory.disk().as_u128(), log, replica, scratch, path })
    });
    loaded.await.map_err(|error| StartError::CutOff(error.to_string()))?
}

/// Purges the log of what was applied, if that was by other rules. See [`crate::rules`]. Blocks.
fn follow_rules(rules: rules::Rules, log: &Log, replica: &Replica) -> Result<(), String> {
    let mut batch = LogBatch { meta: vec![rules::kept(rules)], ..LogBatch::default() };
    if rules::differ(rules, log) {
        let state = replica.sync().map_err(|error| error.to_string())?;
        let state = state.and_then(|bytes| pb::AppliedPosition::decode(&*bytes).ok());
        let applied = state.and_then(|state| state.log_id);
        if let Some(applied) = applied.filter(|applied| log.purged() < Some(position(applied.index))) {
            batch.purge_upto = Some(position(applied.index));
            batch.meta.push((PURGED, Some(applied.encode_to_vec())));
        }
        // A new disk has no recorded version, which reads as the first one, but it has applied nothing.
        if applied.is_some() {
            tracing::info!(
                version = rules.own,
                ?applied,
                "the state-machine version changed since the last start"
            );
        }
    }
    log.write(batch).and_then(|()| log.sync()).map_err(|error| error.to_string())
}

/// Whether the log holds commands beyond what was applied. Blocks.
fn has_unapplied(log: &Log, applied: u64) -> Result<bool, String> {
    let entries = read_from_disk(log, applied + 1, u64::MAX - 1, usize::MAX)?;
    Ok(entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Normal(_))))
}

/// A member that died when a snapshot had just taken the place of its state may have a log that ends before that. openraft purges such a
/// log, but for one that ends with an entry of a later term, which was never committed: what comes next would leave a gap, at each start.
pub(super) async fn close_gap(mut log: LogStore, machine: &mut StateMachineStore) -> std::io::Result<()> {
    let (applied, _) = machine.applied_state().await?;
    let last = log.get_log_state().await?.last_log_id;
    match applied.filter(|applied| last.is_some_and(|last| last.index < applied.index)) {
        Some(applied) => log.purge(applied).await,
        None => Ok(()),
    }
}

/// Starts a member: loads its data, and takes part in the group from then on. The service has to be mounted at the
/// member's address; a group of which all members are new is founded as soon as all run.
///
/// # Errors
/// The data can't be used, or the options don't fit together.
pub async fn start(
    kind: MachineKind,
    options: RaftOptions,
) -> Result<(GroupHandle, RaftPeerService, Running), StartError> {
    start_with(kind, options, PeerOptions::default()).await
}

/// As [`start`], with options for the links to the peers.
///
/// # Errors
/// As [`start`].
pub async fn start_with(
    kind: MachineKind,
    options: RaftOptions,
    peers: PeerOptions,
) -> Result<(GroupHandle, RaftPeerService, Running), StartError> {
    let RaftOptions { cluster, me, members, directory, calls_max } = options;
    if !members.contains_key(&me) {
        return Err(StartError::NoSuchMember { me, members: members.len() });
    }
    let loaded = load(kind, directory).await?;
    let (handle, service, running) =
        start_loaded(cluster, (me, members), loaded, Arc::new(Tcp(peers.dialer)), peers.timing, calls_max)
            .await?;
    Ok((handle, service.server(), running))
}

/// Starts a member in its seat with what is loaded, on a network of any kind.
pub(crate) async fn start_loaded(
    cluster: String,
    (seat, members): (usize, Seats),
    loaded: Loaded,
    dial: Arc<dyn Dial>,
    timing: Timing,
    calls_max: usize,
) -> Result<(GroupHandle, PeerService, Running), StartError> {
    let Loaded { path, disk, log, replica, scratch } = loaded;
    let log_failed = |why| StartError::Log { directory: path.clone(), why };
    let (publish_applied, applied) = watch::channel(0);
    let mut machine =
        StateMachineStore::new(replica.clone(), log.clone(), publish_applied).map_err(log_failed)?;
    let me = NodeId::new(seat, disk);
    AnotherPlace::check(&path, machine.seat_of_disk(me), seat)?;
    let rules = replica.kind().rules.own;
    let background = Background { stop: CancellationToken::new(), tasks: TaskTracker::new() };
    let (group, hooks) = (machine.group(), Box::new(SameGroup(machine.group())));
    let handshake = Handshake { cluster: cluster.clone(), protocol: "raft", rules, me, hooks };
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
    let raft = Raft::new(me, Arc::new(config), network, log.clone(), machine).await;
    let raft = raft.map_err(|error| log_failed(error.to_string()))?;
    let (view, follow) = View::new(me, raft.clone(), links.clone(), replica.clock().clone(), removed);
    let (proposer, propose) = Proposer::new(view.clone());
    let read_index = ReadIndex { view: view.clone(), log: log.clone(), followers: Arc::clone(&followers) };
    let terms = Arc::new(parking_lot::Mutex::new(Terms::new(
        view.me,
        log.vote().map_or(0, |vote| vote.leader_id.term),
    )));
    let election = ElectionTimer::new(view.clone(), log.clone(), Arc::clone(&terms));

    let closing = CancellationToken::new();
    let (command_queue, commands) = mpsc::channel::<Command>(calls_max.max(1));
    let (query_queue, queries) = mpsc::channel::<Query>(calls_max.max(1));
    let (publisher, status) = Publisher::new(links.clone(), path.clone());
    let diagnostics = publisher.diagnostics();
    let report = StatusReport {
        view: view.clone(),
        log: log.clone(),
        applied: applied.clone(),
        group,
        terms,
        publisher,
    };
    report.publish();
    links.keep(&members.iter().map(|(seat, (_, address))| (*seat, *address)).collect());
    let roster = Roster::new(view.clone(), proposer.clone(), read_index.clone());
    background.spawn(follow);
    background.spawn(propose);
    background.spawn(election.clone().run());
    background.spawn(bootstrap::run(view.clone(), members.clone()));
    background.spawn(address_book::follow(view.clone(), members));
    background.spawn(reconcile::run(view.clone(), roster.clone(), Arc::clone(&followers)));
    background.spawn(report.run());
    let (kind, sink) = (replica.kind(), Sink::new(scratch));
    let snapshots =
        SnapshotReceiver { view: view.clone(), log: log.clone(), kind, sink, installing: Arc::default() };
    let upkeep = Upkeep {
        view: view.clone(),
        log: log.clone(),
        replica: replica.clone(),
        proposer: proposer.clone(),
        followers,
        snapshots: snapshots.sink.clone(),
    };
    background.spawn(upkeep.run());
    let leaving = Leaving { view: view.clone(), proposer: proposer.clone() };
    let callers = TaskTracker::new();
    let reads = Reads::new(view.clone(), read_index.clone(), applied, replica.clone());
    let serve_commands = commands::run(view.clone(), proposer.clone(), commands, closing.clone());
    runtime::spawn(callers.track_future(background.until_stopped(serve_commands)));
    let serve_queries = reads.run(queries, closing.clone());
    runtime::spawn(callers.track_future(background.until_stopped(serve_queries)));

    let history = Default::default();
    let service =
        Service { view, log, election, roster: roster.clone(), proposer, read_index, snapshots, history };
    let service = PeerService::new(links, service);
    let summed = replica.clone();
    let sum = move |index| summed.checksum_at(index, applied_index);
    let handle =
        GroupHandle::new(replica.kind().check, command_queue, query_queue, status.clone(), Arc::new(sum));
    let handle = replica.attach(handle.with_diagnostics(diagnostics), applied_index);
    let sync = Box::new(move || replica.sync().map(drop));
    let Background { stop, tasks } = background;
    Ok((
        handle,
        service,
        Running {
            raft,
            status,
            data: path,
            leaving,
            roster,
            closing,
            stop,
            callers,
            tasks,
            compacting: Arc::default(),
            sync,
        },
    ))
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
