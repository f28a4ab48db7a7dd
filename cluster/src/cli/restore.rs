//! `restore`: creates a data directory from a backup.

use std::path::PathBuf;
use std::process::ExitCode;

use agora_admin::addresses::is_local;
use agora_admin::{INTERRUPTED, listen, out};
use agora_backup::Archive;
use agora_process::ClusterFile;
use clap::Args;

use crate::cli::progress;
use crate::cli::recover::quoted;

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup file. It is only read.
    file: PathBuf,
    /// The data directory to create. If it exists, it must be empty.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// A cluster file with other addresses or group sizes [default: the one in the backup]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub async fn restore(args: RestoreArgs) -> anyhow::Result<ExitCode> {
    let path = args.file.clone();
    let opened = tokio::task::spawn_blocking(move || Archive::open(&path));
    let mut archive = progress::show(|| "verifying the backup".into(), opened).await??;
    let mut target = match &args.config {
        Some(path) => ClusterFile::read(path)?,
        None => archive.config()?,
    };
    target.data = args.data;
    let shutdown = listen()?;
    let loaded = progress::of_archive("restoring", &archive);
    let message = || format!("{}, {}", loaded(), progress::written(&target.data));
    let restored = progress::show(message, agora_backup::restore(archive, &target, &shutdown.stop)).await;
    if restored.is_err() && shutdown.stop.is_cancelled() {
        out::note("interrupted; nothing was restored");
        return Ok(ExitCode::from(INTERRUPTED));
    }
    restored?;
    out::line(&format!(
        "Restored {}. Start it with `agora up --data {}`.",
        args.file.display(),
        quoted(&target.data)
    ));
    for (_, name, address) in target.host_ports() {
        if !is_local(&address) && target.data_of(name).exists() {
            out::line(&format!(
                "  First copy {} to the data directory on {}.",
                quoted(&target.data_of(name)),
                address.host()
            ));
        }
    }
    Ok(ExitCode::SUCCESS)
}
