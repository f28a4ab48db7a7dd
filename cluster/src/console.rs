//! Plugs the prober and the launcher into the console.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use agora_admin::Prober;
use agora_backup::{Audit, Books};
use agora_console::{Console, Finding, Launcher, Life, Mode, Observer, Signal, Target};
use agora_launcher::Cluster;
use agora_process::{ClusterFile, Role};
use agora_proto::admin::Era;
use agora_proto::database::StatusReply;
use anyhow::Context;
use async_trait::async_trait;

const REJOIN_TIMEOUT: Duration = Duration::from_secs(120);
const AUDIT_TIMEOUT: Duration = Duration::from_secs(10);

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
                self.prober.node_status(target.role, target.address).await.map(Some)
            }
            // `/readyz` would cost both databases a quorum read.
            role => self.prober.http_ready(role, target.address, "healthz").await.map(|()| None),
        }
    }

    async fn eras(&self, target: &Target) -> Vec<Era> {
        self.prober.inspect(target.role, target.address).await.unwrap_or_default().eras
    }

    async fn metrics(&self, target: &Target) -> Option<String> {
        self.prober.frontend_metrics(self.file().metrics_url(&target.name, target.address)).await
    }
}

pub(crate) struct LocalLauncher(pub Cluster);

#[async_trait]
impl Launcher for LocalLauncher {
    fn life(&self, name: &str) -> Option<Life> {
        let pid = self.0.watch(name).ok()?.borrow().pid();
        Some(match pid {
            Some(_) if self.0.is_frozen(name) => Life::Frozen,
            Some(pid) => Life::Running(pid),
            None if self.0.has_moved_away(name) => return None,
            None => Life::Dead,
        })
    }

    async fn signal(&self, name: &str, signal: Signal) -> anyhow::Result<()> {
        match signal {
            Signal::Kill => self.0.kill(name).await,
            Signal::Freeze => self.0.pause(name).await,
            Signal::Resume => self.0.resume(name).await,
            Signal::Restart => self.0.restart(name).await,
        }?;
        Ok(())
    }

    async fn wipe(&self, name: &str) -> anyhow::Result<()> {
        self.0.replace_node(name, REJOIN_TIMEOUT).await?;
        // Also deletes the leftovers of wipes that timed out.
        let (data, prefix) = (self.0.file().data.clone(), format!("{name}.replaced-"));
        let mut entries = tokio::fs::read_dir(data).await?;
        while let Some(entry) = entries.next_entry().await? {
            if entry.file_name().to_string_lossy().starts_with(&prefix) {
                tokio::fs::remove_dir_all(entry.path()).await.context("can't delete the old data")?;
            }
        }
        Ok(())
    }

    async fn audit(&self) -> anyhow::Result<Finding> {
        let (file, runtime) = (self.0.file(), tokio::runtime::Handle::current());
        let audit = tokio::task::spawn_blocking(move || {
            let mut cut = runtime.block_on(agora_backup::snapshot(&file, AUDIT_TIMEOUT))?;
            anyhow::Ok(Books::read(&mut cut)?.audit())
        });
        let Audit { balanced, purchases, units_sold, mismatches, .. } = audit.await??;
        let (headline, detail) = match mismatches.first() {
            None => ("The books balance", format!("{purchases} purchases, {units_sold} units sold")),
            Some(first) => {
                ("The books do not balance", format!("mismatch 1 of {}: {first}", mismatches.len()))
            }
        };
        Ok(Finding { passed: balanced, headline: headline.into(), detail })
    }
}
