//! A node's lifecycle: open the data, start the member, serve, stop.

use std::sync::Arc;
use std::time::Duration;

use agora_group::{GroupHandle, Running, spawn};
use agora_net::grpc::{Grpc, PREFACE_TIMEOUT, connections, secured};
use agora_net::{Acceptor, Dialer, Proof};
use agora_runtime::{ClusterConfig, bind_server};
use agora_storage::Directory;
use anyhow::anyhow;
use futures::future::{BoxFuture, OptionFuture, join};
use futures::{FutureExt, StreamExt};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::{Routes, RoutesBuilder};

use crate::args::{Args, Kind};
use crate::monitor::{self, DiskSize};
use crate::probes::Probes;
use crate::repair::{Repairer, Run, supervise};
use crate::service::{Disk, Service, ServiceOptions};
use crate::shop::{Guard, Keeper};
use crate::upkeep::{self, Upkeep};
use crate::{access, data, member, stuck};

/// How long a shutdown waits for calls in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long connections may take to close after that.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Peers and clients need one or two connections each. Further ones wait in the listen backlog.
const CONNECTIONS: usize = 512;

/// Runs a node until shutdown.
pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    supervise(&args.config, &args.name, &|run| {
        start_and_serve(args.database, args.name.clone(), run).boxed_local()
    })
}

async fn start_and_serve(kind: Kind, name: String, run: Run) -> anyhow::Result<()> {
    // Bind first, so that a second process with this name fails before it touches the data.
    let Some(server) = run.stop.run_until_cancelled(bind_server(&run.config, kind.role(), &name)).await
    else {
        return Ok(());
    };
    let (server, probes) = (server?, Probes::new(run.stop.clone()));
    if let Some(listener) = server.metrics {
        spawn(agora_runtime::telemetry::serve(listener, probes.http()));
    }
    data::check_owner(&run.config.data_of(&name), member::id_of(kind, &run.config, &name)?)?;
    let opened = data::open(kind, &name, &run.config).await;
    let node = Node::start(kind, &name, run, opened, &server.proof, probes).await?;
    // For scrapers. With TLS they negotiate HTTP/2, and dialers wait for the server to speak first.
    let accepts_http1 = matches!(server.acceptor, Acceptor::Plain);
    let incoming = secured(connections(server.listener, CONNECTIONS, PREFACE_TIMEOUT), server.acceptor);
    node.serve(Grpc { incoming: incoming.boxed(), accepts_http1 }, None).await
}

/// A started member with its services.
pub(crate) struct Node {
    pub group: GroupHandle,
    pub guard: Guard,
    name: String,
    routes: axum::Router,
    access: agora_net::Guard,
    service: Service,
    /// `None` if the data is too corrupt to start from.
    member: Option<(Running, Upkeep)>,
    stop: CancellationToken,
}

/// A member that has started from its directory.
struct Loaded {
    group: GroupHandle,
    running: Running,
    directory: Directory,
}

/// Why a member has not started, with the corruption behind that, if any.
type NotLoaded = (anyhow::Error, Option<String>);

async fn load(
    kind: Kind,
    config: &ClusterConfig,
    (me, name): (usize, &str),
    opened: anyhow::Result<Directory>,
    dialer: Dialer,
    routes: &mut RoutesBuilder,
) -> Result<Loaded, NotLoaded> {
    let directory = opened.map_err(|error| {
        let damage = Directory::damage_of_unopened(&config.data_of(name), error.downcast_ref());
        (error, damage)
    })?;
    let started = member::start(kind, config, me, directory.clone(), dialer, routes).await;
    data::warn_if_unmarked(directory.save_mark());
    let (group, running) = started.map_err(|error| (error, directory.damage()))?;
    Ok(Loaded { group, running, directory })
}

