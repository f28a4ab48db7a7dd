//! Sends a snapshot to a peer, piece by piece: each piece after the reply to the one before, so that neither side holds
//! more than a piece in memory.

use std::time::Duration;

use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use prost::Message;
use tokio::time::timeout;

use super::link::{LinkError, Links};
use super::snapshot_file;
use super::types::{NodeId, Snapshot, SnapshotState, Vote};
use super::wire;
use crate::machine::FrozenState;
use crate::runtime;

/// About how large a piece is.
const PIECE_BYTES: usize = if cfg!(test) { 1 << 10 } else { 256 << 10 };
/// Pieces that are cut before they can be sent.
const PIECES_AHEAD: usize = 2;
/// How long a peer may take for a piece. With the last one it installs them all, which takes as long as it takes: given up, it would
/// have to begin again with the next snapshot. If it dies meanwhile, its link breaks.
const PIECE_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a snapshot, and returns the vote of the peer: if that is higher than this one, it takes none from this leader, else it has
/// installed it.
pub(crate) async fn send(
    links: &Links,
    target: NodeId,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<Vote, LinkError> {
    let meta = pb::SnapshotMeta {
        log_id: snapshot.meta.last_log_id.map(wire::log_id_to_pb),
        membership: Some(wire::stored_membership_to_pb(&snapshot.meta.last_membership)),
        position: snapshot.snapshot.position.clone().into(),
    };
    let state = match snapshot.snapshot.state {
        SnapshotState::Own(state) => state,
        SnapshotState::Received(machine) => machine.frozen(),
    };
    let mut cut = runtime::produce(PIECES_AHEAD, move |give| cut(&*state, give));
    let mut checksum = crc32fast::Hasher::new();
    let mut number = 0;
    loop {
        let piece = cut.recv().await;
        let last = piece.is_none();
        let records = piece.unwrap_or_default();
        checksum.update(&records);
        let chunk = pb::SnapshotChunk {
            vote: Some(wire::vote_to_pb(vote)),
            snapshot_id: snapshot.meta.snapshot_id.clone(),
            number,
            records: records.into(),
            checksum: checksum.clone().finalize(),
            last: last.then(|| meta.clone()),
        };
        tracing::debug!(peer = %target, number, bytes = chunk.encoded_len(), "sending a snapshot chunk");
        let reply = links.request(target, Request::Snapshot(chunk));
        let reply = match last {
            true => reply.await,
            false => timeout(PIECE_TIMEOUT, reply).await.map_err(|_| LinkError::Broken)?,
        };
        match reply? {
            Reply::Snapshot(reply) if reply.start_again => {
                return Err(LinkError::Failed("it lost an earlier chunk".into()));
            }
            Reply::Snapshot(pb::SnapshotReply { vote: theirs @ Some(_), .. }) => {
                let theirs = wire::peers_vote(theirs).map_err(|malformed| LinkError::Failed(malformed.0))?;
                if !last && theirs <= vote {
                    return Err(LinkError::Failed(
                        "it claims to have installed an incomplete snapshot".into(),
                    ));
                }
                tracing::info!(peer = %target, pieces = number + 1, last, "received the reply to a snapshot");
                return Ok(theirs);
            }
            Reply::Snapshot(_) if last => return Err(LinkError::Failed("no vote in its reply".into())),
            Reply::Snapshot(_) => number += 1,
            _ => return Err(LinkError::Failed("it sent an unexpected reply".into())),
        }
    }
}

/// Cuts a state into pieces, for as long as who is given them says that more are wanted.
fn cut(state: &dyn FrozenState, give: &mut dyn FnMut(Vec<u8>) -> bool) {
    let mut piece = Vec::with_capacity(PIECE_BYTES + 4096);
    for record in state.records() {
        snapshot_file::put(record, &mut piece);
        if piece.len() >= PIECE_BYTES {
            let full = std::mem::replace(&mut piece, Vec::with_capacity(PIECE_BYTES + 4096));
            if !give(full) {
                return;
            }
        }
    }
    if !piece.is_empty() {
        give(piece);
    }
}
