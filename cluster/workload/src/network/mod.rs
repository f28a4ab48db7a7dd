//! Loopback proxies with which chaos and the benchmarks cut and delay a cluster's links.
//!
//! Each process gets its own cluster file, with a dedicated proxy as the address of each peer. A one-way cut
//! affects that direction on all connections of a pair, whichever side opened them.
//!
//! As with TCP, bytes are never lost or reordered within a connection: a cut either holds them until it heals
//! or breaks the connection. Unlike `agora_net::faults`, proxies need nothing of the processes: they also work with other
//! builds, on the clients' links, and for faults of one direction or one connection.

mod gray;
mod proxy;
pub(crate) mod start;

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

pub(crate) use gray::MTU_BYTES;
pub use gray::{Degraded, Gray};
use proxy::Holes;
pub use proxy::{Cut, Direction, Flow};

type Pair = (String, String);

/// All proxies of a cluster. Connections end when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Network {
    flows: Arc<HashMap<Pair, watch::Sender<Flow>>>,
    /// The active cuts. The worst one on a link determines its state.
    cuts: Arc<Mutex<Vec<Cut>>>,
    holes: Holes,
    /// Pairs of caller and callee.
    calls: Arc<Vec<Pair>>,
    _running: Arc<DropGuard>,
}

impl Network {
    /// Adds a cut to the active ones.
    pub fn inflict(&self, cut: Cut) {
        let mut cuts = self.cuts.lock();
        cuts.push(cut);
        self.update_flows(&cuts);
    }

    /// Removes one cut. Others on the same links stay active.
    pub fn heal(&self, cut: &Cut) {
        let mut cuts = self.cuts.lock();
        if let Some(at) = cuts.iter().position(|other| other == cut) {
            cuts.swap_remove(at);
        }
        self.update_flows(&cuts);
    }

    /// Undoes every cut.
    pub fn heal_all(&self) {
        let mut cuts = self.cuts.lock();
        cuts.clear();
        self.update_flows(&cuts);
    }

