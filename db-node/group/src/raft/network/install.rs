//! InstallSnapshot on the leader: resuming an upload, and backing off from a follower that is down or refuses.

use std::sync::atomic::Ordering;
use std::time::Duration;

use agora_proto::raft as pb;
use futures::future::BoxFuture;
use tokio::time::sleep;

use super::peer::Peer;
use crate::raft::snapshot::sender::{self, Uploaded};
use crate::raft::transport::complaints::Complaints;
use crate::raft::transport::link::LinkError;
use crate::raft::types::{Snapshot, SnapshotState, Vote};
use crate::raft::wire;

/// The backoff after a refusal, as for lack of disk space, doubles within these bounds.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Installer {
    /// CheckQuorum cancels an attempt when heartbeats are late, as on a saturated link. If the quorum needs this follower, the next
    /// attempt has the same snapshot and resumes here; starting over, it might never finish.
    upload: Option<Upload>,
    complaints: Complaints,
    backoff: Duration,
}

struct Upload {
    header: pb::SnapshotChunk,
    done: BoxFuture<'static, Result<Uploaded, LinkError>>,
}

impl Installer {
    /// Returns the peer's vote. Unless that is higher than the leader's, the peer has installed the snapshot.
    pub(super) async fn install(
        &mut self,
        peer: &Peer,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<Vote, LinkError> {
        let links = &peer.network.links;
        let mut changes = links.changes();
        peer.follower.refuses_snapshots.store(false, Ordering::Relaxed);
        if !links.is_up(peer.target) {
            // The peer may be down for days. Neither keep a copy of the state meanwhile, nor make one for each retry.
            drop((snapshot, self.upload.take()));
            while !links.is_up(peer.target) && changes.changed().await.is_ok() {}
            return Err(LinkError::Down);
        }
        let sent = self.send(peer, vote, snapshot).await;
        if let Err(error) = &sent
            && self.complaints.is_news(&error.to_string())
        {
            tracing::warn!(peer = %peer.target, %error, "can't send a snapshot");
        }
        if let Err(LinkError::Failed(_)) = sent {
            peer.follower.refuses_snapshots.store(true, Ordering::Relaxed);
            self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
            sleep(self.backoff).await;
        }
        sent
    }

    async fn send(&mut self, peer: &Peer, vote: Vote, snapshot: Snapshot) -> Result<Vote, LinkError> {
        let (links, Snapshot { meta, snapshot: data }) = (&peer.network.links, snapshot);
        let snapshot_id = meta.last_log_id.map(|id| id.to_string()).unwrap_or_default();
        let header =
            pb::SnapshotChunk { vote: Some(wire::vote_to_pb(vote)), snapshot_id, ..Default::default() };
        let state = match data.state {
            SnapshotState::Own(state) => state,
            SnapshotState::Received(machine) => machine.frozen(),
        };
        self.upload.take_if(|upload| upload.header != header);
        let upload = self.upload.get_or_insert_with(|| {
            let done = Box::pin(sender::upload(links.clone(), peer.target, header.clone(), state));
            Upload { header, done }
        });
        let uploaded = (&mut upload.done).await;
        self.upload = None;
        let theirs = match uploaded? {
            Uploaded::Rejected(theirs) if wire::vote(theirs) > vote => Some(theirs),
            Uploaded::Rejected(_) => {
                return Err(LinkError::Failed("it claims to have installed an incomplete snapshot".into()));
            }
            // Never resumed, since openraft takes the reply for a fresh heartbeat. No timeout: a retry would take as long.
            Uploaded::Complete(mut chunk) => {
                chunk.last = Some(pb::SnapshotMeta {
                    log_id: meta.last_log_id.map(wire::log_id_to_pb),
                    membership: Some(wire::stored_membership_to_pb(&meta.last_membership)),
                    position: data.position.into(),
                });
                sender::send(links, peer.target, *chunk).await?
            }
        };
        let theirs = wire::peers_vote(theirs)?;
        tracing::info!(peer = %peer.target, vote = %theirs, "received the reply to a snapshot");
        peer.check_vote(theirs).map(|()| theirs)
    }
}
