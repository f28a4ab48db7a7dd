//! Which cluster a command addresses: by its data directory, by its file, or as a backup.
//!
//! [`DataArgs`] is for commands on its processes, and [`SourceArgs`] for those that read or change its data.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agora_admin::{Access, Checksums, INTERRUPTED, Members, Prober, listen, out, with_recorded_changes};
use agora_backup::Archive;
use agora_db_client::{Database, Schema};
use agora_launcher::fetch_status;
use agora_proto::parse_time;
use agora_runtime::{ClusterConfig, Role};
use anyhow::{Context, ensure};
use clap::Args;
use indicatif::ProgressBar;

use crate::cli::progress;

pub(super) const DEFAULT_DATA: &str = "data";

#[derive(Debug, Args)]
pub(super) struct DataArgs {
    /// The cluster's data directory [default: data, or the one in the cluster file]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// The cluster file. With it, status, health and membership changes need no launcher.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

impl DataArgs {
    /// The file of `--config`, with the directory of `--data`.
    pub fn file(&self) -> anyhow::Result<Option<ClusterConfig>> {
        let file = self.config.as_deref().map(ClusterConfig::read).transpose()?;
        Ok(file.map(|file| ClusterConfig { data: self.data.clone().unwrap_or(file.data), ..file }))
    }

    pub fn directory(&self) -> anyhow::Result<PathBuf> {
        Ok(self.file()?.map(|file| file.data).or(self.data.clone()).unwrap_or(DEFAULT_DATA.into()))
    }

    /// The cluster of `--config`, unless a launcher runs it.
    pub(crate) async fn without_launcher(&self) -> anyhow::Result<Option<Members<'_>>> {
        let Some((path, file)) = self.config.as_ref().zip(self.file()?) else { return Ok(None) };
        match launcher_of(&file).await {
            Some(_) => Ok(None),
            None => Members::open(path, file).map(Some),
        }
    }

    /// The data directory of the launcher to talk to.
    pub async fn launcher(&self) -> anyhow::Result<PathBuf> {
        let Some((path, file)) = self.config.as_ref().zip(self.file()?) else { return self.directory() };
        let missing =
            || format!("no launcher runs {} here: use --data, or your orchestrator", path.display());
        launcher_of(&file).await.with_context(missing)
    }
}

/// A remote cluster's file may name the data directory of an unrelated local one.
async fn launcher_of(file: &ClusterConfig) -> Option<PathBuf> {
    let status = fetch_status(&file.data, Checksums::Skip).await.ok()?;
    let is_same =
        status.processes.iter().any(|process| file.processes().any(|(.., at)| *at == process.address));
    is_same.then(|| file.data.clone())
}

#[derive(Debug, Args)]
pub struct SourceArgs {
    /// The cluster's data directory [default: data, or the one in the cluster file]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The cluster file; works from any machine that can reach the cluster [default: the one in the data directory]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// How long to keep retrying while a store is unavailable. It does not limit a transfer.
    #[arg(long, value_name = "TIME", value_parser = parse_time, default_value = "20s")]
    pub timeout: Duration,
}

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(20);

impl SourceArgs {
    pub fn new(data: Option<PathBuf>, config: Option<PathBuf>) -> Self {
        SourceArgs { data, config, timeout: DEFAULT_TIMEOUT }
    }

    pub async fn cluster_file(&self) -> anyhow::Result<ClusterConfig> {
        let Some(config) = &self.config else {
            let data = self.data.clone().unwrap_or_else(|| DEFAULT_DATA.into());
            // Another cluster may be running at the addresses of a stopped one, as after a restore.
            fetch_status(&data, Checksums::Skip).await?;
            return Ok(ClusterConfig::read(&data.join("cluster.toml"))?);
        };
        let mut file = ClusterConfig::read(config)?;
        file.data = self.data.clone().unwrap_or(file.data);
        // The data directory may be on another machine, or belong to another user.
        let file = if file.data.join("cluster.toml").exists() { with_recorded_changes(file)? } else { file };
        Prober::for_cluster(&file)?.check_secret(&file).await?;
        Ok(file)
    }

    /// Takes a snapshot and runs `work` on it.
    pub(crate) async fn with_snapshot<T: Send + 'static>(
        &self,
        only: Option<agora_backup::Table>,
        doing: Option<&'static str>,
        work: impl FnOnce(&mut Archive) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let cluster = self.cluster_file().await?;
        let snapshot = agora_backup::snapshot(&cluster, only, self.timeout);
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

/// A client of one database, for the operator.
pub fn connect<S: Schema>(file: &ClusterConfig, role: Role) -> anyhow::Result<Database<S>> {
    Ok(Access::for_cluster(file)?.database(file, role).patient())
}

pub fn is_standard_input(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// Verifies a backup. One on standard input is copied to `spool`.
pub async fn open_backup(file: &Path, spool: &Path) -> anyhow::Result<Archive> {
    let (file, spool) = (file.to_owned(), spool.to_owned());
    if !is_standard_input(&file) {
        let opened = tokio::task::spawn_blocking(move || Archive::open(&file));
        return progress::show(|| "verifying the backup".into(), opened).await?;
    }
    ensure!(
        !std::io::stdin().is_terminal(),
        "standard input is a terminal: redirect it, or give a file name"
    );
    let counter = ProgressBar::hidden();
    let input = counter.wrap_read(std::io::stdin());
    let read = tokio::task::spawn_blocking(move || Archive::from_stream(input, &spool));
    let message = || format!("reading the backup: {} so far", out::bytes(counter.position()));
    progress::show(message, read).await?.context("can't use standard input")
}
