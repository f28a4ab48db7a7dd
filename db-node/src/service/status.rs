//! Builds a node's status reply, with names in place of member ids.

use std::collections::BTreeMap;
use std::sync::Arc;

use agora_group::{Failure, GroupStatus, Members, Protocol};
use agora_machine::{CLUSTER_VERSION, Summary};
use agora_proto::database::{
    BroadcastStatus, MovedMember, RaftMember, RaftStatus, StatusReply, StatusRequest, SystemStatus,
    status_reply,
};
use tonic::Status;

use super::Shared;

pub(super) async fn status(shared: &Shared, request: StatusRequest) -> Result<StatusReply, Status> {
    let disk = Arc::clone(&shared.options.disk);
    let disk = tokio::task::spawn_blocking(move || disk());
    let disk = disk.await.map_err(|_| Status::unavailable("this node is stopping"))?;
    let status = shared.group.status();
    let names = known_names(&shared.group.members(), &shared.options.members);
    let mut reply = describe(&status, &names);
    reply.node.clone_from(&shared.options.node);
    reply.database = shared.options.database.into();
    (reply.disk_bytes, reply.syncs) = (disk.bytes, disk.syncs);
    // A node that could not load its data has no protocol, and no state to sum up.
    if request.checksum && (status.protocol.is_some() || !shared.group.is_stopped()) {
        let computed = shared.group.checksum_at(request.checksum_at).await;
        let (applied, checksum) = computed.map_err(|failure| match failure {
            Failure::Overloaded { .. } => Status::resource_exhausted("too many checksum requests in flight"),
            failure => Status::unavailable(failure.to_string()),
        })?;
        // Report the position at which the checksum was computed.
        reply.applied = applied;
        reply.checksum = format!("{checksum:08x}");
    }
    reply.system = shared.group.system().map(|system| describe_system(&system, &names));
    Ok(reply)
}

fn describe_system(system: &Summary, names: &BTreeMap<usize, String>) -> SystemStatus {
    let cluster = &system.cluster;
    let behind = cluster.members.iter().filter(|(_, report)| {
        cluster.version.max(report.map_or(0, |report| report.max_version)) < CLUSTER_VERSION
    });
    SystemStatus {
        cluster_version: cluster.version,
        version_held_by: behind.filter_map(|(member, _)| names.get(&(*member as usize)).cloned()).collect(),
        dedup_bytes: system.dedup_bytes,
        dedup_budget_bytes: cluster.dedup_budget_bytes,
        client_sessions: system.client_sessions,
        clock_ms: agora_group::wall_clock_ms(),
    }
}

/// The names in the cluster file, plus the group's names for members added since it was read.
pub(super) fn known_names(group: &Members, file: &BTreeMap<usize, String>) -> BTreeMap<usize, String> {
    let mut names = file.clone();
    let named = group.members.iter().filter(|member| !member.name.is_empty());
    names.extend(named.map(|member| (member.seat, member.name.clone())));
    names
}

pub(super) fn describe_members(
    members: &[agora_group::RaftMember],
    names: &BTreeMap<usize, String>,
) -> Vec<RaftMember> {
    let describe = |member: &agora_group::RaftMember| RaftMember {
        seat: member.seat as u64,
        name: names.get(&member.seat).cloned().unwrap_or_default(),
        address: member.address.clone(),
        votes: member.votes,
    };
    members.iter().map(describe).collect()
}

fn describe(status: &GroupStatus, known: &BTreeMap<usize, String>) -> StatusReply {
    let name = |index: usize| known.get(&index).cloned().unwrap_or_default();
    let names = |indexes: &[usize]| indexes.iter().copied().map(name).collect::<Vec<_>>();
    let group = status.protocol.as_ref().map(|protocol| match protocol {
        Protocol::Broadcast {
            epoch,
            roster,
            next_owner,
            incarnation,
            epoch_reason,
            outside_because,
            disk,
            seats,
            learners,
            moved,
        } => status_reply::Group::Broadcast(BroadcastStatus {
            epoch_counter: epoch.0,
            epoch_coordinator: name(epoch.1),
            roster: names(roster),
            next_owner: name(*next_owner),
            committed: status.committed,
            incarnation: *incarnation,
            epoch_reason: epoch_reason.clone().unwrap_or_default(),
            outside_because: outside_because.clone().unwrap_or_default(),
            disk: disk.clone(),
            seats: seats.iter().map(|seat| seat.clone().unwrap_or_default()).collect(),
            learners: names(learners),
            moved: moved
                .iter()
                .map(|moved| MovedMember {
                    name: name(moved.member),
                    address: moved.address.to_string(),
                    moves: moved.moves,
                })
                .collect(),
        }),
        Protocol::Raft { term, leader, role, voters, learners, members, members_since, group } => {
            status_reply::Group::Raft(RaftStatus {
                group: *group,
                members_since: *members_since,
                members: describe_members(members, known),
                term: *term,
                leader: leader.map(name).unwrap_or_default(),
                role: (*role).into(),
                voters: names(voters),
                learners: names(learners),
                committed: status.committed,
            })
        }
    });
    StatusReply {
        ready: status.not_ready_because.is_none(),
        not_ready_because: status.not_ready_because.clone().unwrap_or_default(),
        applied: status.applied,
        last: status.last,
        first: status.first,
        group,
        ..StatusReply::default()
    }
}
