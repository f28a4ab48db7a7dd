//! Which cluster a command addresses: by its data directory or by its file.

use std::path::PathBuf;

use agora_admin::{Checksums, Members};
use agora_launcher::fetch_status;
use agora_process::ClusterFile;
use anyhow::Context;
use clap::Args;

pub(super) const DEFAULT_DATA: &str = "data";

#[derive(Debug, Args)]
pub(super) struct DataArgs {
    /// The data directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA)]
    pub data: PathBuf,
    /// The cluster file. With it, status, health and membership changes need no launcher.
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    pub config: Option<PathBuf>,
}

impl DataArgs {
    pub fn directory(&self) -> anyhow::Result<PathBuf> {
        let file = self.config.as_deref().map(ClusterFile::read).transpose()?;
        Ok(file.map_or_else(|| self.data.clone(), |file| file.data))
    }

    /// The cluster of `--config`, unless a launcher runs it.
    pub async fn without_launcher(&self) -> anyhow::Result<Option<Members<'_>>> {
        let Some(config) = &self.config else { return Ok(None) };
        match launcher_of(&ClusterFile::read(config)?).await {
            Some(_) => Ok(None),
            None => Members::open(config).map(Some),
        }
    }

    /// The data directory of the launcher to talk to.
    pub async fn launcher(&self) -> anyhow::Result<PathBuf> {
        let Some(config) = &self.config else { return Ok(self.data.clone()) };
        let missing =
            || format!("no launcher runs {} here: use --data, or your orchestrator", config.display());
        launcher_of(&ClusterFile::read(config)?).await.with_context(missing)
    }
}

/// A remote cluster's file may name the data directory of an unrelated local one.
async fn launcher_of(file: &ClusterFile) -> Option<PathBuf> {
    let status = fetch_status(&file.data, Checksums::Skip).await.ok()?;
    let is_same =
        status.processes.iter().any(|process| file.host_ports().any(|(.., at)| at == process.host_port()));
    is_same.then(|| file.data.clone())
}
