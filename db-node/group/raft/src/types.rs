//! openraft's type configuration: node ids, log payloads, responses and snapshots.

use std::fmt;
use std::sync::Arc;

use agora_group_replica::machine::FrozenState;
use agora_group_replica::membership::RaftMember;
use agora_group_replica::replica::LoadedState;
use bytes::Bytes;

pub(crate) use agora_group_replica::peer::NodeId;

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
        AsyncRuntime = crate::async_runtime::Runtime,
);

/// A node's metadata in the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The node's name in the cluster file, or empty if none was recorded.
    pub name: String,
    /// The address of its services.
    pub address: String,
}

/// The nodes of a membership. During a disk replacement two share a member id, and both count as voting if one does.
pub(crate) fn nodes(membership: &Membership) -> Vec<RaftMember> {
    let describe = |(node, Member { name, address }): (&NodeId, &Member)| {
        let votes = membership.voter_ids().any(|voter| voter.member() == node.member());
        RaftMember { seat: node.member(), name: name.clone(), address: address.clone(), votes }
    };
    membership.nodes().map(describe).collect()
}

/// The payload of a log entry. Cheap to clone, because openraft clones entries often.
#[derive(Clone, PartialEq, Eq)]
pub struct Batch {
    /// The leader's timestamp. Applying raises it to that of the previous batch if necessary.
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

/// One response per command of a batch. Empty for other entries.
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

pub(crate) enum SnapshotState {
    /// A copy-on-write snapshot of the local state machine.
    Own(Arc<dyn FrozenState>),
    /// A peer's snapshot, loaded and ready to install.
    Received(LoadedState),
}

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the state of a snapshot")
    }
}
