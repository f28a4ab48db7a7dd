//! The financial service, which authorizes and voids payments over SOAP 1.1.
//!
//! It simulates an external bank: it knows transactions and cards, but not buyers or carts.

mod decision;
pub(crate) mod ledger;
mod operations;
mod service;
mod snapshots;
pub(crate) mod soap;
mod writer;
mod wsdl;
pub(crate) mod xml;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use agora_net::Acceptor;
use agora_process::{ClusterFile, Role, Server, connections_possible, run_program, shutdown_signal};
use anyhow::Context;
use clap::Parser;
use futures::FutureExt;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

pub use decision::Decisions;
pub(crate) use operations::last_four;

use writer::Writer;

use crate::connections::{Connections, HttpService, Timeouts};

/// Further connections wait in the listen backlog.
const CONNECTIONS_MAX: usize = 1024;
const TIMEOUTS: Timeouts = Timeouts { idle: Duration::from_secs(120), request: Duration::from_secs(30) };
/// How long graceful shutdown waits for requests in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The financial service of an Agora cluster: authorizes and voids payments over SOAP 1.1.
///
/// It serves its WSDL at /?wsdl, the ledger's totals at /ledger, and its health at /healthz. Decisions are
/// stored in the data directory, so a transaction id gets the same answer after a restart.
#[derive(Debug, Parser)]
#[command(name = "financial-service", version)]
struct Arguments {
    /// The name of this process in the cluster file
    #[arg(long, default_value = "financial")]
    name: String,
    /// The cluster file
    #[arg(long)]
    config: PathBuf,
    /// The share of payments to approve, 0 to 1 [default: from the cluster file]
    #[arg(long, value_parser = approval_rate)]
    approval_rate: Option<f64>,
    /// The seed that decides which transactions are approved [default: from the cluster file]
    #[arg(long)]
    seed: Option<u64>,
}

fn approval_rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "not a number".to_owned())?;
    if (0.0..=1.0).contains(&rate) { Ok(rate) } else { Err("must be 0 to 1".into()) }
}

/// Runs the financial service until a shutdown signal. `args` starts with the program name.
pub fn financial_main(args: Vec<OsString>) -> ExitCode {
    run_program(args, run)
}

fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let file = ClusterFile::read(&arguments.config)?;
    file.find(Role::Financial, &arguments.name)?;
    let decisions = Decisions {
        approval_rate: arguments.approval_rate.unwrap_or(file.financial.approval_rate),
        seed: arguments.seed.unwrap_or(file.financial.seed),
    };
    let runtime = agora_process::runtime().context("can't start a runtime")?;
    runtime.block_on(async {
        let stop = shutdown_signal().context("can't listen for signals")?;
        let bound = stop.run_until_cancelled(Server::bind(&file, Role::Financial, &arguments.name)).await;
        let Some(server) = bound.transpose()? else { return Ok(()) };
        let (address, approval_rate) = (file.financial.host_port(), decisions.approval_rate);
        tracing::info!(name = arguments.name, %address, approval_rate, "financial service");
        serve_on(server, file.data_of(&arguments.name), decisions, stop).await
    })
}

/// Serves the ledger in `data` until `stop` is cancelled, then shuts down gracefully.
///
/// # Errors
/// The ledger can't be opened or written.
pub async fn serve(
    listener: TcpListener,
    data: PathBuf,
    decisions: Decisions,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let server =
        Server { listener, acceptor: Acceptor::Plain, credentials: None, metrics: None, exporter: None };
    serve_on(server, data, decisions, stop).await
}

async fn serve_on(
    server: Server,
    data: PathBuf,
    decisions: Decisions,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let (writer, thread) = tokio::task::spawn_blocking(move || Writer::start(&data, decisions)).await??;
    let connections = Connections::new(server.listener, connections_possible(CONNECTIONS_MAX), TIMEOUTS)
        .secured(server.acceptor);
    if let Some(listener) = server.metrics {
        tokio::spawn(agora_telemetry::serve(listener, service::probes().with_state(writer.clone())).boxed());
    }
    let drain_timeout = async {
        stop.cancelled().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        () = connections.serve(HttpService::new(service::router(writer.clone())), &stop) => {}
        () = drain_timeout => tracing::warn!("requests took too long to finish: stopping without them"),
        // The disk failed. Exit, so that a supervisor or an operator restarts the service.
        () = writer.ended() => {}
    }
    writer.stop().await;
    let ended = tokio::task::spawn_blocking(move || thread.join()).await?;
    ended.map_err(|_| anyhow::anyhow!("the ledger's thread panicked"))??;
    Ok(())
}
