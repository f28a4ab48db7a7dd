//! The released ways to start, recover and bootstrap a group: one set for each protocol, with interned addresses.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use agora_group_replica::membership::{MemberOptions, Peers};
use agora_group_replica::recovery::RecoveryError as Inside;
use agora_storage::{Directory, StorageError};

use crate::member::Replication;
use crate::{GroupHandle, MachineKind, PeerOptions, ReplicaError, Seed, Unapplied};

/// Why a group can't be recovered or restored.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The node never joined a group, or the new member list is empty.
    #[error("{0} holds no data of a group")]
    Nothing(PathBuf),
    /// A data directory failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The state can't be loaded or updated.
    #[error("the state can't be used: {0}")]
    State(#[from] ReplicaError),
    /// The broadcast log is invalid.
    #[error(transparent)]
    Restore(#[from] broadcast::RestoreError),
    /// The log has commands that the previous state-machine version did not apply.
    #[error(transparent)]
    Unapplied(#[from] Unapplied),
    /// The Raft log is invalid.
    #[error("the log can't be used: {0}")]
    Log(String),
}

fn released(error: Inside) -> RecoveryError {
    match error {
        Inside::Nothing(path) => RecoveryError::Nothing(path),
        Inside::Storage(error) => error.into(),
        Inside::State(error) => error.into(),
        Inside::Unapplied(error) => error.into(),
        Inside::Log(why) => RecoveryError::Log(why),
        Inside::Protocol(error) => match error.downcast() {
            Ok(error) => RecoveryError::Restore(*error),
            Err(other) => RecoveryError::Log(other.to_string()),
        },
    }
}

fn host_ports(members: &raft::Seats) -> Peers {
    members.iter().map(|(id, (name, address))| (*id, (name.clone(), (*address).into()))).collect()
}

/// A group that is replicated by rotating-sequencer atomic broadcast.
pub mod broadcast {
    pub use agora_broadcast::Bounds;
    #[doc(inline)]
    pub use agora_group_replica::peer::PeerService as BroadcastPeerService;
    use agora_group_sequencer::internal as sequencer;
    #[doc(inline)]
    pub use agora_group_sequencer::internal::{BadRecord, LinkFaults, RestoreError, Running, StartError};

    use super::*;

    /// Configuration of a broadcast member.
    #[derive(Clone, Debug)]
    pub struct BroadcastOptions {
        /// The cluster's name: peers of another cluster are refused.
        pub cluster: String,
        /// This member's index in `members`.
        pub me: usize,
        /// Name and interned address of every member.
        pub members: Vec<(String, SocketAddr)>,
        /// Move counts by member id. Members that never moved are omitted.
        pub moves: BTreeMap<usize, u32>,
        /// The data directory.
        pub directory: Directory,
        /// Capacity of the command queue, and of the query queue. Further calls fail as overloaded.
        pub calls_max: usize,
        /// Faults to inject into outgoing messages.
        pub faults: LinkFaults,
        /// The protocol's own bounds; all members must agree on those of requests and slots.
        pub bounds: Bounds,
    }

    /// Starts a member, whose returned service the caller must serve at its address. Blocks, and needs a tokio runtime.
    pub fn start(
        kind: MachineKind,
        options: BroadcastOptions,
    ) -> Result<(GroupHandle, BroadcastPeerService, Running), StartError> {
        start_with(kind, options, PeerOptions::default())
    }

    /// As [`start`], with options for the links to the peers.
    pub fn start_with(
        kind: MachineKind,
        options: BroadcastOptions,
        peers: PeerOptions,
    ) -> Result<(GroupHandle, BroadcastPeerService, Running), StartError> {
        let ids = Vec::from_iter(0..options.members.len());
        start_with_ids(kind, options, &ids, peers)
    }

    /// As [`start_with`], where `ids` are the ascending member ids of `options.members`, which may have gaps.
    pub fn start_with_ids(
        kind: MachineKind,
        options: BroadcastOptions,
        ids: &[usize],
        peers: PeerOptions,
    ) -> Result<(GroupHandle, BroadcastPeerService, Running), StartError> {
        let BroadcastOptions { cluster, me, members, moves, directory, calls_max, faults, bounds } = options;
        let is_valid = ids.len() == members.len() && ids.is_sorted_by(|one, next| one < next);
        let me = *ids.get(me).filter(|_| is_valid).ok_or(StartError::Members)?;
        let members = host_ports(&ids.iter().copied().zip(members).collect());
        let options = MemberOptions { cluster, me, members, directory, calls_max, peers };
        sequencer::start(kind, options, sequencer::BroadcastSettings { moves, faults, bounds })
    }

    /// As [`bootstrap`], from a survivor's data. Returns the group's initial slot.
    pub fn recover(
        kind: MachineKind,
        survivor: &Directory,
        members: &[Directory],
    ) -> Result<u64, RecoveryError> {
        recover_with_ids(kind, survivor, &Vec::from_iter(0..members.len()), members)
    }

    /// As [`recover`], where `ids` are the ascending member ids of `members`.
    pub fn recover_with_ids(
        kind: MachineKind,
        survivor: &Directory,
        ids: &[usize],
        members: &[Directory],
    ) -> Result<u64, RecoveryError> {
        sequencer::recover(kind, survivor, ids, members).map_err(released)
    }

    /// Bootstraps a group in empty directories, given in member id order. Discard them after an error. Blocks.
    pub fn bootstrap(seed: &Seed, members: &[Directory]) -> Result<(), RecoveryError> {
        bootstrap_with_ids(seed, &Vec::from_iter(0..members.len()), members)
    }

    /// As [`bootstrap`], where `ids` are the ascending member ids of `members`.
    pub fn bootstrap_with_ids(
        seed: &Seed,
        ids: &[usize],
        members: &[Directory],
    ) -> Result<(), RecoveryError> {
        sequencer::bootstrap(seed, ids, members).map_err(released)
    }
}

/// A group that is replicated by openraft.
pub mod raft {
    #[doc(inline)]
    pub use agora_group_raft::internal::{Roster, Running, StartError};
    #[doc(inline)]
    pub use agora_group_replica::{
        compat::SeatChange,
        membership::{Changed, MembershipChange, SEATS_MAX, VOTERS_MIN},
        peer::PeerService,
    };

    use super::*;

    /// The gRPC service for peers, to be mounted beside a node's other services.
    pub type RaftPeerService = agora_proto::peer::peer_server::PeerServer<PeerService>;

    /// Name and interned address by member id.
    pub type Seats = BTreeMap<usize, (String, SocketAddr)>;

    /// Configuration of a Raft member.
    #[derive(Clone, Debug)]
    pub struct RaftOptions {
        /// The cluster's name.
        pub cluster: String,
        /// This member's id.
        pub me: usize,
        /// The members in the cluster file. The group's membership may have changed since.
        pub members: Seats,
        /// The data directory.
        pub directory: Directory,
        /// Capacity of the command queue, and of the query queue. Further calls fail as overloaded.
        pub calls_max: usize,
    }

    /// Starts a member, whose returned service the caller must serve at its address. A new group waits for all members.
    pub async fn start(
        kind: MachineKind,
        options: RaftOptions,
    ) -> Result<(GroupHandle, RaftPeerService, Running), StartError> {
        start_with(kind, options, PeerOptions::default()).await
    }

    /// As [`start`], with options for the links to the peers.
    pub async fn start_with(
        kind: MachineKind,
        options: RaftOptions,
        peers: PeerOptions,
    ) -> Result<(GroupHandle, RaftPeerService, Running), StartError> {
        let RaftOptions { cluster, me, members, directory, calls_max } = options;
        let options =
            MemberOptions { cluster, me, members: host_ports(&members), directory, calls_max, peers };
        let (group, service, running) = agora_group_raft::internal::start(kind, options).await?;
        Ok((group, service.server(), running))
    }

    /// As [`bootstrap`], from a survivor's data. Returns the group's initial log index.
    pub async fn recover(
        kind: MachineKind,
        survivor: &Directory,
        members: &Seats,
        directories: &[Directory],
    ) -> Result<u64, RecoveryError> {
        Replication::Raft.recover(kind, survivor, &host_ports(members), directories).await.map_err(released)
    }

    /// Bootstraps a group in empty directories, given in member id order. Discard them after an error. Blocks.
    pub async fn bootstrap(
        seed: &Seed,
        members: &Seats,
        directories: &[Directory],
    ) -> Result<(), RecoveryError> {
        Replication::Raft.bootstrap(seed, &host_ports(members), directories).await.map_err(released)
    }
}

#[cfg(test)]
mod tests {
    use agora_product::ProductDb;
    use agora_storage::{Identity, LogBatch};

    use super::broadcast::{BroadcastOptions, RestoreError, StartError};
    use super::*;

    fn directory(root: &tempfile::TempDir, node: &str) -> Directory {
        let identity = Identity { cluster: "c".into(), node: node.into(), database: "d".into() };
        Directory::open(root.path().join(node), &identity).unwrap()
    }

    #[test]
    fn a_broken_broadcast_log_keeps_its_typed_error() {
        let root = tempfile::tempdir().unwrap();
        let (old, new) = ([directory(&root, "old")], [directory(&root, "new")]);
        broadcast::bootstrap(&Seed::new(ProductDb::default()), &old).unwrap();
        old[0].log().write(LogBatch { meta: vec![("accepted", None)], ..LogBatch::default() }).unwrap();
        let error = broadcast::recover(MachineKind::of::<ProductDb>(), &old[0], &new).unwrap_err();
        assert!(matches!(error, RecoveryError::Restore(RestoreError::Missing("accepted"))), "{error}");
    }

    #[test]
    fn ids_that_do_not_fit_the_members_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let directory = directory(&root, "n");
        for (me, ids) in [(0, &[0][..]), (0, &[1, 0]), (0, &[1, 1]), (0, &[0, 64]), (2, &[0, 2])] {
            let options = BroadcastOptions {
                cluster: "c".into(),
                me,
                members: vec![("n".into(), ([127, 0, 0, 1], 0).into()); 2],
                moves: BTreeMap::new(),
                directory: directory.clone(),
                calls_max: 1,
                faults: Default::default(),
                bounds: Default::default(),
            };
            let started = broadcast::start_with_ids(
                MachineKind::of::<ProductDb>(),
                options,
                ids,
                PeerOptions::default(),
            );
            assert!(matches!(started, Err(StartError::Members)), "{ids:?}");
        }
    }
}
