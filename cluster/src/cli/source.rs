//! The running cluster whose data a command reads or changes.

use std::path::PathBuf;
use std::time::Duration;

use agora_admin::{Access, Checksums, INTERRUPTED, listen, time, with_recorded_changes};
use agora_backup::Archive;
use agora_db_client::{Database, Options, Schema};
use agora_launcher::fetch_status;
use agora_process::{ClusterFile, Role};
use anyhow::Context;
use clap::Args;

use crate::cli::progress;
use crate::cli::target::DEFAULT_DATA;

#[derive(Debug, Args)]
pub struct SourceArgs {
    /// The cluster's data directory [default: data, or the one in the cluster file]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The cluster file; works from any machine that can reach the cluster [default: the one in the data directory]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// How long to keep retrying while a store is unavailable. It does not limit a transfer.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "20s")]
    pub timeout: Duration,
}

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(20);

impl SourceArgs {
    pub fn new(data: Option<PathBuf>, config: Option<PathBuf>) -> Self {
        SourceArgs { data, config, timeout: DEFAULT_TIMEOUT }
    }

    pub async fn cluster_file(&self) -> anyhow::Result<ClusterFile> {
        let Some(config) = &self.config else {
            let data = self.data.clone().unwrap_or_else(|| DEFAULT_DATA.into());
            // Another cluster may be running at the addresses of a stopped one, as after a restore.
            fetch_status(&data, Checksums::Skip).await?;
            return Ok(ClusterFile::read(&data.join("cluster.toml"))?);
        };
        let mut file = ClusterFile::read(config)?;
        file.data = self.data.clone().unwrap_or(file.data);
        // The data directory may be on another machine, or belong to another user.
        Ok(if file.data.join("cluster.toml").exists() { with_recorded_changes(file)? } else { file })
    }

    /// Takes a snapshot and runs `work` on it.
    pub async fn with_snapshot<T: Send + 'static>(
        &self,
        doing: Option<&'static str>,
        work: impl FnOnce(&mut Archive) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let cluster = self.cluster_file().await?;
        let snapshot = agora_backup::snapshot(&cluster, self.timeout);
        let archive = progress::show(|| "copying a consistent snapshot".into(), snapshot).await?;
        with_archive(archive, doing, work).await
    }
}

/// Runs `work` on a blocking thread. A signal deletes the temporary files and exits.
pub async fn with_archive<T: Send + 'static>(
    mut archive: Archive,
    doing: Option<&'static str>,
    work: impl FnOnce(&mut Archive) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let (shutdown, scratch) = (listen()?, tempfile::Builder::new().prefix("agora-books-").tempdir());
    let scratch = scratch.context("can't create a temporary directory")?;
    archive.set_scratch(scratch.path());
    let message = doing.map(|doing| progress::of_archive(doing, &archive));
    let work = shutdown.stop.run_until_cancelled(tokio::task::spawn_blocking(move || work(&mut archive)));
    let done = match message {
        Some(message) => progress::show(message, work).await,
        None => work.await,
    };
    drop(scratch);
    // The blocking task can't be cancelled.
    done.unwrap_or_else(|| std::process::exit(INTERRUPTED.into()))?
}

/// A client of one database, with the admin certificate.
pub fn connect<S: Schema>(file: &ClusterFile, role: Role) -> anyhow::Result<Database<S>> {
    let nodes = file.host_ports().filter(|(its, ..)| *its == role).map(|(_, name, at)| (name.to_owned(), at));
    let options = Options { moves: file.move_counts(), ..Options::default() };
    Ok(Database::new(nodes.collect(), options, Access::of(file)?.dialer(role)).patient())
}
