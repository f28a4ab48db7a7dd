//! InstallSnapshot on a follower: validates and loads a snapshot before openraft sees it, where an error would stop the node.

use std::sync::Arc;

use agora_group_replica::replica::{Replica, ReplicaError};
use agora_group_replica::runtime;
use agora_group_replica::snapshot::{Sink, SnapshotFile};
use agora_proto::raft as pb;
use tokio::sync::Mutex;

use crate::log::store::LogStore;
use crate::types::{Snapshot, SnapshotData, SnapshotMeta, SnapshotState, Vote};
use crate::view::View;
use crate::{state_machine, validate, wire};

#[derive(Clone)]
pub(crate) struct SnapshotReceiver {
    pub(crate) view: View,
    pub(crate) log: LogStore,
    pub(crate) replica: Replica,
    pub(crate) sink: Sink,
    pub(crate) installing: Arc<Mutex<()>>,
}

impl SnapshotReceiver {
    /// Takes a chunk from the leader with this vote. Returns this node's vote once the transfer is over.
    pub(crate) async fn receive(
        &self,
        vote: Vote,
        request: pb::SnapshotChunk,
    ) -> Result<Option<Vote>, String> {
        let _contact = self.view.leader_contact(vote);
        // A deposed leader must not replace its successor's transfer.
        if let Some(higher) = self.log.vote().filter(|own| *own > vote) {
            return Ok(Some(higher));
        }
        let Some(file) = self.sink.write(request.chunk.ok_or("a snapshot without a chunk")?).await? else {
            return Ok(None);
        };
        let last = request.last.ok_or("a snapshot without metadata")?;
        // Spawned, so that it completes even if the leader stops waiting.
        runtime::spawn(self.clone().install(vote, last, file))
            .await
            .map_err(|error| error.to_string())?
            .map(Some)
    }

    async fn install(self, vote: Vote, last: pb::SnapshotMeta, file: SnapshotFile) -> Result<Vote, String> {
        let meta = SnapshotMeta {
            last_log_id: wire::peers_log_id(last.log_id).map_err(|malformed| malformed.0)?,
            last_membership: wire::stored_membership(last.membership).map_err(|malformed| malformed.0)?,
        };
        state_machine::check(&meta, &last.position)?;
        let known = validate::known_to(vote, &self.log, self.view.metrics().local_committed);
        validate::snapshot(vote, &meta, known)?;
        let _guard = self.installing.lock().await;
        tracing::info!(snapshot = %meta, "installing a snapshot");
        let index = meta.last_log_id.map_or(0, |id| id.index);
        let load = move || {
            let loaded = self.replica.load(file.records()?);
            if let Err(ReplicaError::Storage(error)) = &loaded {
                file.note_failure(error);
            }
            // openraft declines a snapshot that the state covers, and its reply tells the leader so.
            let is_covered = self.replica.trail().state().applied.is_some_and(|own| index <= own.index);
            let admitted = loaded.and_then(|state| match is_covered {
                true => Ok(state),
                false => self.replica.admit(&state, index).map(|()| state),
            });
            admitted.map_err(|error| error.to_string())
        };
        let state = runtime::blocking(load).await.map_err(|error| error.to_string())??;
        // If openraft declines it, it must not be freed on openraft's task.
        let share = state.frozen();
        let snapshot =
            SnapshotData { position: last.position.to_vec(), state: SnapshotState::Received(state) };
        let reply = self.view.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
        drop(runtime::blocking(move || drop(share)));
        reply.map(|reply| reply.vote).map_err(|error| error.to_string())
    }
}