    fn update_flows(&self, cuts: &[Cut]) {
        for ((from, to), sender) in self.flows.iter() {
            let worst = cuts.iter().filter(|cut| cut.hits(from, to)).map(|cut| cut.flow).max();
            let worst = worst.unwrap_or_default();
            sender.send_if_modified(|flow| std::mem::replace(flow, worst) != worst);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::{Ipv4Addr, SocketAddr};
    use std::time::Duration;

    use agora_runtime::ClusterConfig;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::start::{Callers, Proxies};
    use super::*;

    const SOON: Duration = Duration::from_millis(100);
    /// Generous: the machine may be busy.
    const LATE: Duration = Duration::from_secs(60);

    /// A cluster of which only customer-2 listens, and answers each byte with the next one.
    async fn network() -> (Network, SocketAddr) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut port = 1;
        let mut file = ClusterConfig::standard("data".into(), || {
            port += 1;
            (Ipv4Addr::LOCALHOST, port).into()
        });
        file.customer[1].address = listener.local_addr().unwrap().into();
        tokio::spawn(async move {
            while let Ok((mut caller, _)) = listener.accept().await {
                tokio::spawn(async move {
                    while let Ok(byte) = caller.read_u8().await {
                        caller.write_u8(byte + 1).await.unwrap();
                    }
                });
            }
        });
        let Proxies { network, views, .. } = Proxies::start(&file, Callers::Processes).await.unwrap();
        assert_eq!(views["customer-1"].customer[0], file.customer[0], "one's own address stays as it is");
        assert_eq!(views["customer-1"].product, file.product, "customer nodes do not call product nodes");
        assert_ne!(views["buyer-1"].financial.members[0].address, file.financial.members[0].address);
        views["customer-1"].validate().unwrap();
        (network, views["customer-1"].customer[1].address.to_string().parse().unwrap())
    }

    #[tokio::test]
    async fn each_choice_of_callers_gets_its_views() {
        let file = ClusterConfig::standard("data".into(), || (Ipv4Addr::LOCALHOST, 1).into());
        assert_eq!(Proxies::start(&file, Callers::Groups).await.unwrap().views.len(), 11);
        assert_eq!(Proxies::start(&file, Callers::Processes).await.unwrap().views.len(), 19);
        let Proxies { views, outside, .. } = Proxies::start(&file, Callers::All).await.unwrap();
        assert_eq!((views.len(), outside.financial), (19, file.financial));
        assert_ne!(outside.buyer, file.buyer);
    }

    async fn ask(connection: &mut TcpStream, byte: u8) -> io::Result<u8> {
        connection.write_u8(byte).await?;
        connection.read_u8().await
    }

    #[tokio::test]
    async fn a_stalled_link_delivers_its_bytes_when_healed() {
        let (network, address) = network().await;
        let mut connection = TcpStream::connect(address).await.unwrap();
        assert_eq!(ask(&mut connection, 1).await.unwrap(), 2);
        for direction in [Direction::Both, Direction::Deaf, Direction::Mute] {
            let cut = Cut::of("customer-2", direction, Flow::Stalled);
            network.inflict(cut.clone());
            assert!(timeout(SOON, ask(&mut connection, 5)).await.is_err());
            network.heal(&cut);
            assert_eq!(timeout(LATE, connection.read_u8()).await.unwrap().unwrap(), 6);
        }
    }

    #[tokio::test]
    async fn a_broken_link_ends_its_connections_and_takes_no_new_ones_until_it_heals() {
        let (network, address) = network().await;
        let mut connection = TcpStream::connect(address).await.unwrap();
        assert_eq!(ask(&mut connection, 1).await.unwrap(), 2);
        let cut = Cut::of("customer-1", Direction::Both, Flow::Broken);
        network.inflict(cut.clone());
        assert!(timeout(LATE, connection.read_u8()).await.unwrap().is_err());
        let mut connection = TcpStream::connect(address).await.unwrap();
        assert!(timeout(LATE, ask(&mut connection, 1)).await.unwrap().is_err());
        network.heal(&cut);
        let mut connection = TcpStream::connect(address).await.unwrap();
        assert_eq!(timeout(LATE, ask(&mut connection, 1)).await.unwrap().unwrap(), 2);
    }

    #[tokio::test]
    async fn a_cut_leaves_other_links_open() {
        let (network, address) = network().await;
        network.inflict(Cut::of("customer-3", Direction::Both, Flow::Stalled));
        let only_to = |peer: &str| Cut {
            peer: Some(peer.into()),
            ..Cut::of("customer-2", Direction::Both, Flow::Stalled)
        };
        network.inflict(only_to("customer-4"));
        let mut connection = TcpStream::connect(address).await.unwrap();
        assert_eq!(timeout(LATE, ask(&mut connection, 1)).await.unwrap().unwrap(), 2);
        network.inflict(only_to("customer-1"));
        assert!(timeout(SOON, ask(&mut connection, 5)).await.is_err());
    }

    /// Whether a send of this size is answered in time.
    async fn passes(connection: &mut TcpStream, bytes: usize, within: Duration) -> bool {
        connection.write_all(&vec![0; bytes]).await.unwrap();
        timeout(within, connection.read_exact(&mut vec![0; bytes])).await.map(Result::unwrap).is_ok()
    }

    async fn stalls_reach(fault: &Degraded, count: usize) {
        let reached = async {
            while fault.stalls() != count {
                tokio::time::sleep(SOON).await;
            }
        };
        timeout(LATE, reached).await.unwrap();
    }

    #[tokio::test]
    async fn a_black_hole_stalls_old_and_new_connections_for_good_at_a_large_send() {
        let (network, address) = network().await;
        let connect = async || TcpStream::connect(address).await.unwrap();
        let mut old = connect().await;
        let _elsewhere = network.degrade("customer-2", Gray::BlackHoleClients, 0);
        assert!(passes(&mut old, 1401, LATE).await);
        let hole = network.degrade("customer-2", Gray::BlackHoleIn, 0);
        for connection in [&mut old, &mut connect().await] {
            assert!(passes(connection, 1400, LATE).await);
            assert!(!passes(connection, 1401, SOON).await);
        }
        stalls_reach(&hole, 2).await;
        drop(hole);
        assert!(!passes(&mut old, 1, SOON).await);
        assert!(passes(&mut connect().await, 1401, LATE).await);
    }

    #[tokio::test]
    async fn one_stalled_connection_leaves_the_next_alone() {
        let (network, address) = network().await;
        let fault = network.degrade("customer-2", Gray::StalledConnection, 0);
        assert!(!passes(&mut TcpStream::connect(address).await.unwrap(), 1, SOON).await);
        stalls_reach(&fault, 1).await;
        assert!(passes(&mut TcpStream::connect(address).await.unwrap(), 1401, LATE).await);
    }

    #[tokio::test]
    async fn a_partial_partition_cuts_some_peers_but_never_all() {
        let (network, _) = network().await;
        let links_cut = [0, 1, 2, 3].map(|pick| {
            let _fault = network.degrade("product-1", Gray::PartialPartition, pick);
            network.flows.values().filter(|flow| *flow.borrow() == Flow::Stalled).count() / 2
        });
        assert_eq!(links_cut, [3, 2, 1, 3]);
    }

    fn flow(network: &Network, from: &str, to: &str) -> Flow {
        *network.flows[&(from.to_owned(), to.to_owned())].borrow()
    }

    #[tokio::test]
    async fn the_worst_cut_wins_and_cuts_heal_independently() {
        let (network, _) = network().await;
        let both = |process, flow| Cut::of(process, Direction::Both, flow);
        let one_way =
            Cut { peer: Some("customer-2".into()), ..Cut::of("customer-1", Direction::Mute, Flow::Stalled) };
        let late = both("customer-1", Flow::Delayed(SOON));
        let (isolated, broken) = (both("customer-1", Flow::Stalled), both("customer-2", Flow::Broken));
        let link =
            || (flow(&network, "customer-1", "customer-2"), flow(&network, "customer-2", "customer-1"));
        for cut in [&isolated, &broken, &late, &isolated] {
            network.inflict(cut.clone());
        }
        assert_eq!(link(), (Flow::Broken, Flow::Broken));
        network.heal(&broken);
        assert_eq!(link(), (Flow::Stalled, Flow::Stalled), "customer-1 is isolated still");
        network.heal(&isolated);
        assert_eq!(link(), (Flow::Stalled, Flow::Stalled), "it was isolated twice");
        network.heal(&isolated);
        assert_eq!(link(), (Flow::Delayed(SOON), Flow::Delayed(SOON)));
        network.inflict(one_way.clone());
        assert_eq!(link(), (Flow::Stalled, Flow::Delayed(SOON)));
        network.heal(&late);
        assert_eq!(link(), (Flow::Stalled, Flow::Open));
        assert_eq!(flow(&network, "customer-1", "customer-3"), Flow::Open);
        network.heal(&one_way);
        assert!(network.flows.values().all(|flow| *flow.borrow() == Flow::Open));
    }
}
