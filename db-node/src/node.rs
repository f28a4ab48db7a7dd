//! A node's lifecycle: open the data, start the member, serve, stop.

use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use agora_net::{Acceptor, Dialer, HostPort};
use agora_process::{ClusterFile, LogStore};
use agora_proto::{customer, product};
use agora_storage::{Directory, HISTORY_CACHE_BYTES, Identity, Medium, StorageError};
use anyhow::{Context, anyhow};
use futures::FutureExt;
use prost::Message;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;

use crate::args::{Args, Kind};
use crate::connections::{connections, secured};
use crate::member::{self, Running};
use crate::probes::Probes;
use crate::service::{Disk, Service, ServiceOptions};
use crate::{access, monitor, task};

/// How long a shutdown waits for calls in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long connections may take to close after that.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Large enough that only the limits on calls and messages apply backpressure.
const WINDOW_BYTES: u32 = 16 << 20;
/// Peers and clients need one or two connections each. Further ones wait in the listen backlog.
const CONNECTIONS: usize = 512;
/// Real clients send the HTTP/2 preface at once.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);
/// Streams on one connection: clients need one or two.
const STREAMS: u32 = 32;
/// The keepalive interval, which detects clients whose machine has vanished.
const PING_AFTER: Duration = Duration::from_secs(10);

/// A setting of the machine, like its RAM, and so not one of the cluster file.
const HISTORY_CACHE: &str = "AGORA_HISTORY_CACHE_MIB";

/// Runs a node until shutdown.
pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let file = ClusterFile::read(&args.config)?;
    let address = HostPort::from(file.find(args.database.role(), &args.name)?.1);
    let members = member::members(args.database, &file);
    let me = members.iter().find(|(_, (name, _))| *name == args.name).map(|(me, _)| *me);
    let me = me.context("the cluster file gives this node no member id")?;
    let runtime = agora_process::runtime()?;
    let result = runtime.block_on(start_and_serve(args.database, &args.name, me, address, &file));
    // Blocking tasks must not keep a stopped node alive.
    runtime.shutdown_timeout(CLOSE_TIMEOUT);
    result
}

async fn start_and_serve(
    kind: Kind,
    name: &str,
    me: usize,
    address: HostPort,
    file: &ClusterFile,
) -> anyhow::Result<()> {
    let stop = agora_process::shutdown_signal()?;
    // Bind first, so that a second process with this name fails before it touches the data.
    let Some(server) = stop.run_until_cancelled(agora_process::Server::bind(file, kind.role(), name)).await
    else {
        return Ok(());
    };
    let (server, probes) = (server?, Probes::new(stop.clone()));
    if let Some(listener) = server.metrics {
        task::spawn(agora_telemetry::serve(listener, probes.http()));
    }
    let directory = open(kind, name, file).await?;
    let mut routes = Routes::builder();
    let disk = directory.clone();
    let dialer = Dialer::new(server.credentials.as_ref(), kind.role().into());
    let (group, running) = member::start(kind, file, me, directory, dialer, &mut routes).await?;
    probes.mount(group.clone(), &mut routes).await?;
    task::spawn(stop.clone().run_until_cancelled_owned(monitor::run(group.clone(), disk.clone())).map(drop));
    let options = ServiceOptions {
        node: name.to_owned(),
        database: kind.name(),
        members: member::members(kind, file).into_iter().map(|(at, (name, _))| (at, name)).collect(),
        roster: running.roster(),
        calls_max: file.admission.node_calls,
        call_bytes_max: file.admission.node_call_bytes,
        disk: Arc::new(move || Disk {
            bytes: disk.disk_bytes().unwrap_or_default(),
            syncs: agora_storage::syncs(),
        }),
    };
    let service = Service::new(group, options);
    routes.add_service(service.server());
    routes.add_service(service.diagnostics(file.data_of(name)));
    routes.add_service(service.admin(file.cluster.clone(), barrier_query(kind).into()));
    let routes = access::guard(routes.routes().into_axum_router().merge(probes.http()), kind.role().into());
    tracing::info!(node = name, %address, database = kind.name(), "serving");
    let served = serve(server.listener, server.acceptor, routes, &service, running, stop).await;
    tracing::info!(node = name, "stopped");
    served
}

