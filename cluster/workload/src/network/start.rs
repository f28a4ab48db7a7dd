//! Starts a proxy for each link, and gives each caller the addresses of its own.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use agora_runtime::{ClusterConfig, Endpoint, Role};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::proxy::{Flow, Holes, Path, Proxy};
use super::{Network, Pair};

/// Stands for all callers outside the cluster.
const CLIENTS: &str = "(clients)";

/// Whose calls go through proxies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callers {
    /// The members of each group.
    Groups,
    /// Every process of the cluster.
    Processes,
    /// Every process, and the clients.
    All,
}

/// Running proxies, and the configurations that lead through them.
#[derive(Debug)]
pub struct Proxies {
    /// Controls the links, and keeps them running.
    pub network: Network,
    /// By name: the configuration of each process that calls through proxies.
    pub views: BTreeMap<String, ClusterConfig>,
    /// The addresses that clients call.
    pub outside: ClusterConfig,
}

impl Proxies {
    /// Starts a proxy for each link of these callers. Fails if one can't bind a port.
    pub async fn start(config: &ClusterConfig, callers: Callers) -> io::Result<Self> {
        // Clients have no role.
        let is_proxied = |role: Option<Role>| match callers {
            Callers::Groups => role.is_some_and(Role::is_group),
            Callers::Processes => role.is_some(),
            Callers::All => true,
        };
        let (runtime, running) = own_runtime().await?;
        let _entered = runtime.enter();
        let mut flows: HashMap<Pair, watch::Sender<Flow>> = HashMap::new();
        let mut seen =
            |from: &str, to: &str| flows.entry((from.to_owned(), to.to_owned())).or_default().subscribe();
        let (mut views, mut calls, holes) = (BTreeMap::new(), Vec::new(), Holes::default());
        let all = config.processes().map(|(role, name, _)| (Some(role), name)).chain([(None, CLIENTS)]);
        for (role, from) in all.filter(|(role, _)| is_proxied(*role)) {
            let mut view = config.clone();
            for &callee in callees(role) {
                let servers = view.endpoints_mut(callee).iter_mut().filter(|server| server.name != from);
                for Endpoint { name: to, address, .. } in servers {
                    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
                    listener.set_nonblocking(true)?;
                    let entrance = (Ipv4Addr::LOCALHOST, listener.local_addr()?.port());
                    let target = std::mem::replace(address, entrance.into());
                    let path = Path { from: from.to_owned(), to: to.clone(), holes: Arc::clone(&holes) };
                    let proxy = Proxy { target, there: seen(from, to), back: seen(to, from), path };
                    calls.push((from.to_owned(), to.clone()));
                    runtime.spawn(proxy.run(TcpListener::from_std(listener)?));
                }
            }
            views.insert(from.to_owned(), view);
        }
        let (flows, calls) = (Arc::new(flows), Arc::new(calls));
        let network = Network { flows, cuts: Arc::default(), holes, calls, _running: Arc::new(running) };
        let outside = views.remove(CLIENTS).unwrap_or_else(|| config.clone());
        Ok(Proxies { network, views, outside })
    }
}

/// The roles of the servers that a process calls through proxies.
fn callees(role: Option<Role>) -> &'static [Role] {
    match role {
        None => &[Role::Customer, Role::Product, Role::Buyer, Role::Seller],
        Some(Role::Customer) => &[Role::Customer],
        Some(Role::Product) => &[Role::Product],
        Some(Role::Financial) => &[Role::Financial],
        Some(Role::Seller) => &[Role::Customer, Role::Product],
        Some(Role::Buyer) => &Role::GROUPS,
    }
}

/// A thread for the proxies, so that bytes do not queue behind the tasks of a load generator.
async fn own_runtime() -> io::Result<(Handle, DropGuard)> {
    let stop = CancellationToken::new();
    let running = stop.clone().drop_guard();
    let (started, handle) = oneshot::channel();
    let run = move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            drop(started.send(Ok(runtime.handle().clone())));
            runtime.block_on(stop.cancelled());
        }
        Err(error) => drop(started.send(Err(error))),
    };
    std::thread::Builder::new().name("link-proxies".into()).spawn(run)?;
    Ok((handle.await.map_err(io::Error::other)??, running))
}
