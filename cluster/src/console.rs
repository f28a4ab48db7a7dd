//! Plugs the prober into the console.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;

use agora_admin::Prober;
use agora_console::{Console, Mode, Observer, Target};
use agora_launcher::Cluster;
use agora_process::{ClusterFile, Role};
use agora_proto::admin::Era;
use agora_proto::database::{RaftMember, StatusReply};
use anyhow::Context;
use async_trait::async_trait;

/// The source of the cluster file. A launcher's file changes with the membership.
pub(crate) enum Source {
    Launcher(Cluster),
    File(Arc<ClusterFile>),
}

impl Source {
    pub async fn serve(self, port: u16, mode: Mode) -> anyhow::Result<Console> {
        let observer = Probing { prober: Prober::of(&self.file())?, source: self };
        let console = Console::start(port, Arc::new(observer), mode).await;
        console.with_context(|| cannot_listen(port))
    }

    fn file(&self) -> Arc<ClusterFile> {
        match self {
            Source::Launcher(cluster) => cluster.file(),
            Source::File(file) => Arc::clone(file),
        }
    }
}

/// Detects a taken port before the cluster is started.
pub(crate) fn check_port(port: Option<u16>) -> anyhow::Result<()> {
    let Some(port) = port else { return Ok(()) };
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(drop).with_context(|| cannot_listen(port))
}

fn cannot_listen(port: u16) -> String {
    format!("the console can't listen on 127.0.0.1:{port}")
}

struct Probing {
    source: Source,
    prober: Prober,
}

#[async_trait]
impl Observer for Probing {
    fn file(&self) -> Arc<ClusterFile> {
        self.source.file()
    }

    async fn probe(&self, target: &Target) -> Result<Option<StatusReply>, String> {
        match target.role {
            Role::Customer | Role::Product => {
                self.prober.node_status(target.role, &target.host_port()).await.map(Some)
            }
            Role::Financial => match self.prober.node_status(target.role, &target.host_port()).await {
                Ok(status) => Ok(Some(status)),
                // That of release 97b8a18 has no status.
                Err(_) => self.prober.ready(target.role, &target.host_port()).await.map(|()| None),
            },
            // `/readyz` would cost both databases a quorum read.
            role => self.prober.http_ready(role, &target.host_port(), "healthz").await.map(|()| None),
        }
    }

    async fn eras(&self, target: &Target) -> Vec<Era> {
        self.prober.inspect(target.role, &target.host_port()).await.unwrap_or_default().eras
    }

    async fn members(&self, target: &Target) -> Option<(u64, Vec<RaftMember>)> {
        let found = self.prober.inspect(target.role, &target.host_port()).await?;
        Some((found.members_since, found.members))
    }

    async fn metrics(&self, target: &Target) -> Option<String> {
        self.prober.frontend_metrics(self.file().metrics_url(&target.name, target.address)).await
    }
}
