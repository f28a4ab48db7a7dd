//! The broadcast group: a thin shell around the pure protocol of `agora_broadcast`.
//!
//! One task owns the protocol (`driver`). Around it, each with a bounded queue:
//! - `persist`, `records`: the protocol's writes in the WAL; `restore` reads them back;
//! - `applier`, a thread: applies committed slots to the replica, and answers clients;
//! - `reader`, threads: answer queries once their slot is applied;
//! - `direct`: the little things of both, which the driver does itself;
//! - `state_sync`, a thread: makes the state durable now and then, so that the log can be purged;
//! - `inbox`, `outbox`, `wire`: messages over the links; `faults` are injected there;
//! - `handshake`, `whereabouts`: the address book, with the members that have moved;
//! - `donor`, `fetcher`: snapshots, for a member that is behind the log;
//! - `recovery`: a new group from what one member of an old one has;
//! - `intake` and `waiting`: commands on their way in, and the clients that wait for their answers;
//! - `maintenance`: what the state machine itself finds worth replicating.
//!
//! What holds: nothing is acknowledged to a client before a majority has it on disk and it is applied here; a disk that fails
//! ends the node (`fatal`); a command whose fate is not known is answered as that and never as done or as refused.

mod applied;
mod applier;
mod clock;
mod direct;
mod donor;
mod driver;
mod event;
mod fatal;
mod faults;
mod fetcher;
mod handshake;
mod inbox;
mod intake;
mod maintenance;
mod outbox;
mod pacer;
mod persist;
mod position;
mod reader;
mod records;
mod recovery;
mod restore;
mod running;
mod state_sync;
mod status_report;
mod waiting;
mod whereabouts;
mod wire;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use agora_broadcast::{Config, DiskId, Member, MemberId};
use agora_storage::{Directory, StorageError};
use futures::FutureExt;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub use crate::peer::PeerService as BroadcastPeerService;
pub use agora_broadcast::Bounds;
pub use faults::LinkFaults;
pub use records::BadRecord;
pub use recovery::{bootstrap, recover};
pub use restore::RestoreError;
pub use running::Running;

use applied::Applied;
use applier::Turn;
use clock::Clock;
use direct::Direct;
use donor::Donor;
use driver::{Driver, Inputs, Outlets};
use fatal::Fatal;
use fetcher::Fetcher;
use handshake::Members;
use inbox::Inbox;
use intake::{Commands, Queries};
use outbox::Outbox;
use persist::Wal;
use status_report::StatusReport;
use waiting::Waiting;
use whereabouts::{Place, Whereabouts};

use crate::peer::{Handshake, Links, NodeId, Pacing, PeerOptions, Tcp};
use crate::place::AnotherPlace;
use crate::replica::ReplicaError;
use crate::snapshot::Sink;
use crate::status::Publisher;
use crate::wal::Writer;
use crate::{GroupHandle, MachineKind, Replica, Unapplied, rules};

/// Messages from peers that wait for the driver; when it is full, peers are held back.
const EVENTS: usize = 1024;

/// What a member must know to start.
#[derive(Clone, Debug)]
pub struct BroadcastOptions {
    /// The cluster's name: peers of another cluster are refused.
    pub cluster: String,
    /// Which of the members this one is.
    pub me: usize,
    /// All members: their names, and where they are reached.
    pub members: Vec<(String, SocketAddr)>,
    /// How often members had moved when they came to where they are, by their indexes; those are left out that never did.
    pub moves: BTreeMap<usize, u32>,
    /// Where this member keeps its log and its state.
    pub directory: Directory,
    /// Commands, and as many queries, that wait in front of the group; beyond it: overloaded.
    pub calls_max: usize,
    /// What this member does to the messages that it sends, for experiments.
    pub faults: LinkFaults,
    /// The protocol's own bounds; all members must agree on those of requests and slots.
    pub bounds: Bounds,
}

