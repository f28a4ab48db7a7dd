//! Starts a group member: atomic broadcast for the customer database, Raft for the product database and the ledger.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agora_customer::CustomerDb;
use agora_group::{
    Bounds, BroadcastSettings, GroupHandle, GroupStatus, MachineKind, MemberOptions, PeerOptions, Peers,
    Replication, Reporter, Running, Timing, spawn,
};
use agora_ledger::Ledger;
use agora_machine::CLUSTER_VERSION;
use agora_net::Dialer;
use agora_product::ProductDb;
use agora_runtime::ClusterConfig;
use agora_storage::Directory;
use anyhow::Context;
use tokio::sync::mpsc;
use tonic::service::RoutesBuilder;

use crate::args::Kind;
use crate::disk_space;

/// Starts the member and mounts its peer service.
pub(crate) async fn start(
    kind: Kind,
    config: &ClusterConfig,
    me: usize,
    directory: Directory,
    dialer: Dialer,
    routes: &mut RoutesBuilder,
) -> anyhow::Result<(GroupHandle, Running)> {
    let (cluster, calls_max) = (config.cluster.clone(), config.admission.node_calls);
    let members = members(kind, config);
    let reporter = Reporter {
        member: me as u64,
        max_version: max_version(config),
        dedup_budget_bytes: u64::from(config.admission.dedup_mebibytes) << 20,
    };
    let path = directory.path().to_owned();
    let peers = PeerOptions { timing: timing(config), dialer };
    let options = MemberOptions { cluster, me, members, directory, calls_max, peers };
    let (group, service, running) = replication(kind, config).start(machine(kind), options).await?;
    service.add_to(routes);
    let (disk_budget, reported) = tokio::sync::watch::channel(reporter.dedup_budget_bytes);
    spawn(disk_space::watch_room_to_catch_up(path.clone(), group.clone(), retention_limit(kind, config)));
    spawn(disk_space::watch(path, group.clone(), disk_space::budget_limit(&config.admission), disk_budget));
    spawn(reporter.run(group.clone(), reported));
    Ok((group, running))
}

/// The highest cluster version that a node accepts.
pub(crate) fn max_version(config: &ClusterConfig) -> u32 {
    config.log.max_cluster_version.map_or(CLUSTER_VERSION, |max| max.min(CLUSTER_VERSION))
}

/// Stands in for a member that can't start from its data, so that the node can still report and ask for a repair.
pub(crate) fn stand_in() -> GroupHandle {
    let status =
        || GroupStatus { not_ready_because: Some("it can't load its data".into()), ..GroupStatus::default() };
    let (commands, queries) = (mpsc::channel(1).0, mpsc::channel(1).0);
    GroupHandle::new(|_| Ok(()), commands, queries, Arc::new(status), Arc::new(|_| (0, 0)))
}

/// The protocol that replicates a database.
pub(crate) fn replication(kind: Kind, config: &ClusterConfig) -> Replication {
    match kind {
        Kind::Customer => Replication::Broadcast(BroadcastSettings {
            moves: moves(config),
            faults: config.links,
            bounds: bounds(config),
        }),
        Kind::Product | Kind::Financial => Replication::Raft,
    }
}

/// A database's state machine. Never inlined, or each crate that awaits a recovery would compile it again.
#[inline(never)]
pub(crate) fn machine(kind: Kind) -> MachineKind {
    match kind {
        Kind::Customer => MachineKind::of::<CustomerDb>(),
        Kind::Product => MachineKind::of::<ProductDb>(),
        Kind::Financial => MachineKind::of::<Ledger>().in_raft_group("raft: financial"),
    }
}

/// The group's members in the cluster file, by member id.
pub(crate) fn members(kind: Kind, config: &ClusterConfig) -> Peers {
    let members = config.members(kind.role()).into_iter();
    members.map(|(id, member)| (id, (member.name.clone(), member.address.clone()))).collect()
}

/// The member id of the node with this name.
pub(crate) fn id_of(kind: Kind, config: &ClusterConfig, name: &str) -> anyhow::Result<usize> {
    config.find(kind.role(), name)?;
    let id = config.members(kind.role()).into_iter().find(|(_, member)| member.name == name);
    id.map(|(id, _)| id).context("the cluster file gives this node no member id")
}

/// The number of address changes of each customer node, by member id.
fn moves(config: &ClusterConfig) -> BTreeMap<usize, u32> {
    let members = members(Kind::Customer, config).into_iter();
    members.filter_map(|(id, (name, _))| Some((id, *config.moves.get(&name)?))).collect()
}

fn timing(config: &ClusterConfig) -> Timing {
    let ms = |ms: Option<u64>| ms.map(Duration::from_millis);
    Timing {
        rtt: ms(config.timing.rtt_ms),
        heartbeat: ms(config.timing.heartbeat_ms),
        failure_timeout: ms(config.timing.failure_timeout_ms),
    }
}

/// The most log to keep for an absent member. An operator who has shortened the customer nodes' log means it as a limit.
fn retention_limit(kind: Kind, config: &ClusterConfig) -> u64 {
    let (log, default) = (&config.log, agora_runtime::Log::default());
    let is_shortened = log.keep_slots < default.keep_slots || log.keep_mebibytes < default.keep_mebibytes;
    if matches!(kind, Kind::Customer) && is_shortened { 0 } else { u64::MAX }
}

fn bounds(config: &ClusterConfig) -> Bounds {
    Bounds {
        keep_log_slots: config.log.keep_slots,
        keep_log_bytes: config.log.keep_mebibytes << 20,
        ..Bounds::default()
    }
}
