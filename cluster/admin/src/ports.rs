//! The standard port layout, and checks for whether an address is local and free.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use agora_net::HostPort;
use agora_runtime::{ClusterConfig, Endpoint, FreePorts, Role};
use tokio::time::{Instant, sleep};

use crate::error::{ClusterError, Taken};

/// How a standard cluster on this machine chooses its ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ports {
    /// Free ports, reserved against other clusters for the lifetime of this one.
    Free,
    /// Fixed ports: customer nodes from base+101, product nodes from base+201, the financial service at
    /// base+1000, sellers from base+1101 and buyers from base+1201.
    Base(u16),
}

/// The default base port, which puts customer nodes at 7101 and buyers at 8201.
pub const STANDARD_BASE: u16 = 7000;

const BUYER_OFFSET: u32 = 1201;
/// How far above the base the ports of each role start.
const OFFSETS: [(Role, u32); 5] = [
    (Role::Customer, 101),
    (Role::Product, 201),
    (Role::Financial, 1000),
    (Role::Seller, 1101),
    (Role::Buyer, BUYER_OFFSET),
];

/// The highest base port, which puts the last buyer frontend at 65535.
pub const HIGHEST_BASE: u16 = u16::MAX - 1204;

const BIND_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The standard processes, of which the financial service is the last, and two more of its members.
const RESERVED_PORTS: u16 = 21;

/// The cluster file of the standard cluster on this machine, with fixed ports.
///
/// # Errors
/// The base port is too high.
pub fn standard(base: u16, data: PathBuf) -> Result<ClusterConfig, ClusterError> {
    let mut config = ClusterConfig::standard(data, || local(0));
    let highest = u32::from(base) + BUYER_OFFSET + config.buyer.len() as u32 - 1;
    if highest > u32::from(u16::MAX) {
        return Err(ClusterError::BasePort(base, highest));
    }
    for (role, offset) in OFFSETS {
        for (endpoint, port) in config.endpoints_mut(role).iter_mut().zip(u32::from(base) + offset..) {
            endpoint.address = local(port as u16);
        }
    }
    Ok(config)
}

/// Gives the standard cluster's financial service this many members: `financial`, `financial-2` and so on, on the ports after the first
/// member's.
pub fn set_ledger_members(config: &mut ClusterConfig, count: u16) {
    let members = &mut config.financial.members;
    let Some(port) = members.first().map(|first| first.address.port()) else { return };
    let further = |n| Endpoint::new(format!("financial-{}", n + 1), local(port.saturating_add(n)));
    members.truncate(1);
    members.extend((1..count).map(further));
}

/// Like [`standard`], on free ports. Also returns their reservation, which has room for a ledger of three.
///
/// # Errors
/// There are too few free ports.
pub fn standard_on_free_ports(data: PathBuf) -> Result<(ClusterConfig, FreePorts), ClusterError> {
    let mut ports = FreePorts::claim(RESERVED_PORTS).map_err(ClusterError::NoFreePorts)?;
    // If the reservation were too small, validation would reject the duplicate port 0.
    let config = ClusterConfig::standard(data, || {
        ports.next().map_or(local(0), |free| (free.ip(), free.port()).into())
    });
    Ok((config, ports))
}

