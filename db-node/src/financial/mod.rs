//! The financial service, which authorizes, voids and refunds payments over SOAP 1.1.
//!
//! It simulates an external bank: it knows transactions and cards, but not buyers or carts. Each member decides on the
//! payments that reach it, and records the decision in the replicated ledger.

mod decision;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod operations;
mod probes;
mod service;
mod wsdl;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use agora_net::{Acceptor, Proof};
use agora_runtime::{ClusterConfig, Role, Server, bind_server, connections_possible, run_program};
use clap::Parser;
use futures::FutureExt;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::ledger::node::start_ledger;
use crate::repair::{Run, supervise};

pub use decision::Decisions;
use probes::Probes;
pub use service::paths;

use agora_runtime::http::{Connections, GrpcCallers, HttpService, Timeouts};

/// Further connections wait in the listen backlog.
const CONNECTIONS_MAX: usize = 1024;
const TIMEOUTS: Timeouts = Timeouts { idle: Duration::from_secs(120), request: Duration::from_secs(30) };

/// The financial service of an Agora cluster: authorizes, voids and refunds payments over SOAP 1.1.
///
/// It serves its WSDL at /?wsdl, the ledger's totals at /ledger, and its health at /healthz. Decisions are
/// replicated among its members, so a transaction id gets the same answer from each, also after a restart.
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
pub fn main(args: Vec<OsString>) -> ExitCode {
    run_program(args, run)
}

fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let Arguments { name, config: file, approval_rate, seed } = arguments;
    supervise(file, name, &|run| {
        let (name, config) = (name.clone(), Arc::clone(&run.config));
        let decisions = Decisions {
            approval_rate: approval_rate.unwrap_or(config.financial.approval_rate),
            seed: seed.unwrap_or(config.financial.seed),
        };
        Box::pin(async move {
            let bound = run.stop.run_until_cancelled(bind_server(&config, Role::Financial, &name)).await;
            let Some(server) = bound.transpose()? else { return Ok(()) };
            tracing::info!(name, approval_rate = decisions.approval_rate, "financial service");
            serve_on(server, run, &name, config.data_of(&name), decisions).await
        })
    })
}

/// Serves the ledger in `data` to anybody, as a group of one, until `stop` is cancelled, then shuts down gracefully.
///
/// # Errors
/// The ledger can't be opened or written.
pub async fn serve(
    listener: TcpListener,
    data: PathBuf,
    decisions: Decisions,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let (address, listener, stop) = (listener.local_addr()?, listener.into_std()?, stop.child_token());
    let _stops_if_dropped = stop.clone().drop_guard();
    // In a runtime of its own: dropping that ends the node's background tasks, which keep the directory locked.
    let run = move || {
        agora_runtime::runtime()?.block_on(async {
            let config = ClusterConfig::standard(PathBuf::new(), || (address.ip(), address.port()).into());
            let listener = TcpListener::from_std(listener)?;
            let server = Server {
                listener,
                acceptor: Acceptor::Plain,
                proof: Proof::None,
                metrics: None,
                exporter: None,
            };
            let name = config.financial.members[0].name.clone();
            serve_on(server, Run::only(config, stop), &name, data, decisions).await
        })
    };
    tokio::task::spawn_blocking(run).await?
}

async fn serve_on(
    server: Server,
    run: Run,
    name: &str,
    data: PathBuf,
    decisions: Decisions,
) -> anyhow::Result<()> {
    let stop = run.stop.clone();
    let probes = Probes::new(stop.clone());
    if let Some(listener) = server.metrics {
        tokio::spawn(agora_runtime::telemetry::serve(listener, probes.router()).boxed());
    }
    let node = start_ledger(run, name, data, &server.proof).await?;
    probes.report_on(node.ledger());
    // The connection limit bounds this queue.
    let (grpc, diverted) = mpsc::unbounded_channel();
    let connections = Connections::new(server.listener, connections_possible(CONNECTIONS_MAX), TIMEOUTS)
        .secured(server.acceptor)
        .diverting_grpc(
            Arc::new(move |accepted, permit| drop(grpc.send((accepted, permit)))),
            GrpcCallers::Any,
        );
    let service = HttpService::new(service::router(node.ledger(), decisions, probes.router(), &server.proof));
    node.serve(diverted, async move { connections.serve(service, &stop).await }.boxed()).await
}
