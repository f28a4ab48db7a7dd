//! Bootstraps a Raft group from a surviving member or a backup. See [`agora_group_replica::recovery`].

use std::collections::BTreeMap;

use agora_group_replica::machine::MachineKind;
use agora_group_replica::membership::Peers;
use agora_group_replica::recovery::{RecoveryError, Seed, open_copy, survivors_position};
use agora_machine::Timestamp;
use agora_proto::raft::AppliedPosition;
use agora_proto::repair::Position;
use agora_storage::Directory;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use prost::Message;
use tokio::sync::watch;

use crate::log::store::{LogStore, READ_BYTES};
use crate::state_machine::StateMachineStore;
use crate::types::{LeaderId, LogId, Member, Membership, NodeId, StoredMembership, Vote};
use crate::{group_id, lineage, wire};

/// Bootstraps a group from a survivor's data, and returns that data's position. `directories` are empty, and
/// in member id order. Blocks.
///
/// # Errors
/// The survivor's data is unusable, or a disk fails. The new directories must then be discarded.
pub async fn recover(
    kind: MachineKind,
    survivor: &Directory,
    members: &Peers,
    directories: &[Directory],
) -> Result<Position, RecoveryError> {
    let nothing = || RecoveryError::Nothing(survivor.path().to_owned());
    let first = directories.first().ok_or_else(nothing)?;
    let log = LogStore::open(survivor.log()).map_err(RecoveryError::Log)?;
    let replica = open_copy(kind, survivor, first)?;
    let machine = StateMachineStore::new(replica.clone(), log.clone(), watch::channel(0).0);
    let mut machine = machine.map_err(RecoveryError::Log)?;
    let (applied, _) = machine.applied_state().await.map_err(log_failed)?;
    applied.inspect(|id| replica.trail().track(|tracker| tracker.locate(id.index, lineage::era(*id))));
    log.recall_commit(replica.trail()).map_err(RecoveryError::Log)?;
    replay(&log, &mut machine, log.committed().map_or(0, |id| id.index + 1)).await.map_err(log_failed)?;
    let committed = replica.trail().position().applied;
    replay(&log, &mut machine, u64::MAX).await.map_err(log_failed)?;
    drop(machine);
    let position = AppliedPosition::decode(&*replica.position().ok_or_else(nothing)?).map_err(log_failed)?;
    let applied = wire::log_id(position.log_id.ok_or_else(nothing)?);
    let known = survivors_position(&replica, committed, lineage::era(applied));
    let seed = Seed::recovered(replica, applied.index, Timestamp(position.time_ms))?;
    bootstrap_in_term(applied.leader_id.term, &seed, members, directories).await?;
    Ok(known)
}

/// Applies the entries below `end` that the state lacks.
async fn replay(log: &LogStore, machine: &mut StateMachineStore, end: u64) -> std::io::Result<()> {
    loop {
        let next = machine.applied_state().await?.0.map_or(0, |id| id.index + 1);
        let entries = log.read(next, end, READ_BYTES).await?;
        if entries.is_empty() {
            return Ok(());
        }
        let entries = Vec::from_iter(entries.into_iter().map(|entry| Ok((entry, None))));
        machine.apply(futures::stream::iter(entries)).await?;
    }
}

/// Bootstraps a group from `seed`. `directories` are empty, and in member id order. Blocks.
///
/// # Errors
/// A disk fails. The directories must then be discarded.
pub async fn bootstrap(seed: &Seed, members: &Peers, directories: &[Directory]) -> Result<(), RecoveryError> {
    bootstrap_in_term(1, seed, members, directories).await
}

async fn bootstrap_in_term(
    term: u64,
    seed: &Seed,
    members: &Peers,
    directories: &[Directory],
) -> Result<(), RecoveryError> {
    let ids = members.keys().zip(directories);
    let ids = ids.map(|(id, directory)| NodeId::new(*id, directory.disk().as_u128()));
    let info =
        members.values().map(|(name, address)| Member { name: name.clone(), address: address.to_string() });
    let nodes: BTreeMap<NodeId, Member> = ids.zip(info).collect();
    let Some(initiator) = nodes.keys().next().copied() else { return Ok(()) };
    let upto = LogId::new(LeaderId { term, node_id: initiator }, seed.index);
    let membership = Membership::new(vec![nodes.keys().copied().collect()], nodes).map_err(log_failed)?;
    let position = AppliedPosition {
        log_id: Some(wire::log_id_to_pb(upto)),
        membership: Some(wire::stored_membership_to_pb(&StoredMembership::new(Some(upto), membership))),
        time_ms: seed.time.0,
        group: group_id::recovered_by(initiator),
    };
    for (member, directory) in members.keys().zip(directories) {
        seed.install(directory, *member as u64, &position.encode_to_vec())?;
        let mut log = LogStore::open(directory.log()).map_err(RecoveryError::Log)?;
        // Makes the first election use a higher term than the seed's.
        log.save_vote(&Vote::new(term, initiator)).await.map_err(log_failed)?;
        log.purge(upto).await.map_err(log_failed)?;
        directory.log().sync()?;
    }
    Ok(())
}

fn log_failed(error: impl std::fmt::Display) -> RecoveryError {
    RecoveryError::Log(error.to_string())
}
