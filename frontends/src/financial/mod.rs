//! The financial service: it approves payments, and voids them, over SOAP 1.1.
//!
//! It stands for a bank, outside of the marketplace: it knows transactions and cards, and neither buyers nor carts.

mod clerk;
mod decision;
pub(crate) mod ledger;
mod operations;
mod service;
mod snapshots;
pub(crate) mod soap;
mod wsdl;
pub(crate) mod xml;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use agora_net::{Acceptor, Address};
use agora_process::{ClusterFile, Role, Server, connections_possible, run_program, shutdown_signal};
use anyhow::Context;
use clap::Parser;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

pub use decision::Decisions;
pub(crate) use operations::last_four;

use clerk::Clerk;

use crate::server::connections::{Connections, Patience};

/// Connections at a time; more wait until one is closed.
const CONNECTIONS: usize = 1024;
const PATIENCE: Patience = Patience { idle: Duration::from_secs(120), request: Duration::from_secs(30) };
/// How long requests under way may take when the service stops.
const STOP_TIME_MAX: Duration = Duration::from_secs(5);

/// The financial service of an Agora cluster: authorizes and voids payments over SOAP 1.1.
///
/// The description for SOAP clients is at /?wsdl, the books (counts and sums, as JSON) at /ledger, and /healthz says
/// whether it works. What was decided on a transaction id is kept in its data directory: the same id gets the same answer,
/// also after a restart.
#[derive(Debug, Parser)]
#[command(name = "financial-service", version)]
struct Arguments {
    /// The name of this process in the cluster file
    #[arg(long, default_value = "financial")]
    name: String,
    /// The cluster file
    #[arg(long)]
    config: PathBuf,
    /// The share of payments to approve, 0 to 1 [default: as the cluster file says]
    #[arg(long, value_parser = approval_rate)]
    approval_rate: Option<f64>,
    /// What decisions are drawn from, with the transaction id [default: as the cluster file says]
    #[arg(long)]
    seed: Option<u64>,
}

fn approval_rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "not a number".to_owned())?;
    if (0.0..=1.0).contains(&rate) { Ok(rate) } else { Err("must be 0 to 1".into()) }
}

/// Runs the financial service until it is told to stop. The first argument is the name of the program.
pub fn financial_main(args: Vec<OsString>) -> ExitCode {
    run_program(args, run)
}

fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let file = ClusterFile::read(&arguments.config)?;
    let (_, address) = file.find(Role::Financial, &arguments.name)?;
    let decisions = Decisions {
        approval_rate: arguments.approval_rate.unwrap_or(file.financial.approval_rate),
        seed: arguments.seed.unwrap_or(file.financial.seed),
    };
    let runtime = agora_process::runtime().context("can't start a runtime")?;
    runtime.block_on(async {
        let stop = shutdown_signal().context("can't listen for signals")?;
        let bound = stop.run_until_cancelled(Server::bind(&file, Role::Financial, &arguments.name)).await;
        let Some(server) = bound.transpose()? else { return Ok(()) };
        let (address, approval_rate) = (Address(address), decisions.approval_rate);
        tracing::info!(name = arguments.name, %address, approval_rate, "financial service");
        serve_on(server, file.data_of(&arguments.name), decisions, stop).await
    })
}

/// Serves on a listener, with a ledger in this directory, until told to stop; then finishes what is under way.
///
/// # Errors
/// The ledger can't be opened, or can't be written any more.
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
    let (clerk, thread) = tokio::task::spawn_blocking(move || Clerk::start(&data, decisions)).await??;
    let connections = Connections::new(server.listener, connections_possible(CONNECTIONS), PATIENCE)
        .secured(server.acceptor);
    if let Some(listener) = server.metrics {
        tokio::spawn(agora_telemetry::serve(listener, service::probes().with_state(clerk.clone())));
    }
    let patience = async {
        stop.cancelled().await;
        tokio::time::sleep(STOP_TIME_MAX).await;
    };
    tokio::select! {
        () = connections.serve(service::router(clerk.clone()), &stop) => {}
        () = patience => tracing::warn!("requests took too long to finish: stopping without them"),
        // It takes a new start, by a supervisor or by hand; by then the disk may have room.
        () = clerk.ended() => {}
    }
    clerk.stop().await;
    let ended = tokio::task::spawn_blocking(move || thread.join()).await?;
    ended.map_err(|_| anyhow::anyhow!("the ledger's thread panicked"))??;
    Ok(())
}
