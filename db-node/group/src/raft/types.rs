//! What openraft is told about this group: its node ids, log payloads, responses and snapshots.

use std::fmt;
use std::sync::Arc;

pub use crate::peer::NodeId;
use bytes::Bytes;

use crate::machine::{AnyMachine, FrozenState};

pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, NodeId>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Entry = openraft::Entry<LeaderId, openraft::EntryPayload<Batch, Membership>>;
pub(crate) type Membership = openraft::Membership<NodeId, Member>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, Membership, SnapshotData>;
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;

openraft::declare_raft_types!(
    /// openraft as this group uses it.
    pub TypeConfig:
        D = Batch,
        R = Responses,
        NodeId = NodeId,
        Node = Member,
        AsyncRuntime = crate::runtime::OpenraftRuntime,
);

/// What the membership says of a node besides who it is: what its seat is called, and where it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The node's name in the cluster file; empty in what was written before names were.
    pub name: String,
    /// The address of its services.
    pub address: String,
}

/// The payload of a log entry: commands that waited together. Cheap to clone, because openraft clones entries often.
#[derive(Clone, PartialEq, Eq)]
pub struct Batch {
    /// The leader's clock; applied at this time, or at the time of the batch before if that is later.
    pub time_ms: u64,
    /// The commands, in the order in which they are applied.
    pub commands: Arc<[Bytes]>,
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands at {} ms", self.commands.len(), self.time_ms)
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The responses to a batch, one for each command; none for entries that are no batch.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Responses(pub Vec<Bytes>);

impl fmt::Debug for Responses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} responses", self.0.len())
    }
}

/// A snapshot's data: a state, and its position.
pub struct SnapshotData {
    /// The state machine's position, encoded.
    pub(crate) position: Vec<u8>,
    pub(crate) state: SnapshotState,
}

/// The state of a snapshot.
pub(crate) enum SnapshotState {
    /// A consistent copy of this member's state machine, which shares its structure with the living one.
    Own(Arc<dyn FrozenState>),
    /// What a peer has sent, loaded and ready to take the place of this member's.
    Received(Box<dyn AnyMachine>),
}

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the state of a snapshot")
    }
}