impl Node {
    /// A node whose data is corrupt starts without it, if it has peers to ask for a repair.
    pub(crate) async fn start(
        kind: Kind,
        name: &str,
        run: Run,
        opened: anyhow::Result<Directory>,
        proof: &Proof,
        probes: Probes,
    ) -> anyhow::Result<Node> {
        let (config, stop) = (&*Arc::clone(&run.config), run.stop.clone());
        let (me, address) = (member::id_of(kind, config, name)?, &config.find(kind.role(), name)?.1.address);
        let (mut routes, dialer) = (Routes::builder(), Dialer::new(proof, kind.role().into()));
        let (group, member, size) =
            match load(kind, config, (me, name), opened, dialer.clone(), &mut routes).await {
                Ok(Loaded { group, running, directory }) => {
                    let upkeep =
                        Upkeep::start(kind, name, config, group.clone(), directory.clone(), stop.clone());
                    (group, Some((running, upkeep)), DiskSize::of(directory).await)
                }
                Err((_, Some(cause))) if run.may_repair() && config.members(kind.role()).len() > 1 => {
                    let group = member::stand_in();
                    upkeep::report_damage(&group, &cause);
                    (group, None, DiskSize::default())
                }
                Err((error, _)) => return Err(error),
            };
        let guard = Guard::new(kind.store(), group.clone());
        probes.mount(group.clone(), &mut routes).await?;
        let watch_stuck = stuck::watch(group.clone(), kind.barrier_query().into());
        let monitors = join(monitor::run(group.clone(), size.clone()), watch_stuck);
        spawn(stop.clone().run_until_cancelled_owned(monitors).map(drop));
        let options = ServiceOptions {
            node: name.to_owned(),
            database: kind.name(),
            members: member::members(kind, config).into_iter().map(|(at, (name, _))| (at, name)).collect(),
            roster: member.as_ref().and_then(|(running, _)| running.roster()),
            calls_max: config.admission.node_calls,
            call_bytes_max: config.admission.node_call_bytes,
            disk: Arc::new(move || Disk { bytes: size.bytes(), syncs: agora_storage::syncs() }),
        };
        let service = Service::guarded(group.clone(), Some(guard.clone()), options);
        let keeper = Keeper::new(kind, name, config, proof, group.clone(), guard.clone(), service.clone());
        routes.add_service(keeper.server());
        spawn(stop.clone().run_until_cancelled_owned(keeper.run().boxed()).map(drop));
        let repairer =
            Repairer::start(kind, name, run, dialer, guard.clone(), group.clone(), service.clone()).await?;
        routes.add_service(repairer.backer());
        routes.add_service(repairer.alarms());
        let upkeep = member.as_ref().map(|(_, upkeep)| upkeep.clone());
        let warnings = move || upkeep.iter().flat_map(Upkeep::warnings).chain(repairer.warnings()).collect();
        routes.add_service(service.server());
        routes.add_service(service.news());
        routes.add_service(agora_runtime::recorder::service());
        routes.add_service(service.diagnostics(Arc::new(warnings)));
        routes.add_service(service.admin(config.cluster.clone(), kind.barrier_query().into()));
        let routes = routes.routes().into_axum_router().merge(probes.http());
        let access = access::guard(proof, kind.role().into());
        tracing::info!(node = name, %address, database = kind.name(), "serving");
        Ok(Node { group, guard, name: name.to_owned(), routes, access, service, member, stop })
    }

    /// Serves until shutdown, or until the member fails. `http` is another server on the same group, which ends once
    /// it has drained after a shutdown.
    pub(crate) async fn serve(self, grpc: Grpc, http: Option<BoxFuture<'static, ()>>) -> anyhow::Result<()> {
        let Node { name, routes, access, service, member, stop, .. } = self;
        let running = member.as_ref().map(|(running, _)| running);
        let close = CancellationToken::new();
        let mut server = tokio::spawn(grpc.serve(routes, access, close.clone()));
        let http = http.map(|http| AbortOnDropHandle::new(tokio::spawn(http)));
        let outcome = tokio::select! {
            () = stop.cancelled() => Ok(()),
            Some(why) = OptionFuture::from(running.map(Running::failed)) => Err(anyhow!(why)),
            ended = &mut server => Err(anyhow!("the server stopped unexpectedly: {ended:?}")),
        };
        // The member must keep replicating during the drain, or no call could complete.
        if outcome.is_ok() {
            OptionFuture::from(running.map(Running::transfer_leadership)).await;
            let http = tokio::time::timeout(DRAIN_TIMEOUT, OptionFuture::from(http));
            if tokio::join!(http, service.drain(DRAIN_TIMEOUT)).0.is_err() {
                tracing::warn!("dropping requests that are still in flight");
            }
        }
        if let Some((running, upkeep)) = member {
            running.stop().await;
            upkeep.finish(&outcome).await;
        }
        close.cancel();
        if !server.is_finished() && tokio::time::timeout(CLOSE_TIMEOUT, &mut server).await.is_err() {
            server.abort();
        }
        tracing::info!(node = name, "stopped");
        outcome
    }
}
