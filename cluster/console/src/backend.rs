//! How the console observes and controls a cluster.

use std::sync::Arc;

use agora_admin::{Alarm, Prober};
use agora_net::HostPort;
use agora_net::faults::Faults;
use agora_proto::admin::{Era, LogEntry};
use agora_proto::database::{RaftMember, StatusReply, StatusRequest};
use agora_runtime::{ClusterConfig, Role};
use async_trait::async_trait;
use serde::Serialize;

/// A process to probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub name: String,
    pub role: Role,
    pub address: HostPort,
}

impl Target {
    pub fn all(config: &ClusterConfig) -> Vec<Target> {
        let all = config.processes();
        all.map(|(role, name, at)| Target { name: name.to_owned(), role, address: at.clone() }).collect()
    }
}

/// Read access to the processes. Every call must time out by itself.
#[async_trait]
pub trait Observer: Send + Sync {
    fn config(&self) -> Arc<ClusterConfig>;
    /// A group member's status, `None` from any other live process, or why there was no response.
    async fn probe(&self, target: &Target) -> Result<Option<StatusReply>, String>;
    /// A database node's latest epochs or terms, oldest first; none if it does not report them.
    async fn eras(&self, target: &Target) -> Vec<Era>;
    /// The member list that a customer node knows, after its log position; `None` if it does not report one.
    async fn members(&self, target: &Target) -> Option<(u64, Vec<RaftMember>)>;
    /// A group member's alarms; `None` if it does not report them.
    async fn alarms(&self, _target: &Target) -> Option<Vec<Alarm>> {
        None
    }
    /// How often a group member has begun to repair itself in the last day; `None` if it does not say.
    async fn repairs(&self, _target: &Target) -> Option<u32> {
        None
    }
    /// Up to `count` entries of a node's log, from this index on or else its last; `None` if it does not answer.
    async fn log(&self, target: &Target, from: Option<u64>, count: u32) -> Option<Vec<LogEntry>>;
    /// A frontend's metrics, in Prometheus's text format.
    async fn metrics(&self, target: &Target) -> Option<String>;
}

/// Observes a cluster with the prober that `status` uses.
pub struct Probing {
    /// Has the cluster's admin credentials.
    pub prober: Prober,
    /// Returns the current configuration. A launcher's changes with the membership.
    pub config: Box<dyn Fn() -> Arc<ClusterConfig> + Send + Sync>,
}

#[async_trait]
impl Observer for Probing {
    fn config(&self) -> Arc<ClusterConfig> {
        (self.config)()
    }

    async fn probe(&self, target: &Target) -> Result<Option<StatusReply>, String> {
        match target.role.is_group() {
            true => self.prober.report(target.role, &target.address, StatusRequest::default()).await,
            // `/readyz` would cost both databases a quorum read.
            false => self.prober.http_ready(target.role, &target.address, "healthz").await.map(|()| None),
        }
    }

    async fn eras(&self, target: &Target) -> Vec<Era> {
        self.prober.inspect(target.role, &target.address).await.unwrap_or_default().eras
    }

    async fn members(&self, target: &Target) -> Option<(u64, Vec<RaftMember>)> {
        let found = self.prober.inspect(target.role, &target.address).await.ok()?;
        Some((found.members_since, found.members))
    }

    async fn alarms(&self, target: &Target) -> Option<Vec<Alarm>> {
        self.prober.alarms(target.role, &target.address).await.ok()
    }

    async fn repairs(&self, target: &Target) -> Option<u32> {
        Some(self.prober.condition(target.role, &target.address).await?.recent_repairs)
    }

    async fn log(&self, target: &Target, from: Option<u64>, count: u32) -> Option<Vec<LogEntry>> {
        self.prober.read_log(target.role, &target.address, (from, count)).await.ok()
    }

    async fn metrics(&self, target: &Target) -> Option<String> {
        self.prober.metrics(&self.config(), &target.name).await
    }
}

/// Control over the processes.
#[async_trait]
pub trait Launcher: Send + Sync {
    /// `None` for a process of another machine. Must be cheap: it is called many times a second.
    fn life(&self, name: &str) -> Option<Life>;
    /// Does not wait for the process to become ready.
    async fn signal(&self, name: &str, signal: Signal) -> anyhow::Result<()>;
    /// The network's faults. Must be cheap too.
    fn faults(&self) -> Faults;
    /// Changes them, and waits until the processes obey.
    async fn impair(&self, change: &(dyn for<'a> Fn(&'a mut Faults) + Sync));
    /// Restarts a database node without its data, and waits until it has rejoined.
    async fn wipe(&self, name: &str) -> anyhow::Result<()>;
    /// Kills a database node and flips a bit in its data. Refuses unless the rest of its group has a quorum.
    async fn corrupt(&self, _name: &str) -> anyhow::Result<()> {
        anyhow::bail!("this launcher can't corrupt a disk")
    }
    /// Checks the books.
    async fn audit(&self) -> anyhow::Result<Finding>;
}

/// A process as its parent sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// Running with this process id.
    Running(u32),
    /// Stopped by a signal.
    Frozen,
    /// Exited.
    Dead,
}

/// An operation on a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Freeze,
    /// SIGCONT.
    Resume,
    /// Graceful shutdown if it runs, then a start.
    Restart,
}

/// The result of an audit or a scenario.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// Whether it found no error.
    pub passed: bool,
    /// A short summary.
    pub headline: String,
    /// The supporting figures.
    pub detail: String,
}
