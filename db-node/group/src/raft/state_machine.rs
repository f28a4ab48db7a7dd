//! openraft's state machine over a [`Replica`]: batches are applied to it, snapshots are consistent copies of it.
//!
//! The replica's store is not synced at each apply: after a crash it is somewhat behind, and the log, which is purged only
//! below a snapshot, brings it forward again. Building a snapshot therefore means: sync the store.
//!
//! No copy of the state is kept for it: each change would have to copy what it shares with that. Who needs a snapshot gets the state
//! as it is then.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agora_machine::Timestamp;
use agora_proto::raft as pb;
use bytes::Bytes;
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, ErrorSubject, ErrorVerb, OptionalSend, RaftSnapshotBuilder};
use prost::Message;
use tokio::sync::watch;

use super::group_name;
use super::log_store::{LogStore, failed};
use super::types::{
    Entry, LogId, NodeId, Responses, Snapshot, SnapshotData, SnapshotMeta, SnapshotState, StorageError,
    StoredMembership, TypeConfig,
};
use super::wire;
use crate::machine::Nothing;
use crate::replica::{Replica, ReplicaError};
use crate::{background, runtime};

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

fn apply_failed(error: impl std::fmt::Display) -> StorageError {
    failed(ErrorSubject::StateMachine, ErrorVerb::Write, error)
}

fn snapshot_failed(verb: ErrorVerb, error: impl std::fmt::Display) -> StorageError {
    failed(ErrorSubject::Snapshot(None), verb, error)
}

/// Runs what blocks on a thread for it.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ReplicaError> + Send + 'static,
) -> Result<T, String> {
    match runtime::blocking(work).await {
        Ok(outcome) => outcome.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    }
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
        // It was read from disk.
        log.covered(upto);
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
        SnapshotMeta {
            last_log_id: self.progress.applied,
            last_membership: self.progress.membership.clone(),
            snapshot_id: self.progress.applied.map_or_else(|| "empty".into(), |id| id.to_string()),
        }
    }

    /// Applies entries as one batch.
    async fn apply_together(&mut self, entries: Vec<Entry>) -> Result<Vec<Responses>, StorageError> {
        let mut commands: Vec<(Timestamp, Bytes)> = Vec::new();
        let mut counts = Vec::new();
        for entry in entries {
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
            counts.push(commands.len() - before);
        }
        let (replica, position) = (self.replica.clone(), self.progress.encode());
        let bytes: usize = commands.iter().map(|(_, command)| command.len()).sum();
        let responses = if commands.len() <= AT_ONCE && bytes <= AT_ONCE_BYTES && replica.is_free() {
            // As on a thread for it, nothing of the replica is used again after a panic.
            let applied = catch_unwind(AssertUnwindSafe(|| replica.apply(&commands, position)));
            applied.map_err(|_| apply_failed("the state machine has panicked"))?.map_err(apply_failed)?
        } else {
            blocking(move || replica.apply(&commands, position)).await.map_err(apply_failed)?
        };
        let mut responses = responses.into_iter();
        self.publish();
        Ok(counts.into_iter().map(|count| Responses(responses.by_ref().take(count).collect())).collect())
    }

    fn publish(&self) {
        let name = self.progress.applied.map_or(group_name::NONE, |_| group_name::told(self.progress.group));
        self.group.store(name, Ordering::Relaxed);
        self.applied.send_replace(self.progress.applied.map_or(0, |id| id.index));
    }
}

impl Drop for StateMachineStore {
    fn drop(&mut self) {
        // openraft lets go of a state machine that has failed.
        self.log.not_installed();
    }
}

impl RaftStateMachine<TypeConfig> for StateMachineStore {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.progress.applied, self.progress.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Responses>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (mut entries, mut responses) = (entries.into_iter().collect::<Vec<_>>(), Vec::new());
        let awaited = self.replica.awaited();
        if let Some(at) = entries.iter().position(|entry| Some(entry.log_id.index) == awaited) {
            responses = self.apply_together(entries.drain(..=at).collect()).await?;
        }
        if !entries.is_empty() {
            responses.extend(self.apply_together(entries).await?);
        }
        Ok(responses)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.log.snapshotted();
        SnapshotBuilder {
            replica: self.replica.clone(),
            log: self.log.clone(),
            meta: self.meta(),
            has_snapshot: Arc::clone(&self.has_snapshot),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotData>, StorageError> {
        // Snapshots arrive through the peer service, which collects them in a file; see `snapshot_receiver`.
        let state = SnapshotState::Own(Arc::new(Nothing));
        Ok(Box::new(SnapshotData { position: Vec::new(), state }))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<SnapshotData>,
    ) -> Result<(), StorageError> {
        let write_failed = |error: String| snapshot_failed(ErrorVerb::Write, error);
        let progress = Progress::of(meta, &snapshot.position).map_err(write_failed)?;
        let replica = self.replica.clone();
        let installed = blocking(move || background::run(|| install(&replica, *snapshot))).await;
        match installed {
            Ok(()) => self.log.covered(progress.applied.map_or(0, |id| id.index)),
            Err(why) => {
                self.log.not_installed();
                return Err(write_failed(why));
            }
        }
        self.progress = progress;
        self.has_snapshot.store(true, Ordering::Relaxed);
        self.publish();
        Ok(())
    }

    /// The state as it is, which may be newer than what openraft knows to be a snapshot. It allows for that.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        if !self.has_snapshot.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let replica = self.replica.clone();
        let copied = blocking(move || Ok(replica.snapshot())).await;
        let (_, machine) = copied.map_err(|error| snapshot_failed(ErrorVerb::Read, error))?;
        let data = SnapshotData { position: self.progress.encode(), state: SnapshotState::Own(machine) };
        Ok(Some(Snapshot { meta: self.meta(), snapshot: Box::new(data) }))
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
    log: LogStore,
    meta: SnapshotMeta,
    has_snapshot: Arc<AtomicBool>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    /// It has no records: openraft wants to know of it, and asks for the current one when it sends one.
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let replica = self.replica.clone();
        // The log below the snapshot may be purged once it is there: then the store must not need it any more.
        blocking(move || replica.sync()).await.map_err(|error| snapshot_failed(ErrorVerb::Write, error))?;
        self.log.covered(self.meta.last_log_id.map_or(0, |id| id.index));
        self.has_snapshot.store(true, Ordering::Relaxed);
        let state = SnapshotState::Own(Arc::new(Nothing));
        let data = SnapshotData { position: Vec::new(), state };
        Ok(Snapshot { meta: self.meta.clone(), snapshot: Box::new(data) })
    }
}
