//! TCP proxies that cut or throttle the links between members.
//!
//! A cut direction stops forwarding until it heals. The connection stays open, as under total packet loss.
#![allow(dead_code, clippy::unwrap_used, reason = "each test uses a part of it, and may fail")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;

/// All links of a group.
#[derive(Default)]
pub struct Network {
    pub relays: Vec<Relay>,
}

/// The proxy through which `from` dials `to`.
pub struct Relay {
    pub address: SocketAddr,
    pub from: usize,
    pub to: usize,
    forward: watch::Sender<bool>,
    reverse: watch::Sender<bool>,
    /// Forward and reverse.
    bottlenecks: [Bottleneck; 2],
    carried: Arc<AtomicUsize>,
    accepting: JoinHandle<()>,
}

/// Shared by a relay's connections, which take turns packet by packet.
type Bottleneck = Arc<Mutex<Limits>>;

#[derive(Default)]
struct Limits {
    per_byte: Duration,
    break_after: Option<usize>,
    mtu: Option<usize>,
}

const PACKET_BYTES: usize = 4096;

impl Drop for Relay {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl Network {
    /// Blocks traffic in one direction, on connections opened by either side.
    pub fn cut(&self, from: usize, to: usize) {
        self.set(from, to, true);
    }

    /// Limits the bandwidth from each other member to this one.
    pub async fn throttle(&self, to: usize, bits_per_second: u32) {
        for relay in &self.relays {
            for (_, bottleneck) in
                [relay.to, relay.from].iter().zip(&relay.bottlenecks).filter(|(end, _)| **end == to)
            {
                bottleneck.lock().await.per_byte = Duration::from_secs(8) / bits_per_second;
            }
        }
    }

    /// From now on each connection is closed once it has carried this much in one direction.
    pub async fn break_after(&self, bytes: usize) {
        for bottleneck in self.relays.iter().flat_map(|relay| &relay.bottlenecks) {
            bottleneck.lock().await.break_after = Some(bytes);
        }
    }

    /// From now on each new or open connection of this member stalls for good at a larger send.
    pub async fn set_mtu(&self, member: usize, mtu: Option<usize>) {
        let relays = self.relays.iter().filter(|relay| [relay.from, relay.to].contains(&member));
        for bottleneck in relays.flat_map(|relay| &relay.bottlenecks) {
            bottleneck.lock().await.mtu = mtu;
        }
    }

    /// Bytes carried so far, on all connections.
    pub fn carried(&self) -> usize {
        self.relays.iter().map(|relay| relay.carried.load(Ordering::Relaxed)).sum()
    }

    pub fn heal(&self) {
        for relay in &self.relays {
            relay.forward.send_replace(false);
            relay.reverse.send_replace(false);
        }
    }

    fn set(&self, from: usize, to: usize, cut: bool) {
        for relay in &self.relays {
            if (relay.from, relay.to) == (from, to) {
                relay.forward.send_replace(cut);
            }
            if (relay.from, relay.to) == (to, from) {
                relay.reverse.send_replace(cut);
            }
        }
    }
}

impl Relay {
    pub async fn start(from: usize, to: usize, target: SocketAddr) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (forward, reverse) = (watch::channel(false).0, watch::channel(false).0);
        let (is_forward_cut, is_reverse_cut) = (forward.subscribe(), reverse.subscribe());
        let (bottlenecks, carried) = (<[Bottleneck; 2]>::default(), Arc::default());
        let (shared, count) = (bottlenecks.clone(), Arc::clone(&carried));
        let accepting = tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                // If the target is down, close the connection.
                let Ok(far) = TcpStream::connect(target).await else { continue };
                near.set_nodelay(true).unwrap();
                far.set_nodelay(true).unwrap();
                let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
                tokio::spawn(carry(
                    near_in,
                    far_out,
                    is_forward_cut.clone(),
                    Arc::clone(&shared[0]),
                    Arc::clone(&count),
                ));
                tokio::spawn(carry(
                    far_in,
                    near_out,
                    is_reverse_cut.clone(),
                    Arc::clone(&shared[1]),
                    Arc::clone(&count),
                ));
            }
        });
        Relay { address, from, to, forward, reverse, bottlenecks, carried, accepting }
    }
}

async fn carry(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut is_cut: watch::Receiver<bool>,
    bottleneck: Bottleneck,
    carried: Arc<AtomicUsize>,
) {
    let mut total = 0;
    let mut bytes = vec![0; PACKET_BYTES];
    loop {
        // Ends when the network is dropped, or the connection is.
        if is_cut.wait_for(|cut| !cut).await.is_err() {
            return;
        }
        let Ok(count @ 1..) = from.read(&mut bytes).await else { return };
        let limits = bottleneck.lock().await;
        total += count;
        if limits.break_after.is_some_and(|most| total > most) {
            return;
        }
        if limits.mtu.is_some_and(|mtu| count > mtu) {
            drop(limits);
            return std::future::pending().await;
        }
        if !limits.per_byte.is_zero() {
            tokio::time::sleep(limits.per_byte * u32::try_from(count).unwrap()).await;
        }
        drop(limits);
        carried.fetch_add(count, Ordering::Relaxed);
        if is_cut.wait_for(|cut| !cut).await.is_err() || to.write_all(&bytes[..count]).await.is_err() {
            return;
        }
    }
}
