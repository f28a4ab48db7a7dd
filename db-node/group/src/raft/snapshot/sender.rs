//! Sends a snapshot to a peer, one chunk in flight, so that neither side holds more than a few in memory.

use std::sync::Arc;
use std::time::Duration;

use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use tokio::time::timeout;

use super::file;
use crate::machine::FrozenState;
use crate::raft::node_id::NodeId;
use crate::raft::transport::dial::Lane;
use crate::raft::transport::link::{LinkError, Links};
use crate::runtime;

/// About how large a piece is.
const PIECE_BYTES: usize = if cfg!(test) { 1 << 10 } else { 256 << 10 };
/// Pieces that are cut before they can be sent.
const PIECES_AHEAD: usize = 2;
/// How long a peer may take for a piece.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);

/// How far an upload got.
pub(crate) enum Uploaded {
    /// The peer has all records. This chunk, once given the metadata, makes it install them.
    Complete(Box<pb::SnapshotChunk>),
    /// The peer ended the upload with its own vote.
    Rejected(pb::Vote),
}

/// Sends all records of a state, in chunks that have the vote and the snapshot id of this one.
pub(crate) async fn upload(
    links: Links,
    target: NodeId,
    mut chunk: pb::SnapshotChunk,
    state: Arc<dyn FrozenState>,
) -> Result<Uploaded, LinkError> {
    let mut pieces = runtime::produce(PIECES_AHEAD, move |give| cut(&*state, give));
    let mut checksum = crc32fast::Hasher::new();
    while let Some(records) = pieces.recv().await {
        checksum.update(&records);
        chunk.checksum = checksum.clone().finalize();
        tracing::debug!(peer = %target, number = chunk.number, bytes = records.len(), "sending a snapshot chunk");
        let sent = send(&links, target, pb::SnapshotChunk { records: records.into(), ..chunk.clone() });
        if let Some(vote) = timeout(PIECE_TIMEOUT, sent).await.map_err(|_| LinkError::Broken)?? {
            return Ok(Uploaded::Rejected(vote));
        }
        chunk.number += 1;
    }
    Ok(Uploaded::Complete(Box::new(chunk)))
}

/// Sends one chunk. The peer replies with its vote if the transfer is over.
pub(crate) async fn send(
    links: &Links,
    target: NodeId,
    chunk: pb::SnapshotChunk,
) -> Result<Option<pb::Vote>, LinkError> {
    match links.send(target, Lane::Bulk, Request::Snapshot(chunk))?.await? {
        Reply::Snapshot(reply) if reply.start_again => {
            Err(LinkError::Failed("it lost an earlier chunk".into()))
        }
        Reply::Snapshot(reply) => Ok(reply.vote),
        _ => Err(LinkError::unexpected_reply()),
    }
}

/// Cuts a state into pieces, for as long as who is given them says that more are wanted.
fn cut(state: &dyn FrozenState, give: &mut dyn FnMut(Vec<u8>) -> bool) {
    let mut piece = Vec::with_capacity(PIECE_BYTES + 4096);
    for record in state.records() {
        file::put(record, &mut piece);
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
