//! `backup`: writes a consistent cut of a running cluster to a file, a directory or standard output.

use std::fs::File;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_admin::{INTERRUPTED, listen, out};
use agora_backup::{backup as backup_to_file, backup_to_stream, rotate};
use agora_db_client::record_backup;
use agora_runtime::{ClusterConfig, Role};
use anyhow::ensure;
use clap::Args;
use indicatif::ProgressBar;
use parking_lot::Mutex;

use crate::cli::target::{SourceArgs, connect};

/// Without a terminal, progress is a line for each section and one at this interval.
const LOG_EVERY: Duration = Duration::from_secs(2);
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct BackupArgs {
    /// The backup file to create. It must not exist. `-` is standard output. With --keep, a directory.
    file: PathBuf,
    /// Write FILE/agora-TIME.bak, and keep the newest N of that pattern. On a full volume, older ones go sooner, but
    /// never the last intact one. Without a terminal, success is silent.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    #[command(flatten)]
    source: SourceArgs,
}

pub async fn backup(args: BackupArgs) -> anyhow::Result<ExitCode> {
    let stream = (args.file.as_os_str() == "-").then(standard_output).transpose()?;
    ensure!(stream.is_none() || args.keep.is_none(), "--keep needs a directory, not standard output");
    // A scheduler mails or logs whatever a job prints.
    let is_silent = args.keep.is_some() && !std::io::stdout().is_terminal();
    let note = |text: &str| {
        if !is_silent {
            out::note(text);
        }
    };
    let (shutdown, cluster, started) = (listen()?, args.source.cluster_file().await?, Instant::now());
    note("taking a consistent snapshot");
    let (spinner, logged) = (ProgressBar::new_spinner(), Mutex::new(None));
    let progress = |section, bytes| {
        let message = format!("copying the {section}: {} so far", out::bytes(bytes));
        let step = (section, started.elapsed().as_secs() / LOG_EVERY.as_secs());
        if spinner.is_hidden() && logged.lock().replace(step) != Some(step) {
            note(&message);
        }
        spinner.set_message(message);
        spinner.tick();
    };
    let write = async |path: &Path| match &stream {
        Some(stream) => backup_to_stream(&cluster, stream, args.source.timeout, &progress).await,
        None => backup_to_file(&cluster, path, args.source.timeout, &progress).await,
    };
    let backup = async {
        match args.keep {
            Some(keep) => rotate(&args.file, keep.into(), write).await,
            None => Ok((args.file.clone(), write(&args.file).await?)),
        }
    };
    let outcome = shutdown.stop.run_until_cancelled(backup).await;
    spinner.finish_and_clear();
    let Some((path, bytes)) = outcome.transpose()? else {
        out::note(if stream.is_some() {
            "interrupted; the output is incomplete"
        } else {
            "interrupted; no backup was written"
        });
        return Ok(ExitCode::from(INTERRUPTED));
    };
    let summary = format!("{} in {:.1} s.", out::bytes(bytes), started.elapsed().as_secs_f64());
    match stream {
        Some(_) => out::note(&format!("Backed up to standard output: {summary}")),
        None if is_silent => {}
        None => out::line(&format!("Backed up to {}: {summary}", path.display())),
    }
    let unrecorded = record(&cluster).await.err();
    out::warning(
        unrecorded.map(|why| format!("the backup is complete, but its metric was not updated: {why:#}")),
    );
    Ok(ExitCode::SUCCESS)
}

async fn record(cluster: &ClusterConfig) -> anyhow::Result<()> {
    record_backup(&connect(cluster, Role::Customer)?, Instant::now() + RECORD_TIMEOUT).await??;
    Ok(())
}

/// As a file, since `Stdout` is line-buffered and has no fsync.
fn standard_output() -> anyhow::Result<File> {
    ensure!(
        !std::io::stdout().is_terminal(),
        "standard output is a terminal: redirect it, or give a file name"
    );
    Ok(out::private()?)
}