/// A constant-time query, to serve as a read barrier.
fn barrier_query(kind: Kind) -> Vec<u8> {
    match kind {
        Kind::Customer => {
            let body = customer::query::Body::GetUnfinished(customer::GetUnfinished {});
            customer::Query { body: Some(body) }.encode_to_vec()
        }
        Kind::Product => {
            let body = product::query::Body::GetTotals(product::GetTotals {});
            product::Query { body: Some(body) }.encode_to_vec()
        }
    }
}

/// Opens the data directory of a node, or creates it.
pub(crate) async fn open(kind: Kind, name: &str, file: &ClusterFile) -> anyhow::Result<Directory> {
    let identity =
        Identity { cluster: file.cluster.clone(), node: name.into(), database: kind.name().into() };
    let path = file.data_of(name);
    let medium = match (kind, file.log.product) {
        (Kind::Product, LogStore::Sled) => Medium::Sled,
        (Kind::Product, LogStore::Files) | (Kind::Customer, _) => Medium::Files,
    };
    let cache_bytes = history_cache_bytes(std::env::var_os(HISTORY_CACHE))?;
    let opened = tokio::task::spawn_blocking(move || Directory::open_with(path, &identity, medium)).await?;
    let opened = opened.inspect(|directory| directory.state().set_history_cache_bytes(cache_bytes));
    opened.map_err(|error| match error {
        StorageError::Io { .. } if !error.is_full_disk() => {
            let text = error.to_string();
            anyhow!("{text}{}", StorageError::ways_out(&text))
        }
        error => error.into(),
    })
}

fn history_cache_bytes(setting: Option<OsString>) -> anyhow::Result<u64> {
    let Some(setting) = setting.filter(|setting| !setting.is_empty()) else { return Ok(HISTORY_CACHE_BYTES) };
    let mebibytes = setting.to_str().and_then(|text| text.trim().parse::<u32>().ok());
    let invalid = || format!("{HISTORY_CACHE} must be a whole number of MiB, such as 256, not {setting:?}");
    Ok(u64::from(mebibytes.with_context(invalid)?) << 20)
}

/// Serves until shutdown, or until the member fails.
async fn serve(
    listener: TcpListener,
    acceptor: Acceptor,
    routes: Routes,
    service: &Service,
    running: Running,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let close = CancellationToken::new();
    let server = Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_concurrent_streams(STREAMS)
        .http2_keepalive_interval(Some(PING_AFTER))
        // For scrapers. With TLS they negotiate HTTP/2, and dialers wait for the server to speak first.
        .accept_http1(matches!(acceptor, Acceptor::Plain))
        .add_routes(routes)
        .serve_with_incoming_shutdown(
            secured(connections(listener, CONNECTIONS, PREFACE_TIMEOUT), acceptor),
            close.clone().cancelled_owned(),
        );
    let mut server = tokio::spawn(server);
    let outcome = tokio::select! {
        () = stop.cancelled() => Ok(()),
        why = running.failed() => Err(anyhow!(why)),
        ended = &mut server => Err(anyhow!("the server stopped unexpectedly: {ended:?}")),
    };
    // The member must keep replicating during the drain, or no call could complete.
    if outcome.is_ok() {
        running.transfer_leadership().await;
        service.drain(DRAIN_TIMEOUT).await;
    }
    running.stop().await;
    close.cancel();
    if !server.is_finished() && tokio::time::timeout(CLOSE_TIMEOUT, &mut server).await.is_err() {
        server.abort();
    }
    outcome
}
