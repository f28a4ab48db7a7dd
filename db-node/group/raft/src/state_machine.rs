//! openraft's state machine over a [`Replica`].
//!
//! Applying does not sync the state store. After a crash the log, which is purged only below a snapshot,
//! replays the difference. Building a snapshot therefore only syncs the store.
//!
//! No copy of the state is retained, since it would make every later change copy on write. A follower that
//! needs a snapshot gets the current state.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use agora_group_replica::machine::EmptyState;
use agora_group_replica::replica::{Replica, ReplicaError};
use agora_group_replica::runtime;
use agora_machine::Timestamp;
use agora_proto::raft as pb;
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use prost::Message;
use tokio::sync::watch;

use crate::log::store::LogStore;
use crate::types::{
    LogId, NodeId, Responses, Snapshot, SnapshotData, SnapshotMeta, SnapshotState, StoredMembership,
    TypeConfig,
};
use crate::{group_id, lineage, wire};

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachineStore>;

/// Batches up to this size are applied on the async worker, in under a millisecond for price changes. Queries
/// would wait for them anyway, and the cache misses of another thread cost a sixth more CPU.
const INLINE_COMMANDS_MAX: usize = 256;
/// Large commands, such as reservations with many lines, are too slow to apply inline.
const INLINE_BYTES_MAX: usize = 32 << 10;

/// The decoded position of the replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Progress {
    applied: Option<LogId>,
    membership: StoredMembership,
    time_ms: u64,
    /// See [`group_id`].
    group: u64,
}

impl Progress {
    fn encode(&self) -> Vec<u8> {
        pb::AppliedPosition {
            log_id: self.applied.map(wire::log_id_to_pb),
            membership: Some(wire::stored_membership_to_pb(&self.membership)),
            time_ms: self.time_ms,
            group: self.group,
        }
        .encode_to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Progress, String> {
        let position = pb::AppliedPosition::decode(bytes).map_err(|error| error.to_string())?;
        Ok(Progress {
            applied: position.log_id.map(wire::log_id),
            membership: wire::stored_membership(position.membership).map_err(|malformed| malformed.0)?,
            time_ms: position.time_ms,
            group: position.group,
        })
    }

    /// Decodes a snapshot's position, which must match its metadata.
    fn of(meta: &SnapshotMeta, position: &[u8]) -> Result<Progress, String> {
        let progress = Progress::decode(position)?;
        match progress.applied == meta.last_log_id && progress.membership == meta.last_membership {
            true => Ok(progress),
            false => Err("its position does not match its metadata".into()),
        }
    }
}

/// The log index of a replica's position, or 0 if nothing was applied.
pub(crate) fn applied_index(position: Option<&[u8]>) -> u64 {
    let position = position.and_then(|bytes| pb::AppliedPosition::decode(bytes).ok());
    position.and_then(|position| position.log_id).map_or(0, |id| id.index)
}

#[derive(Debug)]
pub(crate) struct StateMachineStore {
    replica: Replica,
    log: LogStore,
    progress: Progress,
    applied: watch::Sender<u64>,
    /// The group id, shared with the handshake and the status.
    group: Arc<AtomicU64>,
    /// Whether a snapshot has been built or installed since the start.
    has_snapshot: Arc<AtomicBool>,
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ReplicaError> + Send + 'static,
) -> io::Result<T> {
    runtime::blocking(work).await.map_err(io::Error::other)?.map_err(io::Error::other)
}

/// `None` if the batch is too large for the async worker, or could block it.
fn apply_inline(
    replica: &Replica,
    entries: &[(agora_lineage::Entry, Timestamp)],
    commands: &[(Timestamp, Bytes)],
    position: &[u8],
) -> Option<io::Result<Vec<Bytes>>> {
    let each = || commands.iter().map(|(_, command)| command);
    if commands.len() > INLINE_COMMANDS_MAX || each().map(Bytes::len).sum::<usize>() > INLINE_BYTES_MAX {
        return None;
    }
    let locked = replica.lock_inline(each())?;
    // Unwind safety: a panic poisons the replica.
    Some(match catch_unwind(AssertUnwindSafe(|| locked.apply(entries, commands, position.to_vec()))) {
        Ok(applied) => applied.map_err(io::Error::other),
        Err(_) => Err(io::Error::other("the state machine has panicked")),
    })
}

impl StateMachineStore {
    /// Wraps a replica, and publishes its last applied index in `applied`.
    ///
    /// # Errors
    /// The replica's position is malformed, or there is a gap between it and the log.
    pub(crate) fn new(replica: Replica, log: LogStore, applied: watch::Sender<u64>) -> Result<Self, String> {
        let progress = replica.position().map(|bytes| Progress::decode(&bytes)).transpose();
        let progress =
            progress.map_err(|why| format!("the state's position can't be read: {why}"))?.unwrap_or_default();
        let applied_upto = progress.applied.map(|id| id.index);
        let upto = applied_upto.unwrap_or_default();
        if let Some(purged) = log.purged().filter(|purged| applied_upto < Some(*purged)) {
            let why = format!(
                "its entries up to {purged} were purged, but the state was applied up to {upto} only; the disk has lost data"
            );
            replica.note_damage(&why);
            return Err(why);
        }
        let (group, has_snapshot) = (Arc::default(), Arc::default());
        let store = StateMachineStore { replica, log, progress, applied, group, has_snapshot };
        store.publish();
        Ok(store)
    }

