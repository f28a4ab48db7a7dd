//! The broadcast group: the I/O shell around the pure protocol of `agora_broadcast`.
//!
//! One task, `driver`, owns the protocol. Bounded queues connect it to the rest.
//!
//! | module | job |
//! |---|---|
//! | `intake`, `pending` | queued calls; requests in flight |
//! | `persist`, `records`, `restore` | writing, encoding and replaying the WAL |
//! | `applier`, `reader`, `inline` | threads that apply slots and answer queries; the fast path past them |
//! | `state_sync`, `maintenance` | periodic fsync of the state; maintenance commands |
//! | `inbox`, `outbox`, `wire`, `faults` | messages, their encoding, and fault injection |
//! | `handshake`, `address_book` | peer admission; addresses of moved members |
//! | `membership` | adding and removing members; their names and addresses |
//! | `donor`, `fetcher` | snapshots for a member that is behind the log |
//! | `recovery` | a new group from one surviving member |
//!
//! Invariants:
//!
//! - A command is acknowledged only once it is durable on a quorum and applied locally.
//! - A command with an unknown outcome is never reported as applied or rejected.
//! - A disk failure stops the node (`fatal`).

mod address_book;
mod applied;
mod applier;
mod clock;
mod donor;
mod driver;
mod event;
mod fatal;
mod faults;
mod fetcher;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod handshake;
mod inbox;
mod inline;
mod intake;
mod maintenance;
mod membership;
mod outbox;
mod pacer;
mod pending;
mod persist;
mod position;
mod reader;
mod records;
mod recovery;
mod restore;
mod running;
mod state_sync;
mod status_report;
mod wire;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agora_broadcast::{Config, DiskId, Member, MemberId, Slot};
use agora_net::HostPort;
use agora_storage::{Directory, StorageError};
use futures::FutureExt;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub use crate::peer::PeerService as BroadcastPeerService;
pub use crate::restore_error::{BadRecord, RestoreError};
pub use agora_broadcast::Bounds;
pub use faults::LinkFaults;
pub use recovery::{bootstrap, bootstrap_with_ids, recover, recover_with_ids};
pub use running::Running;

use address_book::{AddressBook, Location};
use applied::Applied;
use applier::ApplyLock;
use clock::Clock;
use donor::Donor;
use driver::{Driver, Inputs, Sinks};
use fatal::Fatal;
use fetcher::Fetcher;
use handshake::Members;
use inbox::Inbox;
use inline::Inline;
use intake::{Commands, Queries};
use membership::{Identity, Resizer, STORED_VIEW, SharedView, Tracker, View};
use outbox::Outbox;
use pending::Pending;
use persist::Wal;
use status_report::StatusReport;

use crate::handle::GroupHandle;
use crate::machine::MachineKind;
use crate::machine_version::{self, Unapplied};
use crate::member_order::AnotherPlace;
use crate::peer::{Handshake, Links, NodeId, Pacing, PeerOptions, Tcp};
use crate::replica::{Replica, ReplicaError};
use crate::snapshot::Sink;
use crate::status::Publisher;
use crate::wal::Writer;

/// Capacity of the driver's event queue. A full queue applies backpressure to peers.
const EVENTS: usize = 1024;

/// How long an empty node listens before it takes part in a bootstrap. The members of an existing group redial it
/// at least every 300 ms, and reveal that its cluster file is stale.
const LISTEN_ON_LOOPBACK: Duration = Duration::from_millis(400);
/// Across machines, their attempt may be waiting for one that was down.
const LISTEN: Duration = Duration::from_secs(3);

/// Configuration of a broadcast member.
#[derive(Clone, Debug)]
pub struct BroadcastOptions {
    /// The cluster's name: peers of another cluster are refused.
    pub cluster: String,
    /// This member's index in `members`.
    pub me: usize,
    /// Name and [interned](agora_net::HostPort::intern) address of every member.
    pub members: Vec<(String, SocketAddr)>,
    /// Move counts by member id. Members that never moved are omitted.
    pub moves: BTreeMap<usize, u32>,
    /// The data directory.
    pub directory: Directory,
    /// Capacity of the command queue, and of the query queue. Further calls fail as overloaded.
    pub calls_max: usize,
    /// Faults to inject into outgoing messages.
    pub faults: LinkFaults,
    /// The protocol's own bounds; all members must agree on those of requests and slots.
    pub bounds: Bounds,
}

