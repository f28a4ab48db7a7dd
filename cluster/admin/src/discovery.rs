//! Finds a cluster's processes without a launcher: those of the cluster file, and those that the groups report as
//! moved or added since.

use agora_net::HostPort;
use agora_proto::database::{MovedMember, RaftMember};
use agora_runtime::{ClusterConfig, ClusterFileError, Endpoint, Role};
use futures::future::{join, join_all};

use crate::prober::{Checksums, PROBE_TIMEOUT, Prober, reported_members};
use crate::status::{ClusterStatus, Condition, ProcessStatus, name_of};
use crate::survey::Survey;

/// Probes all processes, including nodes that were moved or added since the file was written.
pub async fn discover(
    mut config: ClusterConfig,
    checksums: Checksums,
) -> Result<ClusterStatus, ClusterFileError> {
    let prober = Prober::for_cluster(&config)?;
    let mut status = probe_following_moves(&prober, &mut config, checksums).await;
    let listed = status.processes.len();
    add_unlisted_voters(&prober, &mut config, &mut status).await;
    if checksums != Checksums::Skip && status.processes.len() > listed {
        // Checksums can be compared only if all nodes are asked at once.
        status = probe_following_moves(&prober, &mut config, checksums).await;
    }
    Ok(status)
}

/// Probes the voters that `status` names but lacks, and adds them to it and to `config`.
pub(crate) async fn add_unlisted_voters(
    prober: &Prober,
    config: &mut ClusterConfig,
    status: &mut ClusterStatus,
) {
    for role in Role::GROUPS {
        let unlisted = unprobed_voters(status, role);
        if unlisted.is_empty() {
            continue;
        }
        let mut members = known_members(prober, config, role).await;
        members.iter_mut().for_each(|member| member.name = name_of(member));
        members.retain(|member| unlisted.contains(&member.name));
        members.sort_by(|one, other| one.name.cmp(&other.name));
        list_members(config, role, &members);
        // The listed nodes are probed again, since they know where the others have moved.
        let all = probe_following_moves(prober, config, Checksums::Skip).await;
        let added: Vec<_> = all.of_role(role).filter(|node| unlisted.contains(&node.name)).cloned().collect();
        let end = status.processes.iter().rposition(|node| node.role == role).map_or(0, |last| last + 1);
        status.processes.splice(end..end, added);
    }
}

/// The members that any of a group's nodes in the file knows of, with repeats. Stray nodes have no say.
pub(crate) async fn known_members(prober: &Prober, config: &ClusterConfig, role: Role) -> Vec<RaftMember> {
    let nodes = config.endpoints(role);
    let lists = join_all(nodes.iter().map(|node| async move {
        reported_members(prober.channel(role, &node.address).ok()?, PROBE_TIMEOUT).await
    }));
    let (lists, survey) = join(lists, Survey::take(prober, config)).await;
    let trusted = nodes.iter().zip(lists).filter(|(node, _)| survey.stray_because(&node.name).is_none());
    trusted.filter_map(|(_, list)| list).flatten().collect()
}

/// The voters that `status` names, but has no process for.
pub(crate) fn unprobed_voters(status: &ClusterStatus, role: Role) -> Vec<String> {
    let voters = status.voters(role).into_iter().flatten();
    voters.filter(|name| status.of_role(role).all(|node| node.name != **name)).cloned().collect()
}

/// Adds the members that `config` lacks, so that they can be probed. It does not record their member ids.
pub fn list_members(config: &mut ClusterConfig, role: Role, members: &[RaftMember]) {
    for RaftMember { name, address, .. } in members {
        let is_new = !name.is_empty() && config.find(role, name).is_err();
        if is_new && let Ok(address) = address.parse() {
            config.endpoints_mut(role).push(Endpoint::new(name, address));
        }
    }
}

/// Applies the moves of customer nodes that are newer than `config`. Returns whether there were any.
pub fn follow_moves(config: &mut ClusterConfig, moved: &[MovedMember]) -> bool {
    let mut has_changed = false;
    for MovedMember { name, address, moves } in moved {
        let is_newer = *moves > config.moves_of(name) && config.find(Role::Customer, name).is_ok();
        if is_newer && let Ok(address) = address.parse() {
            *config = config.with_moved_node(name, &address, *moves);
            has_changed = true;
        }
    }
    has_changed
}

/// Probes the processes in `config`, and updates it with the moves that they report.
pub(crate) async fn probe_following_moves(
    prober: &Prober,
    config: &mut ClusterConfig,
    checksums: Checksums,
) -> ClusterStatus {
    loop {
        let unprobed = |(role, name, at): (_, &str, &HostPort)| ProcessStatus::new(name, role, at.clone());
        let mut processes: Vec<_> = config.processes().map(unprobed).collect();
        let probes = join_all(processes.iter_mut().map(|status| probe(prober, status, checksums)));
        if !follow_moves(config, &probes.await.concat()) {
            return ClusterStatus { cluster: config.cluster.clone(), data: config.data.clone(), processes };
        }
    }
}

/// Without a launcher, a process is up if it answers. Returns the moves that it reports.
async fn probe(prober: &Prober, status: &mut ProcessStatus, checksums: Checksums) -> Vec<MovedMember> {
    let reply = prober.fill(status, checksums).await;
    let is_up = reply.is_ok() || !status.late && prober.is_alive(status.role, &status.address).await;
    status.set_condition(if is_up { Condition::Up } else { Condition::Silent });
    reply.unwrap_or_else(|why| {
        status.not_ready_because = Some(why);
        Vec::new()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_newer_moves_and_new_members_are_followed() {
        let mut config = crate::ports::standard(20_000, "data".into()).unwrap();
        let moved =
            |name: &str, at: &str, moves| MovedMember { name: name.into(), address: at.into(), moves };
        let moves =
            [moved("customer-1", "new:1", 2), moved("customer-1", "old:1", 1), moved("other", "new:2", 1)];
        assert!(follow_moves(&mut config, &moves));
        assert!(!follow_moves(&mut config, &moves));
        let member =
            |name: &str| RaftMember { name: name.into(), address: "added:1".into(), ..RaftMember::default() };
        list_members(&mut config, Role::Customer, &["customer-1", "", "spare", "spare"].map(member));
        assert_eq!(config.customer[0].address.to_string(), "new:1");
        assert_eq!(config.customer[5..], [Endpoint::new("spare", "added:1".parse().unwrap())]);
    }
}
