//! Events that the network tasks send to the driver.

use agora_broadcast::{Base, Epoch, MemberId, Message, ResizeRefused, Slot};
use agora_group_replica::peer::NodeId;
use tokio::sync::oneshot;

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
    /// A handshake has revealed a group, through a peer that the cluster file may or may not list.
    GroupExists { is_file_stale: bool },
}

pub(crate) fn member_id(node: NodeId) -> MemberId {
    MemberId(u16::try_from(node.member()).unwrap_or(u16::MAX))
}
