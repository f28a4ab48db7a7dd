//! Serves the console: for a launcher, or with `console` as a read-only view of a cluster that runs elsewhere.

use std::net::{Ipv4Addr, TcpListener};
use std::process::ExitCode;
use std::sync::Arc;

use agora_admin::{Prober, listen, out};
use agora_console::{Console, Mode, Probing};
use agora_launcher::Cluster;
use anyhow::Context;
use clap::Args;

use crate::cli::status::Source;
use crate::cli::target::DataArgs;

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
    let file = Source::of(&cluster)?.config()?;
    let (prober, file) = (Prober::for_cluster(&file)?, Arc::new(file));
    let probing = Probing { prober, config: Box::new(move || Arc::clone(&file)) };
    let console = serve(probing, port, Mode::ReadOnly).await?;
    out::line(&format!("Read-only console: {}\nCtrl-C stops it.", console.url()));
    shutdown.stop.cancelled().await;
    Ok(ExitCode::SUCCESS)
}

/// Serves the console of a cluster that this program launched.
pub async fn serve_console(cluster: Cluster, port: Option<u16>, mode: Mode) -> anyhow::Result<Console> {
    let prober = Prober::for_cluster(&cluster.config())?;
    serve(Probing { prober, config: Box::new(move || cluster.config()) }, port, mode).await
}

async fn serve(probing: Probing, port: Option<u16>, mode: Mode) -> anyhow::Result<Console> {
    let port = port.unwrap_or(0);
    Console::start(port, Arc::new(probing), mode).await.with_context(|| cannot_listen(port))
}

/// Detects a taken port before the cluster is started.
pub fn check_port(port: Option<u16>) -> anyhow::Result<()> {
    let Some(port) = port else { return Ok(()) };
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(drop).with_context(|| cannot_listen(port))
}

fn cannot_listen(port: u16) -> String {
    format!("the console can't listen on 127.0.0.1:{port}")
}
