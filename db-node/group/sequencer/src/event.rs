//! Events that the network tasks send to the driver.

use agora_broadcast::{Base, Epoch, MemberId, Message, ResizeRefused, Slot};
use agora_group_replica::handle::{Logged, ReadLog};
use agora_group_replica::peer::NodeId;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};

use crate::membership::Request;

pub(crate) enum Event {
    /// A message from a peer.
    Received { from: MemberId, message: Message },
    /// The connection with a peer broke, or none can be made.
    PeerLost(MemberId),
    /// Requests the protocol metadata for a snapshot at `slot`.
    BaseAt { to: MemberId, slot: Slot, answer: oneshot::Sender<Option<(Epoch, Base)>> },
    /// A snapshot transfer to a peer has made progress.
    GivesSnapshot { to: MemberId, slot: Slot },
    /// A peer's snapshot is installed.
    SnapshotInstalled { from: MemberId, epoch: Epoch, base: Base },
    /// An operator wants a member added or removed.
    Resize { request: Request, answer: oneshot::Sender<Result<(), ResizeRefused>> },
    /// An operator looks at the log.
    ReadLog { from: Option<Slot>, count: u64, answer: oneshot::Sender<Vec<Logged>> },
    /// A handshake has revealed a group, through a peer that the cluster file may or may not list.
    GroupExists { is_file_stale: bool },
}

pub(crate) fn member_id(node: NodeId) -> MemberId {
    MemberId(u16::try_from(node.member()).unwrap_or(u16::MAX))
}

/// Reads the log through the driver, which owns it.
pub(crate) struct LogReader(pub(crate) mpsc::Sender<Event>);

impl ReadLog for LogReader {
    fn read_log(&self, from: Option<u64>, count: u64) -> BoxFuture<'_, Result<Vec<Logged>, String>> {
        Box::pin(async move {
            let (answer, answered) = oneshot::channel();
            // A driver that has stopped drops the sender of the answer.
            let _ = self.0.send(Event::ReadLog { from: from.map(Slot), count, answer }).await;
            answered.await.map_err(|_| "this node is stopping".into())
        })
    }
}
