//! The life of a node: open the data, start the member, serve, stop.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agora_net::{Acceptor, Address, Dialer};
use agora_process::{ClusterFile, LogStore};
use agora_proto::{customer, product};
use agora_storage::{Directory, Identity, Medium, StorageError};
use anyhow::{Context, anyhow};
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
use crate::{access, monitor};

/// How long calls under way may take when the node stops.
const DRAIN: Duration = Duration::from_secs(3);
/// How long connections may take to close after that.
const CLOSE: Duration = Duration::from_millis(500);
/// Flow control must not hold back what the bounds on calls and messages allow.
const WINDOW_BYTES: u32 = 16 << 20;
/// Connections at a time: peers and clients need one or two each. More wait until one is closed.
const CONNECTIONS: usize = 512;
/// Clients say at once that they speak HTTP/2. Who has not done so after this time gives its place to others.
const BEGIN_WITHIN: Duration = Duration::from_secs(10);
/// Streams on one connection: clients need one or two.
const STREAMS: u32 = 32;
/// Clients whose machine has vanished are noticed when they answer no ping for this long.
const PING_AFTER: Duration = Duration::from_secs(10);

/// Runs a node until it is told to stop.
pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let file = ClusterFile::read(&args.config)?;
    let (_, address) = file.find(args.database.role(), &args.name)?;
    let members = member::members(args.database, &file);
    let me = members.iter().find(|(_, (name, _))| *name == args.name).map(|(me, _)| *me);
    let me = me.context("the cluster file gives this node no member id")?;
    let runtime = agora_process::runtime()?;
    let result = runtime.block_on(live(args.database, &args.name, me, address, &file));
    // What still runs on blocking threads must not keep a node alive that is done.
    runtime.shutdown_timeout(CLOSE);
    result
}

async fn live(
    kind: Kind,
    name: &str,
    me: usize,
    address: SocketAddr,
    file: &ClusterFile,
) -> anyhow::Result<()> {
    let stop = agora_process::shutdown_signal()?;
    // First the port: two processes with one name must not get as far as the data.
    let Some(server) = stop.run_until_cancelled(agora_process::Server::bind(file, kind.role(), name)).await
    else {
        return Ok(());
    };
    let (server, probes) = (server?, Probes::new(stop.clone()));
    if let Some(listener) = server.metrics {
        tokio::spawn(agora_telemetry::serve(listener, probes.http()));
    }
    let directory = open(kind, name, file).await?;
    let mut routes = Routes::builder();
    let disk = directory.clone();
    let dialer = Dialer::new(server.credentials.as_ref(), kind.role().into());
    let (group, running) = member::start(kind, file, me, directory, dialer, &mut routes).await?;
    probes.mount(group.clone(), &mut routes).await?;
    tokio::spawn(stop.clone().run_until_cancelled_owned(monitor::run(group.clone(), disk.clone())));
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
    routes.add_service(service.diagnostics());
    routes.add_service(service.admin(file.cluster.clone(), barrier_query(kind).into()));
    let routes = access::guard(routes.routes().into_axum_router().merge(probes.http()), kind.role().into());
    tracing::info!(node = name, address = %Address(address), database = kind.name(), "serving");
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
    let opened = tokio::task::spawn_blocking(move || Directory::open_with(path, &identity, medium)).await?;
    opened.map_err(|error| match error {
        StorageError::Io { .. } if !error.is_full_disk() => {
            let text = error.to_string();
            anyhow!("{text}{}", StorageError::ways_out(&text))
        }
        error => error.into(),
    })
}

/// Serves until told to stop, or until the member can't go on.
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
            secured(connections(listener, CONNECTIONS, BEGIN_WITHIN), acceptor),
            close.clone().cancelled_owned(),
        );
    let mut server = tokio::spawn(server);
    let outcome = tokio::select! {
        () = stop.cancelled() => Ok(()),
        why = running.failed() => Err(anyhow!(why)),
        ended = &mut server => Err(anyhow!("the server stopped unexpectedly: {ended:?}")),
    };
    // While calls are drained the member still talks to its peers, or none of them would be answered.
    if outcome.is_ok() {
        running.hand_over().await;
        service.drain(DRAIN).await;
    }
    running.stop().await;
    close.cancel();
    if !server.is_finished() && tokio::time::timeout(CLOSE, &mut server).await.is_err() {
        server.abort();
    }
    outcome
}
