//! `restore`: creates a data directory from a backup, or only checks the backup.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use agora_admin::addresses::is_local;
use agora_admin::{INTERRUPTED, listen, out};
use agora_backup::Books;
use agora_runtime::ClusterConfig;
use anyhow::Context;
use clap::Args;

use crate::cli::recover::quoted;
use crate::cli::target::{is_standard_input, open_backup, with_archive};
use crate::cli::{books, progress};

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup file. It is only read. `-` is standard input.
    file: PathBuf,
    /// The data directory to create. If it exists, it must be empty.
    #[arg(long, value_name = "DIR", required_unless_present = "check")]
    data: Option<PathBuf>,
    /// A cluster file with other addresses or group sizes [default: the one in the backup]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Restore nothing: verify the checksum, load every store and audit them. Exit 1 if any of that fails.
    #[arg(long)]
    check: bool,
}

pub async fn restore(args: RestoreArgs) -> anyhow::Result<ExitCode> {
    let config = args.config.as_deref().map(ClusterConfig::read).transpose()?;
    let Some(data) = args.data.filter(|_| !args.check) else { return check(&args.file).await };
    agora_backup::check_target(&data).with_context(|| format!("can't restore into {}", data.display()))?;
    // The system's temporary directory may be in RAM.
    let spool = data.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("."));
    let mut archive = open_backup(&args.file, spool).await?;
    let target = ClusterConfig { data, ..config.map_or_else(|| archive.config(), Ok)? };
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
        if is_standard_input(&args.file) { "the backup".into() } else { args.file.to_string_lossy() },
        quoted(&target.data)
    ));
    for (_, name, address) in target.processes() {
        if !is_local(address) && target.data_of(name).exists() {
            out::line(&format!(
                "  First copy {} to the data directory on {}.",
                quoted(&target.data_of(name)),
                address.host()
            ));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn check(file: &Path) -> anyhow::Result<ExitCode> {
    let mut archive = open_backup(file, &std::env::temp_dir()).await?;
    let (cluster, taken) = (archive.config()?.cluster, archive.taken());
    let audit = with_archive(archive, Some("checking"), |archive| Ok(Books::read(archive)?.audit())).await?;
    out::line(&format!("The backup of cluster {cluster:?} is intact."));
    out::line(&match taken.map(humantime::format_rfc3339_seconds) {
        Some(at) => format!("It was taken at {at}."),
        None => "An earlier release took it, and recorded no time.".into(),
    });
    books::print(&audit);
    Ok(if audit.balanced { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
