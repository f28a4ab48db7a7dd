//! Cluster status without a launcher, as under an init system: probes the processes in the cluster file.

use agora_net::HostPort;
use agora_process::{ClusterFile, ClusterFileError, Endpoint, Role};
use futures::future::join_all;

use crate::membership::known_members;
use crate::prober::{Checksums, Prober};
use crate::status::{ClusterStatus, Condition, ProcessStatus};

/// Probes all processes, including nodes that were moved or added since the file was written.
pub async fn discover(
    mut file: ClusterFile,
    checksums: Checksums,
) -> Result<ClusterStatus, ClusterFileError> {
    let prober = Prober::of(&file)?;
    let status = probe_following_moves(&prober, &mut file, checksums).await;
    let listed = file.processes().count();
    for role in Role::GROUPS {
        let mut unlisted = status.members(role);
        unlisted.retain(|name| file.find(role, name).is_err());
        if unlisted.is_empty() {
            continue;
        }
        let members = known_members(&prober, &file, role).await;
        let added = unlisted.into_iter().filter_map(|name| {
            let address: HostPort =
                members.iter().find(|member| member.name == name)?.address.parse().ok()?;
            Some(Endpoint { name: name.to_owned(), address: address.intern().ok()? })
        });
        file.set_endpoints(role, file.endpoints(role).into_iter().chain(added).collect());
    }
    if file.processes().count() == listed {
        return Ok(status);
    }
    Ok(probe_following_moves(&prober, &mut file, checksums).await)
}

/// Probes the processes in `file`, and updates it with the moves that they report.
pub(crate) async fn probe_following_moves(
    prober: &Prober,
    file: &mut ClusterFile,
    checksums: Checksums,
) -> ClusterStatus {
    loop {
        let probes = file.processes().map(async |(role, name, address)| {
            let mut status = ProcessStatus::new(name, role, address);
            let reply = prober.probe(&mut status, checksums).await;
            let is_up = reply.is_ok() || prober.is_alive(role, &status.host_port()).await;
            status.set_condition(if is_up { Condition::Up } else { Condition::Silent });
            let moved = reply.unwrap_or_else(|why| {
                status.not_ready_because = Some(why);
                Vec::new()
            });
            (status, moved)
        });
        let (processes, moved): (Vec<_>, Vec<_>) = join_all(probes).await.into_iter().unzip();
        let mut has_changed = false;
        for node in moved.into_iter().flatten() {
            let is_known = file.customer.iter().any(|known| known.name == node.name);
            if is_known
                && node.moves > file.moves_of(&node.name)
                && let Ok(address) = node.address.parse().and_then(|at: HostPort| at.intern())
            {
                *file = file.with_moved_node(&node.name, address, node.moves);
                has_changed = true;
            }
        }
        if !has_changed {
            return ClusterStatus { cluster: file.cluster.clone(), data: file.data.clone(), processes };
        }
    }
}
