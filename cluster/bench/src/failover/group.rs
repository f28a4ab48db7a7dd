//! The database under test: its victim, and its recovery between faults.

use std::time::Duration;

use agora_admin::{Alias, Checksums, ProcessStatus};
use agora_launcher::Cluster;
use agora_process::Role;
use anyhow::Result;
use clap::ValueEnum;

use crate::clients::{Target, Workload};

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
}

impl Group {
    pub fn role(self) -> Role {
        match self {
            Group::Customer => Role::Customer,
            Group::Product => Role::Product,
        }
    }

    /// Writers that each have their own connections.
    pub fn workload(self, clients: usize) -> Workload {
        let target = if self == Group::Customer { Target::Customer } else { Target::Product };
        Workload::writes(target, clients, clients)
    }

    pub async fn victim(self, cluster: &Cluster) -> Result<String> {
        let alias = if self == Group::Customer { Alias::CustomerSequencer } else { Alias::ProductLeader };
        Ok(cluster.resolve(alias.as_str()).await?)
    }

    /// Waits until all nodes are ready, and have the victim in their roster or agree on the leader.
    pub async fn wait_for_rejoin(self, cluster: &Cluster, victim: &str) {
        loop {
            let status = cluster.status(Checksums::Skip).await;
            let agrees = |node: &ProcessStatus| match self {
                Group::Customer => node.roster.iter().flatten().any(|member| member == victim),
                // A resumed leader names itself until it hears of its successor.
                Group::Product => node.leader.is_some() && node.leader.as_deref() == status.product_leader(),
            };
            let mut nodes = status.processes.iter().filter(|node| node.role == self.role());
            if nodes.all(|node| node.ready && agrees(node)) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
