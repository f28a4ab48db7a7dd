//! InstallSnapshot on the leader: resuming an upload, and backing off from a follower that is down or refuses.

use std::sync::atomic::Ordering;
use std::time::Duration;

use agora_group_replica::peer::{Fitness, LinkError, Links, LogThrottle, NodeId};
use agora_group_replica::snapshot::{self, Source, Window};
use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use futures::future::BoxFuture;
use tokio::time::sleep;

use super::peer::Peer;
use crate::rpc::{self, Rpc};
use crate::types::{Snapshot, SnapshotState, Vote};
use crate::wire;

/// The backoff after a refusal, as for lack of disk space, doubles within these bounds.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Installer {
    /// CheckQuorum cancels an attempt when heartbeats are late, as on a saturated link. If the quorum needs this follower, the next
    /// attempt has the same snapshot and resumes here; starting over, it might never finish.
    upload: Option<Upload>,
    log_throttle: LogThrottle,
    backoff: Duration,
}

struct Upload {
    /// The leader's vote and the snapshot's index.
    header: (Vote, u64),
    done: BoxFuture<'static, Result<Uploaded, LinkError>>,
}

enum Uploaded {
    /// The peer has all records. This chunk, once given the metadata, makes it install them.
    Complete(Box<pb::SnapshotChunk>),
    /// The peer ended the upload with its own vote.
    Rejected(pb::Vote),
}

async fn upload(links: Links, target: NodeId, vote: Vote, mut source: Source) -> Result<Uploaded, LinkError> {
    let (mut window, mut number, mut last) =
        (Window::new(links.clone(), target, snapshot::RESUME_WITHIN), 0, None);
    loop {
        check_not_damaged(&links)?;
        while last.is_none() && window.has_room() {
            let chunk = source.chunk(number).await.ok_or(LinkError::Down)?;
            let is_last = chunk.last;
            let request =
                pb::SnapshotChunk { vote: Some(wire::vote_to_pb(vote)), chunk: Some(chunk), last: None };
            if is_last {
                last = Some(Box::new(request));
            } else {
                window.send(rpc::encode(Request::Snapshot(request)));
            }
            number += 1;
        }
        let Some(reply) = window.reply().await else {
            return last.map(Uploaded::Complete).ok_or(LinkError::Down);
        };
        let reply = snapshot_reply(rpc::decode(reply?)?)?;
        if let Some(theirs) = reply.vote {
            return Ok(Uploaded::Rejected(theirs));
        }
    }
}

fn check_not_damaged(links: &Links) -> Result<(), LinkError> {
    match links.notes().fitness() {
        Fitness::Damaged => Err(LinkError::Failed(snapshot::DAMAGED.into())),
        Fitness::Alarmed | Fitness::Sound => Ok(()),
    }
}

fn snapshot_reply(reply: Reply) -> Result<pb::SnapshotReply, LinkError> {
    match reply {
        Reply::Snapshot(reply) => Ok(reply),
        _ => Err(LinkError::unexpected_reply()),
    }
}

impl Installer {
    /// Returns the peer's vote. Unless that is higher than the leader's, the peer has installed the snapshot.
    pub(super) async fn install(
        &mut self,
        peer: &Peer,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<Vote, LinkError> {
        peer.check_not_rolled_back()?;
        let links = &peer.network.links;
        peer.follower.refuses_snapshots.store(false, Ordering::Relaxed);
        if !links.is_up(peer.target) && self.upload.is_none() {
            // The peer may be down for days. Neither keep a copy of the state meanwhile, nor make one for each retry.
            drop(snapshot);
            links.until_up(peer.target).await;
            return Err(LinkError::Down);
        }
        let sent = self.send(peer, vote, snapshot).await;
        if let Err(error) = &sent
            && self.log_throttle.allows(&error.to_string())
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
        let index = meta.last_log_id.map_or(0, |id| id.index);
        let header = (vote, index);
        let state = match data.state {
            SnapshotState::Own(state) => state,
            SnapshotState::Received(state) => state.frozen(),
        };
        self.upload.take_if(|upload| upload.header != header);
        let upload = self.upload.get_or_insert_with(|| {
            let done = Box::pin(upload(links.clone(), peer.target, vote, Source::new(index, state)));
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
                snapshot_reply(links.request(peer.target, Request::Snapshot(*chunk)).await?)?.vote
            }
        };
        let theirs = wire::peers_vote(theirs)?;
        tracing::info!(peer = %peer.target, vote = %theirs, "received the reply to a snapshot");
        peer.check_vote(theirs).map(|()| theirs)
    }
}
