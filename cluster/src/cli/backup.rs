//! `backup`: writes a consistent cut of a running cluster to a file.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_admin::{INTERRUPTED, listen, out};
use clap::Args;
use indicatif::ProgressBar;
use parking_lot::Mutex;

use crate::cli::source::SourceArgs;

/// Without a terminal, progress is a line for each section and one at this interval.
const LOG_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub struct BackupArgs {
    /// The backup file to create. It must not exist.
    file: PathBuf,
    #[command(flatten)]
    source: SourceArgs,
}

pub async fn backup(args: BackupArgs) -> anyhow::Result<ExitCode> {
    let (shutdown, cluster, started) = (listen()?, args.source.cluster_file().await?, Instant::now());
    out::note("taking a consistent snapshot");
    let (spinner, logged) = (ProgressBar::new_spinner(), Mutex::new(None));
    let progress = |section, bytes| {
        let message = format!("copying the {section}: {} so far", out::bytes(bytes));
        let step = (section, started.elapsed().as_secs() / LOG_EVERY.as_secs());
        if spinner.is_hidden() && logged.lock().replace(step) != Some(step) {
            out::note(&message);
        }
        spinner.set_message(message);
        spinner.tick();
    };
    let backup = agora_backup::backup(&cluster, &args.file, args.source.timeout, &progress);
    let outcome = shutdown.stop.run_until_cancelled(backup).await;
    spinner.finish_and_clear();
    let Some(bytes) = outcome.transpose()? else {
        out::note("interrupted; no backup was written");
        return Ok(ExitCode::from(INTERRUPTED));
    };
    let seconds = started.elapsed().as_secs_f64();
    out::line(&format!("Backed up to {}: {} in {seconds:.1} s.", args.file.display(), out::bytes(bytes)));
    Ok(ExitCode::SUCCESS)
}
