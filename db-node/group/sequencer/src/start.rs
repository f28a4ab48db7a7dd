//! Restores a member from its disk, and connects its parts.

use std::collections::BTreeMap;
use std::sync::Arc;

use agora_broadcast::{Bounds, Config, DiskId, Member, MemberId, Slot};
use agora_group_replica::handle::GroupHandle;
use agora_group_replica::machine::MachineKind;
use agora_group_replica::membership::{AnotherPlace, MemberOptions, Peers, bootstrap_delay};
use agora_group_replica::peer::{Handshake, Links, NodeId, Notes, Pacing, PeerService, Stamps, Tcp};
use agora_group_replica::replica::{Replica, ReplicaError};
use agora_group_replica::snapshot::Sink;
use agora_group_replica::status::Publisher;
use agora_group_replica::wal::Writer;
use agora_net::faults::LinkFaults;
use futures::FutureExt;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::address_book::{AddressBook, Location};
use crate::applied::Applied;
use crate::applier::{self, ApplyLock};
use crate::donor::Donor;
use crate::driver::{Clock, Driver, Inputs, Sinks};
use crate::event::LogReader;
use crate::fatal::Fatal;
use crate::fetcher::Fetcher;
use crate::handshake::Members;
use crate::inbox::Inbox;
use crate::inline::Inline;
use crate::intake::{Commands, Queries};
use crate::membership::{Identity, STORED_VIEW, SharedView, Tracker, View};
use crate::outbox::Outbox;
use crate::pending::Pending;
use crate::persist::Wal;
use crate::resizer::Resizer;
use crate::restore::{self, RestoreError};
use crate::running::Running;
use crate::status_report::StatusReport;
use crate::{lineage, maintenance, position, reader, state_sync};

/// Capacity of the driver's event queue. A full queue applies backpressure to peers.
const EVENTS: usize = 1024;