    pub(crate) fn group(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.group)
    }

    /// The member id under which the membership lists this node's disk.
    pub(crate) fn member_of_disk(&self, node: NodeId) -> Option<usize> {
        let mut known = self.progress.membership.membership().nodes();
        known.find(|(other, _)| other.shares_disk_with(node)).map(|(other, _)| other.member())
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.progress.applied, last_membership: self.progress.membership.clone() }
    }

    /// Applies entries as one batch, and responds once readers can see it.
    async fn apply_batch(&mut self, entries: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let mut commands: Vec<(Timestamp, Bytes)> = Vec::new();
        let (mut counts, mut recorded) = (Vec::new(), Vec::new());
        for (entry, responder) in entries {
            let before = commands.len();
            self.progress.applied = Some(entry.log_id);
            agora_runtime::recorder::local(Duration::ZERO, || crate::describe::commit(&entry));
            let summary = lineage::entry(self.replica.trail(), &entry);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(batch) => {
                    // Leaders' clocks differ, but log time never decreases.
                    self.progress.time_ms = self.progress.time_ms.max(batch.time_ms);
                    let now = Timestamp(self.progress.time_ms);
                    commands.extend(batch.commands.iter().map(|command| (now, command.clone())));
                }
                EntryPayload::Membership(membership) => {
                    // The member with the lowest id wrote the first entry.
                    if entry.log_id.index == 0 {
                        let initiator = membership.nodes().next();
                        self.progress.group =
                            initiator.map_or(group_id::NONE, |(node, _)| group_id::bootstrapped_by(*node));
                    }
                    self.progress.membership = StoredMembership::new(Some(entry.log_id), membership);
                }
            }
            counts.push((commands.len() - before, responder));
            recorded.push((summary, Timestamp(self.progress.time_ms)));
        }
        let (replica, position) = (self.replica.clone(), self.progress.encode());
        let responses = match apply_inline(&replica, &recorded, &commands, &position) {
            Some(responses) => responses?,
            None => blocking(move || replica.lock().apply(&recorded, &commands, position)).await?,
        };
        let mut responses = responses.into_iter();
        self.publish();
        for (count, responder) in counts {
            let own = Responses(responses.by_ref().take(count).collect());
            if let Some(responder) = responder {
                responder.send(own);
            }
        }
        Ok(())
    }

    fn publish(&self) {
        let group =
            self.progress.applied.map_or(group_id::NONE, |_| group_id::advertised(self.progress.group));
        self.group.store(group, Ordering::Relaxed);
        self.applied.send_replace(self.progress.applied.map_or(0, |id| id.index));
    }
}

impl RaftStateMachine<TypeConfig> for StateMachineStore {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.progress.applied, self.progress.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut entries: Vec<_> = entries.try_collect().await?;
        let awaited = self.replica.awaited();
        if let Some(at) = entries.iter().position(|(entry, _)| Some(entry.log_id.index) == awaited) {
            self.apply_batch(entries.drain(..=at).collect()).await?;
        }
        if !entries.is_empty() {
            self.apply_batch(entries).await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.log.snapshotted();
        SnapshotBuilder {
            replica: self.replica.clone(),
            meta: self.meta(),
            has_snapshot: Arc::clone(&self.has_snapshot),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let progress = Progress::of(meta, &snapshot.position).map_err(io::Error::other)?;
        let replica = self.replica.clone();
        blocking(move || install(&replica, snapshot)).await?;
        let trail = self.replica.trail();
        progress.applied.inspect(|id| trail.track(|tracker| tracker.locate(id.index, lineage::era(*id))));
        self.progress = progress;
        self.has_snapshot.store(true, Ordering::Relaxed);
        self.publish();
        Ok(())
    }

    /// Returns the current state. openraft allows it to be newer than the last snapshot built.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if !self.has_snapshot.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let replica = self.replica.clone();
        let (_, machine) = blocking(move || Ok(replica.snapshot())).await?;
        let data = SnapshotData { position: self.progress.encode(), state: SnapshotState::Own(machine) };
        Ok(Some(Snapshot { meta: self.meta(), snapshot: data }))
    }
}

/// Checks a peer's snapshot position before openraft installs it, when an error would stop the node.
pub(crate) fn check(meta: &SnapshotMeta, position: &[u8]) -> Result<(), String> {
    Progress::of(meta, position).map(drop)
}

fn install(replica: &Replica, SnapshotData { position, state }: SnapshotData) -> Result<(), ReplicaError> {
    match state {
        SnapshotState::Own(state) => replica.install(state.records(), position),
        SnapshotState::Received(state) => replica.install_loaded(state, position),
    }
}

/// Makes the state durable, so that the log can be purged.
pub(crate) struct SnapshotBuilder {
    replica: Replica,
    meta: SnapshotMeta,
    has_snapshot: Arc<AtomicBool>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    /// Returns no records: openraft uses only the metadata, and sends what `get_current_snapshot` returns.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let replica = self.replica.clone();
        blocking(move || replica.sync()).await?;
        self.has_snapshot.store(true, Ordering::Relaxed);
        let state = SnapshotState::Own(Arc::new(EmptyState));
        let data = SnapshotData { position: Vec::new(), state };
        Ok(Snapshot { meta: self.meta.clone(), snapshot: data })
    }
}
