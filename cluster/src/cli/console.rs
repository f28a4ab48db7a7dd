//! `console`: a read-only view of a cluster that runs elsewhere.

use std::process::ExitCode;
use std::sync::Arc;

use agora_admin::{listen, out};
use agora_console::Mode;
use agora_process::ClusterFile;
use clap::Args;

use crate::cli::target::DataArgs;
use crate::console::Source;

#[derive(Debug, Args)]
pub struct ConsoleArgs {
    /// Listen on this port of 127.0.0.1 [default: a free one]
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    cluster: DataArgs,
}

pub async fn console(ConsoleArgs { port, cluster }: ConsoleArgs) -> anyhow::Result<ExitCode> {
    let shutdown = listen()?;
    let file = ClusterFile::read(&cluster.config.unwrap_or_else(|| cluster.data.join("cluster.toml")))?;
    let console = Source::File(Arc::new(file)).serve(port.unwrap_or(0), Mode::ReadOnly).await?;
    out::line(&format!("Read-only console: {}\nCtrl-C stops it.", console.url()));
    shutdown.stop.cancelled().await;
    Ok(ExitCode::SUCCESS)
}
