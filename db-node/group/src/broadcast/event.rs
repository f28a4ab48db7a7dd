//! What the driver hears from the network.

use agora_broadcast::{Base, Epoch, MemberId, Message, Slot};
use tokio::sync::oneshot;

use crate::peer::NodeId;

/// Something for the driver, from outside.
pub(super) enum Event {
    /// A message from a peer.
    Received { from: MemberId, message: Message },
    /// The connection with a peer broke, or none can be made.
    PeerLost(MemberId),
    /// Asks for the protocol's part of a snapshot of the state at this slot, which a peer is to be given.
    BaseAt { to: MemberId, slot: Slot, answer: oneshot::Sender<Option<(Epoch, Base)>> },
    /// A peer is being given a snapshot, or has just been given it.
    GivesSnapshot { to: MemberId, slot: Slot },
    /// A peer's snapshot is installed.
    SnapshotInstalled { from: MemberId, epoch: Epoch, base: Base },
}

pub(super) fn member_id(node: NodeId) -> MemberId {
    MemberId(u16::try_from(node.seat()).unwrap_or(u16::MAX))
}
