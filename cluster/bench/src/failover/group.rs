//! The group under test: its writers, its victim, and its recovery between faults.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_admin::{Alias, Checksums, ProcessStatus};
use agora_launcher::Cluster;
use agora_runtime::{ClusterConfig, Role};
use agora_workload::gaps::Gaps;
use anyhow::{Context, Result};
use clap::ValueEnum;
use parking_lot::Mutex;

use crate::clients::{Target, Workload, payments, prepare};
use crate::runner::driver::{Call, Client, Driver, Pace, Window};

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
    pub async fn writers(self, config: &ClusterConfig, clients: usize) -> Result<Vec<Box<dyn Client>>> {
        let target = match self {
            Group::Customer => Target::Customer,
            Group::Product => Target::Product,
            Group::Financial => return payments::prepare(config, clients),
        };
        prepare(config, &Workload::writes(target, clients, clients)).await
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
    pub(crate) async fn wait_for_rejoin(self, cluster: &Cluster, victim: &str) {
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

/// Clients that write until dropped, and the times at which their writes were acknowledged.
pub struct Writers {
    /// By client, in ascending order. Cleared for each fault, which bounds it.
    acks: Arc<Mutex<Vec<Vec<Instant>>>>,
    _driver: Driver,
}

impl Writers {
    pub fn start(clients: Vec<Box<dyn Client>>, pace: Pace) -> Result<Self> {
        let acks = Arc::new(Mutex::new(vec![Vec::new(); clients.len()]));
        let shared = Arc::clone(&acks);
        let observer = Arc::new(move |call: &Call| {
            if call.result.is_ok() {
                shared.lock()[call.client].push(call.ended);
            }
        });
        Ok(Writers { acks, _driver: Driver::start(clients, pace, Window::open_ended(), observer)? })
    }

    pub fn clear(&self) {
        self.acks.lock().iter_mut().for_each(Vec::clear);
    }

    /// Waits until every client has had an ack, and returns the first of each.
    pub(crate) async fn first_acks(&self) -> Vec<Instant> {
        loop {
            if let Some(firsts) = self.acks.lock().iter().map(|acks| acks.first().copied()).collect() {
                return firsts;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    pub(crate) fn has_ack_since(&self, moment: Instant) -> bool {
        self.acks.lock().iter().any(|acks| acks.last() >= Some(&moment))
    }

    pub fn longest_gap(&self, from: Instant, until: Instant) -> Duration {
        Gaps::new(self.acks.lock().iter().flatten().copied(), from, until).longest().length()
    }
}
