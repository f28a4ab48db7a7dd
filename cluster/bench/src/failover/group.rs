//! The group under test: its victim, and its recovery between faults.

use std::time::Duration;

use agora_admin::{Alias, Checksums, ProcessStatus};
use agora_launcher::Cluster;
use agora_process::{ClusterFile, Role};
use anyhow::{Context, Result};
use clap::ValueEnum;

use crate::clients::{Target, Workload, payments, prepare};
use crate::runner::driver::Client;

/// The benchmark fails unless writes resume, and the victim rejoins, within this time.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Healthy time between faults.
pub const SETTLE_TIME: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Group {
    /// The customer sequencer (the owner of the next slot).
    Customer,
    /// The leader of the product group.
    Product,
    /// The leader of a ledger of three.
    Financial,
}

impl Group {
    pub fn role(self) -> Role {
        match self {
            Group::Customer => Role::Customer,
            Group::Product => Role::Product,
            Group::Financial => Role::Financial,
        }
    }

    /// Writers that each have their own connections.
    pub async fn writers(self, file: &ClusterFile, clients: usize) -> Result<Vec<Box<dyn Client>>> {
        let target = match self {
            Group::Customer => Target::Customer,
            Group::Product => Target::Product,
            Group::Financial => return payments::prepare(file, clients),
        };
        prepare(file, &Workload::writes(target, clients, clients)).await
    }

    pub async fn victim(self, cluster: &Cluster) -> Result<String> {
        let alias = match self {
            Group::Customer => Alias::CustomerSequencer,
            Group::Product => Alias::ProductLeader,
            Group::Financial => {
                let status = cluster.status(Checksums::Skip).await;
                return Ok(status
                    .acting_leader_of(Role::Financial)
                    .context("the ledger has no leader")?
                    .name
                    .clone());
            }
        };
        Ok(cluster.resolve(alias.as_str()).await?)
    }

    /// Waits until all nodes are ready, and have the victim in their roster or agree on the leader.
    pub async fn wait_for_rejoin(self, cluster: &Cluster, victim: &str) {
        loop {
            let status = cluster.status(Checksums::Skip).await;
            let leader = status.acting_leader_of(self.role()).map(|leader| &leader.name);
            let agrees = |node: &ProcessStatus| match self {
                Group::Customer => node.roster.iter().flatten().any(|member| member == victim),
                // A resumed leader names itself until it hears of its successor.
                Group::Product | Group::Financial => node.leader.is_some() && node.leader.as_ref() == leader,
            };
            let mut nodes = status.processes.iter().filter(|node| node.role == self.role());
            if nodes.all(|node| node.ready && agrees(node)) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