/// Why a member can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The list of members makes no group.
    #[error("a group must have 1 to {max} members, including this node", max = Config::MOST_MEMBERS)]
    Members,
    /// The log can't be restored.
    #[error("the log in {directory} can't be used: {why}{}", StorageError::ways_out(&why.to_string()))]
    Log {
        /// The data directory.
        directory: String,
        /// Why not.
        why: RestoreError,
    },
    /// The state can't be loaded.
    #[error("the state in {directory} can't be loaded: {why}{}", StorageError::ways_out(&why.to_string()))]
    State {
        /// The data directory.
        directory: String,
        /// Why not.
        why: ReplicaError,
    },
    /// The group knows this node's disk in another seat.
    #[error(transparent)]
    Place(#[from] AnotherPlace),
    /// The log holds what the earlier version has not applied.
    #[error(transparent)]
    Unapplied(#[from] Unapplied),
    /// The system gives no thread.
    #[error("can't start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// Starts a member: restores it from its disk, and opens links to its peers. Blocks while it reads the disk, so call it where
/// that does no harm, but within a tokio runtime. The peer service must be mounted at this member's address.
///
/// # Errors
/// See [`StartError`]; nothing runs then.
pub fn start(
    kind: MachineKind,
    options: BroadcastOptions,
) -> Result<(GroupHandle, BroadcastPeerService, Running), StartError> {
    start_with(kind, options, PeerOptions::default())
}

/// As [`start`], with options for the links to the peers.
///
/// # Errors
/// As [`start`].
pub fn start_with(
    kind: MachineKind,
    options: BroadcastOptions,
    peers: PeerOptions,
) -> Result<(GroupHandle, BroadcastPeerService, Running), StartError> {
    let whereabouts = whereabouts(&options)?;
    let (me, members) = (MemberId(number(options.me)?), number(options.members.len())?);
    let path = options.directory.path().display().to_string();
    let log_failed = |why| StartError::Log { directory: path.clone(), why };
    let state_failed = |why| StartError::State { directory: path.clone(), why };
    let log = options.directory.log();
    let sink = Sink::new(options.directory.scratch().map_err(|error| state_failed(error.into()))?);
    let replica = Replica::open(kind, options.directory.state()).map_err(state_failed)?;
    if rules::differ(kind.rules, &log) {
        // What was applied is about to be dropped from the log.
        replica.sync().map_err(state_failed)?;
    }
    let position = replica.position();
    let slot = position::slot(position.as_deref());
    let disk = DiskId(options.directory.disk().as_u128());
    let applied = position.as_deref().and_then(position::read);
    let durable = restore::restore(&log, kind.rules, disk, members, applied).map_err(|why| match why {
        RestoreError::Unapplied => Unapplied { directory: path.clone() }.into(),
        why => log_failed(why),
    })?;
    AnotherPlace::check(&path, restore::seat_of_disk(&durable), options.me)?;
    tracing::info!(
        incarnation = durable.incarnation.0,
        %disk,
        group = %durable.base.members.group,
        epoch = %durable.accepted,
        applied = slot.0,
        entries = durable.entries.len(),
        "restored"
    );

    let stop = CancellationToken::new();
    let (fatal, alarm) = Fatal::new();
    let applied = Applied::new(slot);
    let writer = Arc::new(Writer::spawn(Arc::new(log))?);
    let log = Wal::new(Arc::clone(&writer), fatal.clone());
    let turn = Turn::default();
    let (applier, applier_thread) =
        applier::start(replica.clone(), applied.clone(), turn.clone(), fatal.clone())?;
    let (readers, mut threads) = reader::start(&replica, &applied, &fatal)?;
    let (state_sync, sync_thread) = state_sync::start(replica.clone(), applied.clone(), fatal.clone())?;
    threads.extend([applier_thread, sync_thread]);

    let (events_in, events) = mpsc::channel(EVENTS);
    let (commands_in, commands) = mpsc::channel(options.calls_max.max(1));
    let (queries_in, queries) = mpsc::channel(options.calls_max.max(1));
    let names: Vec<_> = options.members.iter().map(|(name, _)| name.clone()).collect();
    let hooks = Members {
        me: options.me,
        names: names.clone(),
        whereabouts: whereabouts.clone(),
        events: events_in.clone(),
    };
    let handshake = Handshake {
        cluster: options.cluster,
        protocol: "broadcast",
        rules: kind.rules.own,
        me: NodeId::new(options.me, disk.0),
        hooks: Box::new(hooks),
    };
    let links = Links::new(handshake, Arc::new(Tcp(peers.dialer)), peers.timing, stop.clone());
    let outbox = Outbox::new(links.clone(), options.me, members.into(), &options.faults);
    let (publisher, status_out) = Publisher::new(links.clone(), path);
    let diagnostics = publisher.diagnostics();
    let status = StatusReport::new(names, whereabouts.clone(), publisher);
    let (snapshots, wanted) = mpsc::channel(1);
    let fetcher = Fetcher { links: links.clone(), sink, applier: applier.clone(), events: events_in.clone() };
    let donor = Donor::new(replica.clone(), events_in.clone(), members.into());
    let service =
        BroadcastPeerService::new(links.clone(), Inbox { events: events_in, donor: Arc::clone(&donor) });
    let clock = Clock::start();
    let waiting = Waiting::new(me, durable.incarnation);
    // The driver paces the read rounds.
    let bounds = Bounds { max_read_rounds: Pacing::WINDOW_MAX, ..options.bounds };
    let config = Config { seed: rand::random(), bounds, ..Config::new(me, members) };
    #[cfg(feature = "breakable")]
    let config = Config { broken: broken_rule(), ..config };
    let member = Member::new(config, durable, clock.now());
    let (queries, commands) = (Queries::new(queries), Commands::new(commands));
    let inputs = Inputs { events, commands, queries, state_durable: state_sync.durable.clone() };
    let direct = Direct { replica: replica.clone(), applied: applied.clone(), turn, fatal: fatal.clone() };
    let outlets = Outlets { log, applier, readers, direct: Some(direct), outbox, snapshots, status };
    let driver = Driver::new(member, waiting, clock, applied, inputs, outlets);

    let group = GroupHandle::new(kind.check, commands_in, queries_in, status_out, checksum(&replica));
    let group = replica.attach(group.with_diagnostics(diagnostics), |position| position::slot(position).0);
    let maintenance = maintenance::run(replica, group.clone(), options.me, stop.clone());
    let tasks = vec![
        maintenance.boxed(),
        fetcher.run(wanted).boxed(),
        donor.expire().boxed(),
        whereabouts.direct(links).boxed(),
    ];
    let running = Running::start(driver, tasks, writer, state_sync, threads, (fatal, alarm), stop);
    Ok((group, service, running))
}

/// The rule that a sabotaged process does not keep.
#[cfg(feature = "breakable")]
fn broken_rule() -> Option<agora_broadcast::Rule> {
    use agora_broadcast::Rule;
    use agora_sabotage::Promise;
    agora_sabotage::breaks(Promise::WholeEpochs).then_some(Rule::NeverClaimWithLess)
}

fn whereabouts(options: &BroadcastOptions) -> Result<Whereabouts, StartError> {
    let count = number(options.members.len())?;
    if options.me >= options.members.len() || count > Config::MOST_MEMBERS {
        return Err(StartError::Members);
    }
    let moves = |index: &usize| options.moves.get(index).copied().unwrap_or_default();
    let place = |(index, (_, address)): (usize, &(String, SocketAddr))| Place {
        address: *address,
        moves: moves(&index),
    };
    let places = options.members.iter().enumerate().map(place).collect();
    Whereabouts::new(options.me, places).ok_or(StartError::Members)
}

fn number(index: usize) -> Result<u16, StartError> {
    u16::try_from(index).map_err(|_| StartError::Members)
}

fn checksum(replica: &Replica) -> Arc<dyn Fn(u64) -> (u64, u32) + Send + Sync> {
    let replica = replica.clone();
    Arc::new(move |slot| replica.checksum_at(slot, |position| position::slot(position).0))
}
