//! openraft's state machine over a [`Replica`]: batches are applied to it, snapshots are consistent copies of it.
//!
//! The replica's store is not synced at each apply: after a crash it is somewhat behind, and the log, which is purged only
//! below a snapshot, brings it forward again. Building a snapshot therefore means: sync the store.
//!
//! No copy of the state is kept for it: each change would have to copy what it shares with that. Who needs a snapshot gets the state
//! as it is then.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_machine::Timestamp;
use agora_proto::raft as pb;
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use prost::Message;
use tokio::sync::watch;

use super::group_name;
use super::log::store::LogStore;
use super::types::{
    LogId, NodeId, Responses, Snapshot, SnapshotData, SnapshotMeta, SnapshotState, StoredMembership,
    TypeConfig,
};
use super::wire;
use crate::machine::Nothing;
use crate::replica::{Replica, ReplicaError};
use crate::runtime;

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachineStore>;

/// So many commands are applied on the worker that has them; changes of prices take it less than a millisecond. Queries would wait for
/// them anyway, and on another thread, to which all their memory has to move, they cost a node a sixth more.
const AT_ONCE: usize = 256;
/// Unless they have more bytes than this: what is long, as a reservation of many lines, takes long.
const AT_ONCE_BYTES: usize = 32 << 10;

/// How far a state machine has come; kept, encoded, as the replica's position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Progress {
    applied: Option<LogId>,
    membership: StoredMembership,
    time_ms: u64,
    /// See `group_name`.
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

    /// That of a snapshot, which must be the one that it claims to be of.
    fn of(meta: &SnapshotMeta, position: &[u8]) -> Result<Progress, String> {
        let progress = Progress::decode(position)?;
        match progress.applied == meta.last_log_id && progress.membership == meta.last_membership {
            true => Ok(progress),
            false => Err("its position does not match its metadata".into()),
        }
    }
}

/// The log index that a replica's position stands for; 0 if nothing was applied.
pub(crate) fn applied_index(position: Option<&[u8]>) -> u64 {
    let position = position.and_then(|bytes| pb::AppliedPosition::decode(bytes).ok());
    position.and_then(|position| position.log_id).map_or(0, |id| id.index)
}

/// openraft's state machine.
#[derive(Debug)]
pub(crate) struct StateMachineStore {
    replica: Replica,
    log: LogStore,
    progress: Progress,
    applied: watch::Sender<u64>,
    /// The group of the state, for those who talk to other nodes.
    group: Arc<AtomicU64>,
    /// Whether a snapshot has been built or installed since the start.
    has_snapshot: Arc<AtomicBool>,
}

/// Runs what blocks on a thread for it.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ReplicaError> + Send + 'static,
) -> io::Result<T> {
    runtime::blocking(work).await.map_err(io::Error::other)?.map_err(io::Error::other)
}

impl StateMachineStore {
    /// The state machine of a replica. The last applied index is published in `applied`.
    ///
    /// # Errors
    /// The replica's position was not written by this program, or the log does not go on from it.
    pub(crate) fn new(replica: Replica, log: LogStore, applied: watch::Sender<u64>) -> Result<Self, String> {
        let progress = replica.position().map(|bytes| Progress::decode(&bytes)).transpose();
        let progress =
            progress.map_err(|why| format!("the state's position can't be read: {why}"))?.unwrap_or_default();
        let applied_upto = progress.applied.map(|id| id.index);
        let upto = applied_upto.unwrap_or_default();
        if let Some(purged) = log.purged().filter(|purged| applied_upto < Some(*purged)) {
            return Err(format!(
                "its entries up to {purged} were purged, but the state was applied up to {upto} only; the disk has lost data"
            ));
        }
        let (group, has_snapshot) = (Arc::default(), Arc::default());
        let store = StateMachineStore { replica, log, progress, applied, group, has_snapshot };
        store.publish();
        Ok(store)
    }

