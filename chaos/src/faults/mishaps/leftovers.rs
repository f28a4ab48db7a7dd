//! The mishaps in which nodes without a quorum run on other data. They must stop nobody.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use agora_admin::addresses::set_ledger_members;
use agora_admin::certificates::provide;
use agora_admin::write_file;
use agora_backup::{restore, snapshot};
use agora_net::Secret;
use agora_runtime::{ClusterConfig, LIFELINE_VARIABLE, Role};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::files;
use super::operator::Operator;
use super::verdict::{expect_serving, expect_status};
use crate::faults::mishap::Mishap;
use crate::faults::{Fault, Happening, InjectError};
use crate::subject::SubjectError;

/// A false alarm takes up to one exchange of the stores' reports.
const LASTS_MIN: Duration = Duration::from_secs(6);
const LEFTOVER: &str = "financial-2";

impl Operator<'_> {
    /// Causes and repairs the mishap. Returns what went wrong while it lasted.
    pub(super) async fn run_with_leftovers(&self) -> Result<Result<(), String>, InjectError> {
        let config = self.cluster.config();
        let scratch = TempDir::new_in(&config.data).map_err(|error| self.failed(error))?;
        let other = ClusterConfig { data: scratch.path().join("data"), ..ClusterConfig::clone(&config) };
        let last = |role| config.endpoints(role).last().map(|node| node.name.clone());
        match self.mishap {
            Mishap::LeftoverCaller => self.call_the_ledger(other).await,
            Mishap::RecoveredAlone => {
                let alone = Vec::from_iter(last(self.role));
                self.begin(self.step.fault, &alone);
                self.kill(&alone).await?;
                for name in &alone {
                    let recovered =
                        agora_db_node::recover(&config, self.role, &config.data_of(name), &other.data).await;
                    recovered.map_err(|error| self.failed(error))?;
                }
                self.start_on(other.data, &alone).await?;
                let verdict = self.expect_serving(&alone, &alone).await;
                self.put_back(&alone).await?;
                Ok(verdict)
            }
            _ => {
                self.miss_a_restore(
                    other,
                    [Role::Customer, Role::Product].into_iter().filter_map(last).collect(),
                )
                .await
            }
        }
    }

    /// Runs a member of another shop's ledger of three beside this shop's ledger of one, which then grows to three.
    async fn call_the_ledger(&self, mut other: ClusterConfig) -> Result<Result<(), String>, InjectError> {
        set_ledger_members(&mut other, 3);
        provide(&other, LEFTOVER, None).map_err(|error| self.failed(error))?;
        self.make_other_shop(&other).await?;
        let file = other.data.join("cluster.toml");
        write_file(&other, &file).map_err(SubjectError::from)?;
        let mut command = Command::new(std::env::current_exe().map_err(|error| self.failed(error))?);
        command
            .arg0("financial-service")
            .args(["--name", LEFTOVER, "--config"])
            .arg(file)
            .env(LIFELINE_VARIABLE, "1");
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        let mut leftover = command.spawn().map_err(|error| self.failed(error))?;
        self.begin(self.step.fault, &[LEFTOVER.into()]);
        let runs = async || expect_status(&other, LEFTOVER).await;
        self.wait_for("the leftover does not start", runs).await?;
        let verdict = self.expect_serving(&[], &[]).await;
        leftover.kill().await.map_err(|error| self.failed(error))?;
        for _ in 0..2 {
            let added = self.cluster.add_node(Role::Financial, None, self.injector.ready_within).await;
            added.map_err(SubjectError::from)?;
        }
        let (fault, process) = (self.step.fault, LEFTOVER.to_owned());
        self.injector.timeline.add(Happening::Undone { fault, process: process.clone() });
        self.injector.timeline.add(Happening::Ready { fault, process });
        Ok(verdict)
    }

    /// A real restore would lose acknowledged writes. So it is the two victims that get restored directories, which
    /// also leaves them in another shop than their peers.
    async fn miss_a_restore(
        &self,
        other: ClusterConfig,
        victims: Vec<String>,
    ) -> Result<Result<(), String>, InjectError> {
        self.make_other_shop(&other).await?;
        let peers = |role| self.group(role).into_iter().filter(|name| !victims.contains(name));
        let (mut stopped, mut restarted) = (Vec::from_iter(peers(Role::Product)), Vec::new());
        if self.mishap == Mishap::MissedRestoreAlone {
            stopped.extend(peers(Role::Financial));
            restarted.extend(peers(Role::Customer));
        }
        self.begin(self.step.fault, &victims);
        self.kill(&victims).await?;
        self.start_on(other.data, &victims).await?;
        let killed = [stopped.clone(), restarted.clone()].concat();
        self.begin(Fault::KillAll, &killed);
        self.kill(&killed).await?;
        self.start(&restarted).await?;
        let verdict = self.expect_serving(&victims, &victims[..1]).await;
        self.start(&stopped).await?;
        self.put_back(&victims).await?;
        self.end(Fault::KillAll, &killed).await?;
        Ok(verdict)
    }

    async fn make_other_shop(&self, other: &ClusterConfig) -> Result<(), InjectError> {
        let restored = async {
            let backup = snapshot(&self.cluster.config(), None, self.injector.ready_within).await?;
            restore(backup, other, &CancellationToken::new()).await?;
            // With another secret, its processes would be refused before their identity mattered.
            if other.has_secret() {
                tokio::fs::copy(self.cluster.config().data.join(Secret::FILE), other.data.join(Secret::FILE))
                    .await?;
            }
            anyhow::Ok(())
        };
        restored.await.map_err(|error| self.failed(error))
    }

    /// Sets the directories of stopped nodes aside, and starts them on those under `data`.
    async fn start_on(&self, data: PathBuf, names: &[String]) -> Result<(), InjectError> {
        self.change(names, files::set_aside).await?;
        for name in names {
            let moved = tokio::fs::rename(data.join(name), self.cluster.config().data_of(name)).await;
            moved.map_err(|error| self.failed(error))?;
        }
        self.start(names).await
    }

    async fn expect_serving(&self, victims: &[String], named: &[String]) -> Result<(), String> {
        let until = Instant::now() + self.step.lasts.max(LASTS_MIN);
        expect_serving(self.cluster, self.role, victims, named, until, self.injector.ready_within).await
    }

    fn failed(&self, error: impl Into<anyhow::Error>) -> InjectError {
        InjectError::Sabotage {
            process: self.label.clone(),
            error: io::Error::other(format!("{:#}", error.into())),
        }
    }
}
