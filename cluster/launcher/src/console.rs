//! The console's buttons: faults, wipes and audits.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use agora_admin::ClusterError;
use agora_console::{Finding, Launcher, Life, Signal};
use agora_net::faults::Faults;
use agora_runtime::LIFELINE_VARIABLE;
use anyhow::{Context, bail, ensure};
use async_trait::async_trait;
use serde::Deserialize;
use tokio::process::Command;

use crate::cluster::Cluster;

const REJOIN_TIMEOUT: Duration = Duration::from_secs(120);
/// The name under which the cluster's executable runs an audit. That needs the servers' storage formats, so it is a
/// child process as they are.
pub const AUDIT_PROGRAM: &str = "agora-audit";

/// What the console shows of the output of `audit --json`.
#[derive(Deserialize)]
struct Audit {
    balanced: bool,
    purchases: u64,
    units_sold: u64,
    mismatches: Vec<Mismatch>,
}

#[derive(Deserialize)]
struct Mismatch {
    kind: String,
    detail: String,
}

#[async_trait]
impl Launcher for Cluster {
    fn life(&self, name: &str) -> Option<Life> {
        let pid = self.watch(name).ok()?.borrow().pid();
        Some(match pid {
            Some(_) if self.is_frozen(name) => Life::Frozen,
            Some(pid) => Life::Running(pid),
            None if self.has_moved_away(name) => return None,
            None => Life::Dead,
        })
    }

    async fn signal(&self, name: &str, signal: Signal) -> anyhow::Result<()> {
        match signal {
            Signal::Kill => self.kill(name).await,
            Signal::Freeze => self.pause(name).await,
            Signal::Resume => self.resume(name).await,
            Signal::Restart => self.restart(name).await,
        }?;
        Ok(())
    }

    fn faults(&self) -> Faults {
        Cluster::faults(self)
    }

    async fn impair(&self, change: &(dyn for<'a> Fn(&'a mut Faults) + Sync)) {
        Cluster::impair(self, change).await;
    }

    async fn wipe(&self, name: &str) -> anyhow::Result<()> {
        // The button asks to delete the data that the node has now. What was set aside earlier may be a last copy.
        let earlier = replaced_directories(&self.config().data, name).await?;
        self.replace_node(name, REJOIN_TIMEOUT).await?;
        for path in replaced_directories(&self.config().data, name).await?.difference(&earlier) {
            tokio::fs::remove_dir_all(path).await.context("can't delete the old data")?;
        }
        Ok(())
    }

    async fn corrupt(&self, name: &str) -> anyhow::Result<()> {
        // Two concurrent faults could each count the other's node towards a quorum.
        let _change_guard = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeInFlight)?;
        let (process, path) = (self.named(name)?, self.config().data_of(name).join("identity"));
        ensure!(process.spec.role.is_group(), "{name} stores no data");
        let checked = self.check_quorum_without(name, process.spec.role).await;
        checked
            .ok()
            .with_context(|| format!("{name} could not repair itself: its group has no quorum without it"))?;
        let _start_guard = self.inner.setting_aside.lock().await;
        process.end(Duration::ZERO).await?;
        // Every start verifies this file. The bit is clear in its leading `#`, and a second call must not clear it again.
        let mut bytes = tokio::fs::read(&path).await.context("can't read its identity file")?;
        *bytes.first_mut().context("its identity file is empty")? |= 0b100;
        tokio::fs::write(&path, bytes).await.context("can't write its identity file")
    }

    async fn audit(&self) -> anyhow::Result<Finding> {
        let mut command = Command::new(&self.inner.program);
        command.arg0(AUDIT_PROGRAM).args(["audit", "--json", "--timeout", "10s", "--config"]);
        command.arg(self.config().data.join("cluster.toml")).env(LIFELINE_VARIABLE, "1");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("can't start the audit")?;
        // Waiting would close it. Unlike a kill, its closing lets the audit delete its temporary files.
        let _lifeline = child.stdin.take();
        let output = child.wait_with_output().await.context("can't read the audit's report")?;
        // A mismatch and a failure have the same exit code, so only the report tells them apart.
        let Ok(Audit { balanced, purchases, units_sold, mismatches }) =
            serde_json::from_slice(&output.stdout)
        else {
            let errors = String::from_utf8_lossy(&output.stderr);
            let why = errors.lines().find_map(|line| line.strip_prefix("error: "));
            bail!("{}", why.with_context(|| format!("the audit failed ({})", output.status))?);
        };
        let (headline, detail) = match mismatches.first() {
            None => ("The books balance", format!("{purchases} purchases, {units_sold} units sold")),
            Some(Mismatch { kind, detail }) => {
                ("The books do not balance", format!("mismatch 1 of {}: {kind}: {detail}", mismatches.len()))
            }
        };
        Ok(Finding { passed: balanced, headline: headline.into(), detail })
    }
}

async fn replaced_directories(data: &Path, name: &str) -> std::io::Result<BTreeSet<PathBuf>> {
    let (prefix, mut found) = (format!("{name}.replaced-"), BTreeSet::new());
    let mut entries = tokio::fs::read_dir(data).await?;
    while let Some(entry) = entries.next_entry().await? {
        found.extend(entry.file_name().to_string_lossy().starts_with(&prefix).then(|| entry.path()));
    }
    Ok(found)
}