    /// What the group is called that the state is of, now and later.
    pub(crate) fn group(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.group)
    }

    /// The seat in which the group knows the disk of this node, if it does.
    pub(crate) fn seat_of_disk(&self, node: NodeId) -> Option<usize> {
        let mut known = self.progress.membership.membership().nodes();
        known.find(|(other, _)| other.shares_disk_with(node)).map(|(other, _)| other.seat())
    }

    /// Of a snapshot of the state as it is.
    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.progress.applied, last_membership: self.progress.membership.clone() }
    }

    /// Applies entries as one batch, and responds once readers can see it.
    async fn apply_together(&mut self, entries: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let mut commands: Vec<(Timestamp, Bytes)> = Vec::new();
        let mut counts = Vec::new();
        for (entry, responder) in entries {
            let before = commands.len();
            self.progress.applied = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(batch) => {
                    // Leaders' clocks differ; replicated time never goes back.
                    self.progress.time_ms = self.progress.time_ms.max(batch.time_ms);
                    let now = Timestamp(self.progress.time_ms);
                    commands.extend(batch.commands.iter().map(|command| (now, command.clone())));
                }
                EntryPayload::Membership(membership) => {
                    // The first entry is the founder's, which has the lowest seat.
                    if entry.log_id.index == 0 {
                        let founder = membership.nodes().next();
                        self.progress.group =
                            founder.map_or(group_name::NONE, |(node, _)| group_name::founded_by(*node));
                    }
                    self.progress.membership = StoredMembership::new(Some(entry.log_id), membership);
                }
            }
            counts.push((commands.len() - before, responder));
        }
        let (replica, position) = (self.replica.clone(), self.progress.encode());
        let bytes: usize = commands.iter().map(|(_, command)| command.len()).sum();
        let responses = if commands.len() <= AT_ONCE && bytes <= AT_ONCE_BYTES && replica.is_free() {
            // As on a thread for it, nothing of the replica is used again after a panic.
            let applied = catch_unwind(AssertUnwindSafe(|| replica.apply(&commands, position)));
            applied
                .map_err(|_| io::Error::other("the state machine has panicked"))?
                .map_err(io::Error::other)?
        } else {
            blocking(move || replica.apply(&commands, position)).await?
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
        let name = self.progress.applied.map_or(group_name::NONE, |_| group_name::told(self.progress.group));
        self.group.store(name, Ordering::Relaxed);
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
            self.apply_together(entries.drain(..=at).collect()).await?;
        }
        if !entries.is_empty() {
            self.apply_together(entries).await?;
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
        self.progress = progress;
        self.has_snapshot.store(true, Ordering::Relaxed);
        self.publish();
        Ok(())
    }

    /// The state as it is, which may be newer than what openraft knows to be a snapshot. It allows for that.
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

/// Makes sure that a position that came from a peer is that of its snapshot. Once openraft has begun to install one, an error ends
/// this node.
pub(crate) fn check(meta: &SnapshotMeta, position: &[u8]) -> Result<(), String> {
    Progress::of(meta, position).map(drop)
}

fn install(replica: &Replica, SnapshotData { position, state }: SnapshotData) -> Result<(), ReplicaError> {
    match state {
        SnapshotState::Own(state) => replica.install(state.records(), position),
        SnapshotState::Received(machine) => replica.install_loaded(machine, position),
    }
}

/// Sees to it that the state can be had without the log up to here.
pub(crate) struct SnapshotBuilder {
    replica: Replica,
    meta: SnapshotMeta,
    has_snapshot: Arc<AtomicBool>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    /// It has no records: openraft wants to know of it, and asks for the current one when it sends one.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let replica = self.replica.clone();
        // The log below the snapshot may be purged once it is there: then the store must not need it any more.
        blocking(move || replica.sync()).await?;
        self.has_snapshot.store(true, Ordering::Relaxed);
        let state = SnapshotState::Own(Arc::new(Nothing));
        let data = SnapshotData { position: Vec::new(), state };
        Ok(Snapshot { meta: self.meta.clone(), snapshot: data })
    }
}
