//! The console's buttons: faults, wipes and audits.

use std::time::Duration;

use agora_backup::{Audit, Books};
use agora_console::{Finding, Launcher, Life, Signal};
use anyhow::Context;
use async_trait::async_trait;

use crate::cluster::Cluster;

const REJOIN_TIMEOUT: Duration = Duration::from_secs(120);
const AUDIT_TIMEOUT: Duration = Duration::from_secs(10);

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

    async fn wipe(&self, name: &str) -> anyhow::Result<()> {
        self.replace_node(name, REJOIN_TIMEOUT).await?;
        // Also deletes the leftovers of wipes that timed out.
        let (data, prefix) = (self.file().data.clone(), format!("{name}.replaced-"));
        let mut entries = tokio::fs::read_dir(data).await?;
        while let Some(entry) = entries.next_entry().await? {
            if entry.file_name().to_string_lossy().starts_with(&prefix) {
                tokio::fs::remove_dir_all(entry.path()).await.context("can't delete the old data")?;
            }
        }
        Ok(())
    }

    async fn audit(&self) -> anyhow::Result<Finding> {
        let (file, runtime) = (self.file(), tokio::runtime::Handle::current());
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
