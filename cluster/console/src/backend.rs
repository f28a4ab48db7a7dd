//! The interface to the program that hosts the console.

use std::net::SocketAddr;
use std::sync::Arc;

use agora_net::HostPort;
use agora_process::{ClusterFile, Role};
use agora_proto::admin::Era;
use agora_proto::database::{RaftMember, StatusReply};
use async_trait::async_trait;
use serde::Serialize;

/// A process to probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Its name in the cluster file.
    pub name: String,
    /// Its tier.
    pub role: Role,
    /// Its address, [interned](HostPort::intern). Read it with [`Self::host_port`].
    pub address: SocketAddr,
}

impl Target {
    /// Its address.
    pub fn host_port(&self) -> HostPort {
        self.address.into()
    }
}

/// Read access to the processes. Every call must time out by itself.
#[async_trait]
pub trait Observer: Send + Sync {
    /// The current cluster file.
    fn file(&self) -> Arc<ClusterFile>;
    /// A group member's status, `None` from any other live process, or why there was no response.
    async fn probe(&self, target: &Target) -> Result<Option<StatusReply>, String>;
    /// A database node's latest epochs or terms, oldest first; none if it does not report them.
    async fn eras(&self, _target: &Target) -> Vec<Era> {
        Vec::new()
    }
    /// The member list that a customer node knows, after its log position; `None` if it does not report one.
    async fn members(&self, _target: &Target) -> Option<(u64, Vec<RaftMember>)> {
        None
    }
    /// A frontend's metrics, in Prometheus's text format.
    async fn metrics(&self, target: &Target) -> Option<String>;
}

/// Control over the processes.
#[async_trait]
pub trait Launcher: Send + Sync {
    /// `None` for a process of another machine. Must be cheap: it is called many times a second.
    fn life(&self, name: &str) -> Option<Life>;
    /// Does not wait for the process to become ready.
    async fn signal(&self, name: &str, signal: Signal) -> anyhow::Result<()>;
    /// Restarts a database node without its data, and waits until it has rejoined.
    async fn wipe(&self, name: &str) -> anyhow::Result<()>;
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