fn local(port: u16) -> HostPort {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Whether the address belongs to this machine.
pub fn is_local(address: &HostPort) -> bool {
    local_socket(address).is_some()
}

/// The local socket address that `address` resolves to, if any.
fn local_socket(address: &HostPort) -> Option<SocketAddr> {
    let is_ours = |at: &SocketAddr| at.ip().is_loopback() || TcpListener::bind((at.ip(), 0)).is_ok();
    address.resolve_blocking().ok()?.into_iter().find(is_ours)
}

/// Whether a process belongs on this machine: by its address, or behind NAT by the one that it binds.
pub fn belongs_here(config: &ClusterConfig, name: &str, address: &HostPort) -> bool {
    let is_ours = |listen: &HostPort| !listen.is_unspecified() && !listen.is_loopback() && is_local(listen);
    is_local(address) || config.listen.get(name).is_some_and(is_ours)
}

/// The wildcard address to bind for a host name, which on its own machine often resolves to the unreachable
/// 127.0.1.1.
pub fn wildcard(address: &HostPort) -> Option<HostPort> {
    (address.socket_addr().is_none() && !address.is_loopback()).then(|| ([0; 4], address.port()).into())
}

/// Waits for DNS, which may be late at boot. The wait is bounded because a dead machine's name may never resolve.
pub async fn wait_for_names(config: &ClusterConfig) {
    const TIMEOUT: Duration = Duration::from_secs(30);
    let resolved = config.processes().map(|(_, name, address)| async move {
        let retrying = async {
            while address.resolve().await.is_err() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        if tokio::time::timeout(TIMEOUT, retrying).await.is_err() {
            tracing::warn!("{address} does not resolve; assuming that {name} runs elsewhere");
        }
    });
    futures::future::join_all(resolved).await;
}

/// The sockets that a process binds.
pub fn listeners<'a>(
    config: &ClusterConfig,
    name: &'a str,
    address: &HostPort,
) -> std::vec::IntoIter<(&'a str, HostPort)> {
    let mut all = vec![(name, config.bind_address(name, address))];
    all.extend(config.metrics.get(name).map(|metrics| (name, metrics.clone())));
    all.into_iter()
}

/// Checks that an address can be bound.
pub fn try_bind(address: &HostPort) -> std::io::Result<()> {
    let socket = address.socket_addr().or_else(|| local_socket(address));
    TcpListener::bind(socket.ok_or(std::io::ErrorKind::AddrNotAvailable)?).map(drop)
}

/// Checks that all addresses can be bound.
///
/// Retries briefly: a concurrent check holds the port for a moment, and so does a child that another thread
/// forks during a check.
pub async fn check_free<'a>(
    processes: impl Iterator<Item = (&'a str, HostPort)>,
) -> Result<(), ClusterError> {
    check_free_within(BIND_TIMEOUT, processes).await
}

/// Like [`check_free`], retrying for `timeout`.
pub async fn check_free_within<'a>(
    timeout: Duration,
    processes: impl Iterator<Item = (&'a str, HostPort)>,
) -> Result<(), ClusterError> {
    let until = Instant::now() + timeout;
    let mut taken = Vec::new();
    for (name, address) in processes {
        while let Err(error) = try_bind(&address) {
            if Instant::now() >= until {
                taken.push(Taken { name: name.to_owned(), address: address.clone(), error });
                break;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
    if taken.is_empty() { Ok(()) } else { Err(ClusterError::AddressTaken { taken }) }
}

/// The addresses for clients and tools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints {
    /// URLs of the buyer frontends.
    pub buyer: Vec<String>,
    /// URLs of the seller frontends.
    pub seller: Vec<String>,
    /// Addresses of the customer nodes.
    pub customer_db: Vec<String>,
    /// Addresses of the product nodes.
    pub product_db: Vec<String>,
    /// URL of the financial service.
    pub financial: String,
}

impl Endpoints {
    /// Collects them from a cluster file.
    pub fn for_cluster(config: &ClusterConfig) -> Self {
        let urls = |endpoints: &[Endpoint]| endpoints.iter().map(|e| config.url(&e.address)).collect();
        let addresses = |endpoints: &[Endpoint]| endpoints.iter().map(|e| e.address.to_string()).collect();
        let financial = config.financial.members.first().map(|first| config.url(&first.address));
        Endpoints {
            buyer: urls(&config.buyer),
            seller: urls(&config.seller),
            customer_db: addresses(&config.customer),
            product_db: addresses(&config.product),
            financial: financial.unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_standard_ports_are_the_documented_ones() {
        let config = standard(STANDARD_BASE, "data".into()).unwrap();
        let ports = |endpoints: &[Endpoint]| endpoints.iter().map(|e| e.address.port()).collect::<Vec<_>>();
        assert_eq!(ports(&config.customer), [7101, 7102, 7103, 7104, 7105]);
        assert_eq!(ports(&config.product), [7201, 7202, 7203, 7204, 7205]);
        assert_eq!(ports(&config.seller), [8101, 8102, 8103, 8104]);
        assert_eq!(ports(&config.buyer), [8201, 8202, 8203, 8204]);
        assert_eq!(ports(&config.financial.members), [8000]);
        config.validate().unwrap();
    }

    #[test]
    fn a_base_port_that_is_too_high_is_refused() {
        assert!(standard(HIGHEST_BASE, "data".into()).is_ok());
        assert!(standard(HIGHEST_BASE + 1, "data".into()).is_err());
        let error = standard(64_400, "data".into()).unwrap_err().to_string();
        assert!(error.contains("65604"), "{error}");
    }

    #[tokio::test]
    async fn free_ports_are_reserved_before_they_are_bound() {
        let (one, _claim) = standard_on_free_ports("one".into()).unwrap();
        let (other, _other_claim) = standard_on_free_ports("other".into()).unwrap();
        one.validate().unwrap();
        let addresses =
            |config: &ClusterConfig| config.processes().map(|(_, _, at)| at.clone()).collect::<Vec<_>>();
        assert!(addresses(&one).iter().all(|address| !addresses(&other).contains(address)));
        check_free(one.processes().map(|(_, name, address)| (name, address.clone()))).await.unwrap();
    }

    #[tokio::test]
    async fn a_taken_port_is_reported_with_the_process_that_needs_it() {
        let holder = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = local(holder.local_addr().unwrap().port());
        let error = check_free([("seller-1", address.clone())].into_iter()).await.unwrap_err().to_string();
        assert!(
            error.contains(&format!("port {} is taken, and seller-1 needs it", address.port())),
            "{error}"
        );
    }

    #[test]
    fn loopback_is_local_and_a_documentation_address_is_not() {
        assert!(is_local(&local(7101)));
        assert!(!is_local(&HostPort::from(([192, 0, 2, 17], 7101))));
    }
}