/// What only a broadcast member is configured with.
#[derive(Clone, Debug)]
pub struct BroadcastSettings {
    /// Move counts by member id. Members that never moved are omitted.
    pub moves: BTreeMap<usize, u32>,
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
    #[error("the log in {directory} can't be used: {why}{}", why.remedies())]
    Log {
        /// The data directory.
        directory: String,
        /// The cause.
        why: RestoreError,
    },
    /// The state can't be loaded.
    #[error("the state in {directory} can't be loaded: {why}{}", why.remedies())]
    State {
        /// The data directory.
        directory: String,
        /// The cause.
        why: ReplicaError,
    },
    /// This node's disk belongs to another member id.
    #[error(transparent)]
    Place(#[from] AnotherPlace),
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
    options: MemberOptions,
    settings: BroadcastSettings,
) -> Result<(GroupHandle, PeerService, Running), StartError> {
    let ids = member_ids(&Vec::from_iter(options.members.keys().copied())).ok_or(StartError::Members)?;
    let me = *ids.iter().find(|id| usize::from(id.0) == options.me).ok_or(StartError::Members)?;
    let (view, address_book) = read_file(me, &ids, &options.members, &settings.moves)?;
    let (own_id, members) = (usize::from(me.0), Config::MOST_MEMBERS);
    let path = options.directory.path().display().to_string();
    let log_failed = |why| StartError::Log { directory: path.clone(), why };
    let state_failed = |why| StartError::State { directory: path.clone(), why };
    let log = options.directory.log();
    let sink = Sink::new(options.directory.scratch().map_err(|error| state_failed(error.into()))?);
    let replica = Replica::open(kind, options.directory.state()).map_err(state_failed)?;
    let disk = DiskId(options.directory.disk().as_u128());
    let applied = replica.position().as_deref().and_then(position::read);
    let mut durable = restore::restore(&log, kind, disk, members, applied).map_err(|why| match why {
        RestoreError::Broken(_) | RestoreError::Missing(_) | RestoreError::StateBehindLog { .. } => {
            replica.note_damage(&why.to_string());
            log_failed(why)
        }
        why => log_failed(why),
    })?;
    AnotherPlace::check(&path, restore::member_of_disk(&durable), own_id)?;
    restore::replay_committed(&replica, &log, &mut durable).map_err(state_failed)?;
    lineage::note_start(replica.trail(), &durable);
    replica.unseal().map_err(state_failed)?;
    let slot = position::slot(replica.position().as_deref());
    let stamps = Stamps::open(&log).map_err(|error| log_failed(error.into()))?;
    let notes = Notes::new(Some(stamps), replica.trail().clone());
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
    let log = Wal::new(Arc::clone(&writer), replica.trail().clone(), fatal.clone());
    let apply_lock = ApplyLock::default();
    let (applier, applier_thread) =
        applier::start(replica.clone(), applied.clone(), apply_lock.clone(), fatal.clone())?;
    let (readers, mut threads) = reader::start(&replica, &applied, &fatal)?;
    let (state_sync, sync_thread) = state_sync::start(replica.clone(), applied.clone(), fatal.clone())?;
    threads.extend([applier_thread, sync_thread]);

    let (events_in, events) = mpsc::channel(EVENTS);
    let hooks = Members { view: view.clone(), address_book: address_book.clone(), events: events_in.clone() };
    let handshake = Handshake {
        cluster: options.cluster,
        protocol: "broadcast",
        rules: kind.rules,
        me: NodeId::new(own_id, disk.0),
        hooks: Box::new(hooks),
        notes,
    };
    let links =
        Links::new(handshake, Arc::new(Tcp(options.peers.dialer)), options.peers.timing, stop.clone());
    let outbox = Outbox::new(links.clone(), own_id, &settings.faults);
    let publisher = Publisher::new(links.clone(), path, sink.progress(), replica.clock().clone());
    let (group, commands, queries) =
        replica.handle(options.calls_max, &publisher, |position| position::slot(position).0);
    let group = group.with_controls(&publisher).with_log(Arc::new(LogReader(events_in.clone())));
    let status = StatusReport::new(view.clone(), address_book.clone(), publisher);
    let (snapshots, wanted) = mpsc::channel(1);
    let fetcher = Fetcher { links: links.clone(), sink, applier: applier.clone(), events: events_in.clone() };
    let donor = Donor::new(replica.clone(), events_in.clone(), members.into());
    let clock = Clock::start();
    let pending = Pending::new(me, durable.incarnation);
    // The driver paces the read rounds.
    let bounds = Bounds { max_read_rounds: Pacing::WINDOW_MAX, ..settings.bounds };
    let config = Config { seed: rand::random(), bounds, ..Config::new(me, members) };
    #[cfg(feature = "breakable")]
    let config = Config { broken: broken_rule(), ..config };
    let mut member = Member::resizable(config, &ids, durable, clock.now());
    member.defer_bootstrap(
        clock.now().monotonic + bootstrap_delay(&options.members, options.directory.has_old_data()),
    );
    let tracker = Tracker::new(view.clone(), stored_view, &member);
    let (queries, commands) = (Queries::new(queries), Commands::new(commands));
    let inputs = Inputs {
        events,
        commands,
        queries,
        state_durable: state_sync.durable.clone(),
        retention: group.retention().clone(),
    };
    let inline =
        Inline { replica: replica.clone(), applied: applied.clone(), apply_lock, fatal: fatal.clone() };
    let sinks = Sinks { log, applier, readers, inline: Some(inline), outbox, snapshots, status, tracker };
    let driver = Driver::new(member, pending, clock, applied, inputs, sinks);

    let resizer =
        Resizer::new(group.clone(), view.clone(), address_book.clone(), links.clone(), events_in.clone());
    let inbox = Inbox {
        events: events_in,
        donor: Arc::clone(&donor),
        resizer: Arc::new(resizer),
        alarms: group.alarms().clone(),
    };
    let group = group.with_resize(Arc::<Resizer>::clone(&inbox.resizer));
    let service = PeerService::new(links.clone(), inbox);
    let (alarm, on_alarm) = (replica.alarm(), fatal.clone());
    let maintenance = maintenance::run(replica.clone(), group.clone(), own_id, stop.clone());
    let (noted, wal) = (links.clone(), Arc::clone(&writer));
    let tasks = vec![
        async move { noted.notes().store_stamps(&wal).await }.boxed(),
        group.clone().commit_markers().boxed(),
        alarm.raised().map(move |why| on_alarm.raise(why)).boxed(),
        maintenance.boxed(),
        fetcher.run(wanted).boxed(),
        donor.expire().boxed(),
        address_book.update_links(view, links).boxed(),
    ];
    let running =
        Running::start(driver, tasks, (writer, replica), state_sync, threads, (fatal, errors), stop);
    Ok((group, service, running))
}

/// The safety rule that a sabotaged process violates.
#[cfg(feature = "breakable")]
fn broken_rule() -> Option<agora_broadcast::Rule> {
    use agora_broadcast::Rule;
    use agora_sabotage::Guarantee;
    agora_sabotage::breaks(Guarantee::WholeEpochs).then_some(Rule::NeverClaimWithLess)
}

/// `None` unless the ids are ascending and in range.
pub(crate) fn member_ids(ids: &[usize]) -> Option<Vec<MemberId>> {
    let in_range = |id: &usize| u16::try_from(*id).ok().filter(|id| *id < Config::MOST_MEMBERS).map(MemberId);
    let is_valid = ids.is_sorted_by(|one, next| one < next);
    ids.iter().map(in_range).collect::<Option<_>>().filter(|_| is_valid)
}

/// The members as the cluster file has them.
fn read_file(
    me: MemberId,
    ids: &[MemberId],
    file: &Peers,
    moves: &BTreeMap<usize, u32>,
) -> Result<(SharedView, AddressBook), StartError> {
    let (mut identities, mut locations) = (BTreeMap::new(), BTreeMap::new());
    for (id, (name, address)) in ids.iter().zip(file.values()) {
        let moves = moves.get(&id.0.into()).copied().unwrap_or_default();
        identities.insert(*id, Identity { name: name.clone(), address: address.clone(), enrolled: Slot(0) });
        locations.insert(*id, Location { address: address.clone(), moves });
    }
    let address_book = AddressBook::new(me, locations).ok_or(StartError::Members)?;
    Ok((SharedView::new(View::new(me, identities)), address_book))
}
