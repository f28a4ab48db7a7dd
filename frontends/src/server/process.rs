//! A frontend's arguments, startup and graceful shutdown.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_db_client::{Customer, Database, last_backup};
use agora_proto::common::Role;
use agora_runtime::http::{Connections, GrpcCallers, HttpService, Timeouts};
use agora_runtime::{
    ClusterConfig, Role as ProcessRole, bind_server, recorder, run_program, shutdown_signal,
};
use anyhow::Context;
use clap::Parser;
use futures::FutureExt;
use futures::future::{OptionFuture, join};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::app::App;
use crate::rest::EventDelivery;
use crate::server::admission::AdmissionControl;
use crate::server::cors::CrossOrigin;
use crate::server::routes;
use crate::{currency, purchase, tcp, web, withdrawals};

/// The idle timeout exceeds that of common clients, so that they close first. The request timeout exceeds
/// every handler's deadline. A long poll may outlast it, because nothing is read from its connection meanwhile.
const TIMEOUTS: Timeouts = Timeouts { idle: Duration::from_secs(120), request: Duration::from_secs(30) };
/// How long graceful shutdown waits for requests in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);
const BACKUP_POLL_INTERVAL: Duration = Duration::from_secs(5);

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

/// Runs a frontend until a shutdown signal.
pub fn run(role: Role, args: Vec<OsString>) -> ExitCode {
    run_program(args, |arguments| start(role, arguments))
}

fn start(role: Role, arguments: &Arguments) -> anyhow::Result<()> {
    agora_runtime::name_process(&arguments.name);
    let cluster = ClusterConfig::read(&arguments.config)?;
    let (runtime, overflow) = (agora_runtime::runtime()?, agora_runtime::crowd_runtime()?);
    let served = runtime.block_on(serve(role, arguments, &cluster, overflow.handle()));
    // Don't wait for password hashes in progress.
    runtime.shutdown_background();
    overflow.shutdown_background();
    served
}

async fn serve(
    role: Role,
    arguments: &Arguments,
    cluster: &ClusterConfig,
    overflow: &Handle,
) -> anyhow::Result<()> {
    let process = if role == Role::Buyer { ProcessRole::Buyer } else { ProcessRole::Seller };
    let (_, endpoint) = cluster.find(process, &arguments.name)?;
    let stop = shutdown_signal().context("can't listen for signals")?;
    let Some(server) = stop.run_until_cancelled(bind_server(cluster, process, &arguments.name)).await else {
        return Ok(());
    };
    let server = server?;
    let app = App::new(role, cluster, &server.proof)?;
    // The connection limit bounds this queue.
    let (grpc, diverted) = mpsc::unbounded_channel();
    tokio::spawn(recorder::serve(diverted, server.proof));
    let connections = Connections::new(server.listener, app.connections_max, TIMEOUTS)
        .secured(server.acceptor)
        .rewriting(super::bare_errors::replacement_for)
        .diverting_grpc(
            Arc::new(move |accepted, permit| drop(grpc.send((accepted, permit)))),
            GrpcCallers::ThisMachine,
        )
        .behind(&cluster.http.trusted_proxies);
    let framed = match &endpoint.tcp {
        Some(address) => Some(connections.also_on(address.listen().await?)),
        None => None,
    };
    // All requests share these connections, so start them on this runtime and not on the first request's.
    app.databases.customer.start();
    app.databases.product.start();
    let public = match server.metrics {
        Some(private) => {
            tokio::spawn(
                agora_runtime::telemetry::serve(
                    private,
                    routes::probes_and_metrics().with_state(app.clone()),
                )
                .boxed(),
            );
            routes::probes()
        }
        None => routes::probes_and_metrics(),
    };
    let router = routes::router(app.clone(), public.merge(web::router(role)))?;
    purchase::counters::register();
    tokio::spawn(purchase::finisher::run(app.clone(), stop.clone()).boxed());
    tokio::spawn(publish_last_backup(app.databases.customer.routine()).boxed());
    tokio::spawn(currency::watch(app.clone()).boxed());
    tokio::spawn(app.payments.clone().follow_members().boxed());
    if role == Role::Seller {
        tokio::spawn(withdrawals::run(app.databases.clone()).boxed());
        tokio::spawn(app.listeners.clone().run(app.databases.customer.clone(), stop.clone()).boxed());
    }
    tracing::info!(name = arguments.name, address = %endpoint.address, "serving");
    let service = AdmissionControl::new(Arc::clone(&app), router, overflow.clone());
    let framed = OptionFuture::from(framed.map(|framed| tcp::serve(framed, role, service.clone(), &stop)));
    let service =
        CrossOrigin::new(EventDelivery(service), &cluster.http.cors_origins, app.origins.siblings());
    let drained = async {
        stop.cancelled().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        _ = join(connections.serve(HttpService::new(service), &stop), framed) => {}
        () = drained => tracing::warn!("stopping with requests still in flight"),
    }
    app.purchases.close();
    if tokio::time::timeout(DRAIN_TIMEOUT, app.purchases.wait()).await.is_err() {
        tracing::warn!(left = app.purchases.len(), "leaving unfinished purchases to other frontends");
    }
    tracing::info!("stopped");
    Ok(())
}

/// The date of the last backup is replicated state, because `backup` exits before it can be scraped.
async fn publish_last_backup(customer: Database<Customer>) {
    loop {
        tokio::time::sleep(BACKUP_POLL_INTERVAL).await;
        match last_backup(&customer, Instant::now() + BACKUP_POLL_INTERVAL).await {
            Ok(Ok(date)) => metrics::gauge!("agora_last_backup_timestamp_seconds").set(date),
            failure => tracing::debug!(?failure, "can't read the date of the last backup"),
        }
    }
}
