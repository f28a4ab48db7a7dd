//! A frontend as a process: its arguments, its start and its end.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use agora_net::Address;
use agora_process::{
    ClusterFile, Role as ProcessRole, Server, connections_possible, run_program, shutdown_signal,
};
use agora_proto::common::Role;
use anyhow::Context;
use clap::Parser;
use futures::future::{OptionFuture, join};
use tokio::runtime::Handle;

use crate::app::App;
use crate::server::admission::Door;
use crate::server::connections::{Connections, Patience};
use crate::server::cors::CrossOrigin;
use crate::{purchase, tcp, web, withdrawals};

/// Most connections at a time.
const CONNECTIONS: usize = 8_192;
/// Idle ones are kept longer than clients usually keep theirs, so that it is they who close them; a request may take longer than
/// any that is answered.
const PATIENCE: Patience = Patience { idle: Duration::from_secs(120), request: Duration::from_secs(30) };
/// How long requests that are under way may take once the frontend is to stop.
const DRAIN: Duration = Duration::from_secs(4);

/// A frontend of an Agora cluster: serves buyers, or sellers, over REST. It is stateless, so any number can run.
///
/// / is the shop; /docs and /openapi.json describe the API; /healthz reports liveness, and /readyz whether the databases are reachable.
#[derive(Debug, Parser)]
#[command(version)]
pub struct Arguments {
    /// The frontend's name in the cluster file.
    #[arg(long)]
    name: String,
    /// The cluster file.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

/// Runs a frontend until it is told to stop.
pub fn run(role: Role, args: Vec<OsString>) -> ExitCode {
    run_program(args, |arguments| start(role, arguments))
}

fn start(role: Role, arguments: &Arguments) -> anyhow::Result<()> {
    let cluster = ClusterFile::read(&arguments.config)?;
    let (runtime, crowd) = (agora_process::runtime()?, agora_process::crowd_runtime()?);
    let served = runtime.block_on(serve(role, arguments, &cluster, crowd.handle()));
    // A password that is being hashed is not waited for.
    runtime.shutdown_background();
    crowd.shutdown_background();
    served
}

async fn serve(
    role: Role,
    arguments: &Arguments,
    cluster: &ClusterFile,
    crowd: &Handle,
) -> anyhow::Result<()> {
    let process = if role == Role::Buyer { ProcessRole::Buyer } else { ProcessRole::Seller };
    let (_, address) = cluster.find(process, &arguments.name)?;
    let stop = shutdown_signal().context("can't listen for signals")?;
    let Some(server) = stop.run_until_cancelled(Server::bind(cluster, process, &arguments.name)).await else {
        return Ok(());
    };
    let server = server?;
    let connections = Connections::new(server.listener, connections_possible(CONNECTIONS), PATIENCE)
        .secured(server.acceptor)
        .behind(&cluster.http.trusted_proxies);
    let framed = match cluster.tcp.get(&arguments.name) {
        Some(address) => Some(connections.also_on(agora_net::listen(*address).await?)),
        None => None,
    };
    let app = App::new(role, cluster, server.credentials.as_ref())?;
    // Here, and not where the first request happens to be served: what the databases answer is everybody's.
    app.databases.customer.start();
    app.databases.product.start();
    let public = match server.metrics {
        Some(private) => {
            tokio::spawn(agora_telemetry::serve(
                private,
                super::probes_and_metrics().with_state(app.clone()),
            ));
            super::probes()
        }
        None => super::probes_and_metrics(),
    };
    let origins = web::Origins::new(cluster, role);
    let router = super::router(app.clone(), public.merge(web::router(role, origins.clone())))?;
    purchase::tally::register();
    tokio::spawn(purchase::finish::run(app.clone(), stop.clone()));
    if role == Role::Seller {
        tokio::spawn(withdrawals::run(app.databases.clone()));
    }
    tracing::info!(name = arguments.name, address = %Address(address), "serving");
    let service = Door::new(Arc::clone(&app), router, crowd.clone());
    let framed = OptionFuture::from(framed.map(|framed| tcp::serve(framed, role, service.clone(), &stop)));
    let service = CrossOrigin::new(service, &cluster.http.cors_origins, origins.siblings());
    let drained = async {
        stop.cancelled().await;
        tokio::time::sleep(DRAIN).await;
    };
    tokio::select! {
        _ = join(connections.serve(service, &stop), framed) => {}
        () = drained => tracing::warn!("stopping with requests still in flight"),
    }
    app.purchases.close();
    if tokio::time::timeout(DRAIN, app.purchases.wait()).await.is_err() {
        tracing::warn!(left = app.purchases.len(), "leaving unfinished purchases to other frontends");
    }
    tracing::info!("stopped");
    Ok(())
}
