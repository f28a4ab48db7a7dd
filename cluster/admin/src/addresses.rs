//! The standard port layout, and checks for whether an address is local and free.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use agora_net::HostPort;
use agora_process::{ClusterFile, Endpoint, FreePorts, Role, standard_cluster};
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

const CUSTOMER_OFFSET: u32 = 101;
const PRODUCT_OFFSET: u32 = 201;
const FINANCIAL_OFFSET: u32 = 1000;
const SELLER_OFFSET: u32 = 1101;
const BUYER_OFFSET: u32 = 1201;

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
pub fn standard(base: u16, data: PathBuf) -> Result<ClusterFile, ClusterError> {
    let mut file = standard_cluster(data, || local(0));
    let highest = u32::from(base) + BUYER_OFFSET + file.buyer.len() as u32 - 1;
    if highest > u32::from(u16::MAX) {
        return Err(ClusterError::BasePort(base, highest));
    }
    set_ports(&mut file, |offset, index| (u32::from(base) + offset + index as u32) as u16);
    Ok(file)
}

/// Gives the standard cluster's financial service this many members: `financial`, `financial-2` and so on, on the ports after the first
/// member's.
pub fn set_ledger_members(file: &mut ClusterFile, count: u16) {
    let first = file.financial.address;
    let further = (1..count).map(|n| Endpoint {
        name: format!("financial-{}", n + 1),
        address: local(first.port().saturating_add(n)),
    });
    let members = file.endpoints(Role::Financial).into_iter().take(1).chain(further);
    file.set_endpoints(Role::Financial, members.collect());
}

/// Like [`standard`], on free ports. Also returns their reservation, which has room for a ledger of three.
///
/// # Errors
/// There are too few free ports.
pub fn standard_on_free_ports(data: PathBuf) -> Result<(ClusterFile, FreePorts), ClusterError> {
    let mut ports = FreePorts::claim(RESERVED_PORTS).map_err(ClusterError::NoFreePorts)?;
    // If the reservation were too small, validation would reject the duplicate port 0.
    let file = standard_cluster(data, || ports.next().unwrap_or(local(0)));
    Ok((file, ports))
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

fn set_ports(file: &mut ClusterFile, mut port: impl FnMut(u32, usize) -> u16) {
    let mut set = |offset: u32, endpoints: &mut Vec<Endpoint>| {
        for (index, endpoint) in endpoints.iter_mut().enumerate() {
            endpoint.address = local(port(offset, index));
        }
    };
    set(CUSTOMER_OFFSET, &mut file.customer);
    set(PRODUCT_OFFSET, &mut file.product);
    set(SELLER_OFFSET, &mut file.seller);
    set(BUYER_OFFSET, &mut file.buyer);
    file.financial.address = local(port(FINANCIAL_OFFSET, 0));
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
pub fn belongs_here(file: &ClusterFile, name: &str, address: &HostPort) -> bool {
    let is_ours = |listen: HostPort| !listen.is_unspecified() && !listen.is_loopback() && is_local(&listen);
    is_local(address) || file.listen.get(name).is_some_and(|listen| is_ours(listen.host_port()))
}

/// The wildcard address to bind for a host name, which on its own machine often resolves to the unreachable
/// 127.0.1.1.
pub fn wildcard(address: &HostPort) -> Option<SocketAddr> {
    (address.socket_addr().is_none() && !address.is_loopback()).then(|| ([0; 4], address.port()).into())
}

/// Waits for DNS, which may be late at boot. The wait is bounded because a dead machine's name may never resolve.
pub async fn wait_for_names(file: &ClusterFile) {
    const TIMEOUT: Duration = Duration::from_secs(30);
    let resolved = file.host_ports().map(async |(_, name, address)| {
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
    file: &ClusterFile,
    name: &'a str,
    address: &HostPort,
) -> std::vec::IntoIter<(&'a str, HostPort)> {
    let mut all = vec![(name, file.bind_address(name, address))];
    all.extend(file.metrics.get(name).map(|metrics| (name, metrics.host_port())));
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
                taken.push(Taken { name: name.to_owned(), address: address.intern()?, error });
                break;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
    if taken.is_empty() { Ok(()) } else { Err(ClusterError::AddressTaken { taken }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_standard_ports_are_the_documented_ones() {
        let file = standard(STANDARD_BASE, "data".into()).unwrap();
        let ports = |endpoints: &[Endpoint]| endpoints.iter().map(|e| e.address.port()).collect::<Vec<_>>();
        assert_eq!(ports(&file.customer), [7101, 7102, 7103, 7104, 7105]);
        assert_eq!(ports(&file.product), [7201, 7202, 7203, 7204, 7205]);
        assert_eq!(ports(&file.seller), [8101, 8102, 8103, 8104]);
        assert_eq!(ports(&file.buyer), [8201, 8202, 8203, 8204]);
        assert_eq!(file.financial.address.port(), 8000);
        file.validate().unwrap();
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
        let addresses = |file: &ClusterFile| file.host_ports().map(|(_, _, at)| at).collect::<Vec<_>>();
        assert!(addresses(&one).iter().all(|address| !addresses(&other).contains(address)));
        check_free(one.host_ports().map(|(_, name, address)| (name, address))).await.unwrap();
    }

    #[tokio::test]
    async fn a_taken_port_is_reported_with_the_process_that_needs_it() {
        let holder = TcpListener::bind(local(0)).unwrap();
        let address = holder.local_addr().unwrap();
        let error = check_free([("seller-1", address.into())].into_iter()).await.unwrap_err().to_string();
        assert!(
            error.contains(&format!("port {} is taken, and seller-1 needs it", address.port())),
            "{error}"
        );
    }

    #[test]
    fn loopback_is_local_and_a_documentation_address_is_not() {
        assert!(is_local(&local(7101).into()));
        assert!(!is_local(&HostPort::from(([192, 0, 2, 17], 7101))));
    }
}