/// Why a member can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The member list is empty, lacks this member, or has an id out of range.
    #[error("a group must have 1 to {max} members, including this node, with member ids below {max}", max = Config::MOST_MEMBERS)]
    Members,
    /// The log can't be restored.
    #[error("the log in {directory} can't be used: {why}{}", StorageError::ways_out(&why.to_string()))]
    Log {
        /// The data directory.
        directory: String,
        /// The cause.
        why: RestoreError,
    },
    /// The state can't be loaded.
    #[error("the state in {directory} can't be loaded: {why}{}", StorageError::ways_out(&why.to_string()))]
    State {
        /// The data directory.
        directory: String,
        /// The cause.
        why: ReplicaError,
    },
    /// This node's disk belongs to another member id.
    #[error(transparent)]
    Place(#[from] AnotherPlace),
    /// The log has commands that the previous state-machine version did not apply.
    #[error(transparent)]
    Unapplied(#[from] Unapplied),
    /// A thread could not be spawned.
    #[error("can't start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// Restores a member from its disk and connects it to its peers. The caller must serve the returned peer
/// service at this member's address. Blocks on disk reads, and needs a tokio runtime.
///
/// # Errors
/// See [`StartError`]. Nothing is left running.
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
    let ids = Vec::from_iter(0..options.members.len());
    start_with_ids(kind, options, &ids, peers)
}

/// As [`start_with`], where `ids` are the ascending member ids of `options.members`, which may have gaps.
///
/// # Errors
/// As [`start`].
pub fn start_with_ids(
    kind: MachineKind,
    options: BroadcastOptions,
    ids: &[usize],
    peers: PeerOptions,
) -> Result<(GroupHandle, BroadcastPeerService, Running), StartError> {
    let ids = member_ids(ids, options.members.len()).ok_or(StartError::Members)?;
    let me = *ids.get(options.me).ok_or(StartError::Members)?;
    let (view, address_book) = read_file(me, &ids, &options)?;
    let (own_id, members) = (usize::from(me.0), Config::MOST_MEMBERS);
    let path = options.directory.path().display().to_string();
    let log_failed = |why| StartError::Log { directory: path.clone(), why };
    let state_failed = |why| StartError::State { directory: path.clone(), why };
    let log = options.directory.log();
    let sink = Sink::new(options.directory.scratch().map_err(|error| state_failed(error.into()))?);
    let replica = Replica::open(kind, options.directory.state()).map_err(state_failed)?;
    if machine_version::is_incompatible(kind.version, &log) {
        // The applied entries are about to be purged.
        replica.sync().map_err(state_failed)?;
    }
    let position = replica.position();
    let slot = position::slot(position.as_deref());
    let disk = DiskId(options.directory.disk().as_u128());
    let applied = position.as_deref().and_then(position::read);
    let durable = restore::restore(&log, kind.version, disk, members, applied).map_err(|why| match why {
        RestoreError::Unapplied => Unapplied { directory: path.clone() }.into(),
        why => log_failed(why),
    })?;
    AnotherPlace::check(&path, restore::member_of_disk(&durable), own_id)?;
    let stored_view = log.meta(STORED_VIEW);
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
    let (fatal, errors) = Fatal::new();
    let applied = Applied::new(slot);
    let writer = Arc::new(Writer::spawn(Arc::new(log))?);
    let log = Wal::new(Arc::clone(&writer), fatal.clone());
    let apply_lock = ApplyLock::default();
    let (applier, applier_thread) =
        applier::start(replica.clone(), applied.clone(), apply_lock.clone(), fatal.clone())?;
    let (readers, mut threads) = reader::start(&replica, &applied, &fatal)?;
    let (state_sync, sync_thread) = state_sync::start(replica.clone(), applied.clone(), fatal.clone())?;
    threads.extend([applier_thread, sync_thread]);

    let (events_in, events) = mpsc::channel(EVENTS);
    let (commands_in, commands) = mpsc::channel(options.calls_max.max(1));
    let (queries_in, queries) = mpsc::channel(options.calls_max.max(1));
    let hooks = Members { view: view.clone(), address_book: address_book.clone(), events: events_in.clone() };
    let handshake = Handshake {
        cluster: options.cluster,
        protocol: "broadcast",
        version: kind.version.own,
        me: NodeId::new(own_id, disk.0),
        hooks: Box::new(hooks),
    };
    let links = Links::new(handshake, Arc::new(Tcp(peers.dialer)), peers.timing, stop.clone());
    let outbox = Outbox::new(links.clone(), own_id, &options.faults);
    let (publisher, status_out) = Publisher::new(links.clone(), path, sink.progress());
    let diagnostics = publisher.diagnostics();
    let status = StatusReport::new(view.clone(), address_book.clone(), publisher);
    let (snapshots, wanted) = mpsc::channel(1);
    let fetcher = Fetcher { links: links.clone(), sink, applier: applier.clone(), events: events_in.clone() };
    let donor = Donor::new(replica.clone(), events_in.clone(), members.into());
    let clock = Clock::start();
    let pending = Pending::new(me, durable.incarnation);
    // The driver paces the read rounds.
    let bounds = Bounds { max_read_rounds: Pacing::WINDOW_MAX, ..options.bounds };
    let config = Config { seed: rand::random(), bounds, ..Config::new(me, members) };
    #[cfg(feature = "breakable")]
    let config = Config { broken: broken_rule(), ..config };
    let mut member = Member::resizable(config, &ids, durable, clock.now());
    let is_loopback = options.members.iter().all(|(_, address)| HostPort::from(*address).is_loopback());
    member.defer_bootstrap(clock.now().monotonic + if is_loopback { LISTEN_ON_LOOPBACK } else { LISTEN });
    let tracker = Tracker::new(view.clone(), stored_view, &member);
    let (queries, commands) = (Queries::new(queries), Commands::new(commands));
    let inputs = Inputs { events, commands, queries, state_durable: state_sync.durable.clone() };
    let inline =
        Inline { replica: replica.clone(), applied: applied.clone(), apply_lock, fatal: fatal.clone() };
    let sinks = Sinks { log, applier, readers, inline: Some(inline), outbox, snapshots, status, tracker };
    let driver = Driver::new(member, pending, clock, applied, inputs, sinks);

    let group = GroupHandle::new(kind.check, commands_in, queries_in, status_out, checksum(&replica));
    let group = replica.attach(group.with_diagnostics(diagnostics), |position| position::slot(position).0);
    let resizer =
        Resizer::new(group.clone(), view.clone(), address_book.clone(), links.clone(), events_in.clone());
    let inbox = Inbox { events: events_in, donor: Arc::clone(&donor), resizer: Arc::new(resizer) };
    let group = group.with_resize(Arc::<Resizer>::clone(&inbox.resizer));
    let service = BroadcastPeerService::new(links.clone(), inbox);
    let (alarm, on_alarm) = (replica.alarm(), fatal.clone());
    let maintenance = maintenance::run(replica, group.clone(), own_id, stop.clone());
    let tasks = vec![
        alarm.raised().map(move |why| on_alarm.raise(why)).boxed(),
        maintenance.boxed(),
        fetcher.run(wanted).boxed(),
        donor.expire().boxed(),
        address_book.update_links(view, links).boxed(),
    ];
    let running = Running::start(driver, tasks, writer, state_sync, threads, (fatal, errors), stop);
    Ok((group, service, running))
}

/// The safety rule that a sabotaged process violates.
#[cfg(feature = "breakable")]
fn broken_rule() -> Option<agora_broadcast::Rule> {
    use agora_broadcast::Rule;
    use agora_sabotage::Promise;
    agora_sabotage::breaks(Promise::WholeEpochs).then_some(Rule::NeverClaimWithLess)
}

/// `None` unless there are `count` ids, ascending and in range.
fn member_ids(ids: &[usize], count: usize) -> Option<Vec<MemberId>> {
    let in_range = |id: &usize| u16::try_from(*id).ok().filter(|id| *id < Config::MOST_MEMBERS).map(MemberId);
    let is_valid = ids.len() == count && ids.is_sorted_by(|one, next| one < next);
    ids.iter().map(in_range).collect::<Option<_>>().filter(|_| is_valid)
}

/// The members as the cluster file has them.
fn read_file(
    me: MemberId,
    ids: &[MemberId],
    options: &BroadcastOptions,
) -> Result<(SharedView, AddressBook), StartError> {
    let (mut identities, mut locations) = (BTreeMap::new(), BTreeMap::new());
    for (id, (name, address)) in ids.iter().zip(&options.members) {
        let moves = options.moves.get(&id.0.into()).copied().unwrap_or_default();
        identities
            .insert(*id, Identity { name: name.clone(), address: (*address).into(), enrolled: Slot(0) });
        locations.insert(*id, Location { address: (*address).into(), moves });
    }
    let address_book = AddressBook::new(me, locations).ok_or(StartError::Members)?;
    Ok((SharedView::new(View::new(me, identities)), address_book))
}

fn checksum(replica: &Replica) -> Arc<dyn Fn(u64) -> (u64, u32) + Send + Sync> {
    let replica = replica.clone();
    Arc::new(move |slot| replica.checksum_at(slot, |position| position::slot(position).0))
}
