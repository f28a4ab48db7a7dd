//! The released [`Observer`], which has a [`ClusterFile`] and `SocketAddr`s.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use agora_net::{Address, HostPort};
use agora_process::internal::ClusterConfig;
use agora_process::{ClusterFile, Role};
use agora_proto::admin::Era;
use agora_proto::database::{RaftMember, StatusReply};
use async_trait::async_trait;

use crate::{Console, Mode, backend};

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
    fn of(target: &backend::Target) -> Self {
        Target { name: target.name.clone(), role: target.role, address: Address::of(&target.address).0 }
    }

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

struct Adapter(Arc<dyn Observer>);

#[async_trait]
impl backend::Observer for Adapter {
    fn config(&self) -> Arc<ClusterConfig> {
        Arc::new(ClusterConfig::from(&*self.0.file()))
    }

    async fn probe(&self, target: &backend::Target) -> Result<Option<StatusReply>, String> {
        self.0.probe(&Target::of(target)).await
    }

    async fn eras(&self, target: &backend::Target) -> Vec<Era> {
        self.0.eras(&Target::of(target)).await
    }

    async fn members(&self, target: &backend::Target) -> Option<(u64, Vec<RaftMember>)> {
        self.0.members(&Target::of(target)).await
    }

    async fn metrics(&self, target: &backend::Target) -> Option<String> {
        self.0.metrics(&Target::of(target)).await
    }
}

impl Console {
    /// Listens on this port of 127.0.0.1, or on a free one for 0. Fails if the port is taken.
    pub async fn start(port: u16, observer: Arc<dyn Observer>, mode: Mode) -> io::Result<Self> {
        Self::serve(port, Arc::new(Adapter(observer)), mode).await
    }
}
