//! Network faults on purpose: partitions, delays, and lost messages. See `docs/console.md`.
//!
//! A launcher gives each of its processes the same [`Faults`], and each process applies them to itself:
//!
//! - The end that dials a connection holds its bytes back, in both directions (`wire`). As with TCP, a cut loses
//!   nothing: what it holds arrives after it heals, unless a timeout has closed the connection.
//! - The broadcast may lose, repeat and reorder whole messages (`messages`), since only it is built for that.
//!
//! Clients and operator commands get no orders, so they reach every process. Without faults, each check is one atomic load.

mod messages;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

pub use messages::{Injector, LinkFaults};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
pub(crate) use wire::Wire;

/// The longest delay. Every timeout of the cluster is shorter.
pub const DELAY_MS_MAX: u64 = 60_000;

/// The faults of a whole cluster, by the names of its processes. The default is none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Faults {
    /// Disjoint sets of processes that reach only each other. All other processes are one more side.
    pub sides: Vec<BTreeSet<String>>,
    /// Processes that every side still reaches.
    pub bystanders: BTreeSet<String>,
    /// How late each process's bytes arrive.
    pub delays_ms: BTreeMap<String, u64>,
    /// What happens to each customer node's messages, on top of its `[links]`.
    pub messages: BTreeMap<String, LinkFaults>,
    /// The customer nodes that lose the first copy of their next `Request` or `Sequence`.
    pub lose_once: BTreeSet<String>,
}

impl Faults {
    /// Makes these processes a side of their own.
    pub fn partition(&mut self, names: BTreeSet<String>) {
        self.sides.iter_mut().for_each(|side| side.retain(|name| !names.contains(name)));
        self.sides.push(names);
        self.sides.retain(|side| !side.is_empty());
    }

    /// Undoes the partitions that separate this process from any other that they do not name.
    pub fn reconnect(&mut self, name: &str) {
        match self.side_of(name) {
            Some(side) => drop(self.sides.remove(side)),
            None => self.sides.clear(),
        }
    }

    /// Sets a process's delay. Zero ends it.
    pub fn delay(&mut self, name: String, ms: u64) {
        self.delays_ms.insert(name, ms);
        self.delays_ms.retain(|_, ms| *ms > 0);
    }

    /// Drops the faults of a process that has left the cluster.
    pub fn forget(&mut self, name: &str) {
        self.sides.iter_mut().for_each(|side| _ = side.remove(name));
        self.sides.retain(|side| !side.is_empty());
        self.delays_ms.remove(name);
        self.messages.remove(name);
    }

    /// Whether no partition lies between two processes.
    pub fn connects(&self, one: &str, other: &str) -> bool {
        self.side_of(one) == self.side_of(other)
            || [one, other].iter().any(|it| self.bystanders.contains(*it))
    }

    fn side_of(&self, name: &str) -> Option<usize> {
        self.sides.iter().position(|side| side.contains(name))
    }

    /// Each fault in words, after the processes that it names.
    pub fn describe(&self) -> Vec<(Vec<&str>, String)> {
        let list = |names: &BTreeSet<String>| Vec::from_iter(names.iter().map(String::as_str)).join(", ");
        let cut = match list(&self.bystanders).as_str() {
            "" => "cut off from the other processes".to_owned(),
            reached => format!("cut off from the other processes, but not from {reached}"),
        };
        let mut alike = BTreeMap::<String, Vec<&str>>::new();
        for (name, ms) in &self.delays_ms {
            alike.entry(format!("sending {ms} ms late")).or_default().push(name);
        }
        for (name, faults) in &self.messages {
            alike
                .entry(format!("losing {:.0} % of the messages", faults.loss * 100.0))
                .or_default()
                .push(name);
        }
        let sides = self.sides.iter().map(|side| (side.iter().map(String::as_str).collect(), cut.clone()));
        let all = sides.chain(alike.into_iter().map(|(what, names)| (names, what)));
        all.map(|(names, what): (Vec<_>, _)| (names.clone(), format!("{}: {what}", names.join(", "))))
            .collect()
    }
}

/// What a launcher tells one process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Orders {
    /// The process's own name.
    pub me: String,
    /// The name at each `HOST:PORT`.
    pub names: BTreeMap<String, String>,
    /// The cluster's faults.
    pub faults: Faults,
}

/// A direction on a connection that this process has dialed.
#[derive(Clone, Copy, Debug)]
pub enum Direction {
    /// To the server.
    Out,
    /// From the server.
    In,
}

impl Orders {
    /// `None` while the link is cut.
    fn delay(&self, address: &str, direction: Direction) -> Option<Duration> {
        let server = self.names.get(address).map_or("", String::as_str);
        let sender = match direction {
            Direction::Out => &self.me,
            Direction::In => server,
        };
        let ms = self.faults.delays_ms.get(sender).filter(|_| server != self.me).copied().unwrap_or(0);
        self.faults.connects(&self.me, server).then(|| Duration::from_millis(ms))
    }
}

static HAS_FAULTS: AtomicBool = AtomicBool::new(false);
static LOSES_ONCE: AtomicBool = AtomicBool::new(false);
static ORDERS: LazyLock<watch::Sender<Orders>> = LazyLock::new(watch::Sender::default);

/// Applies these orders to this process from now on, and returns the previous ones.
pub fn obey(orders: Orders) -> Orders {
    if orders.faults.lose_once != ORDERS.borrow().faults.lose_once {
        LOSES_ONCE.store(orders.faults.lose_once.contains(&orders.me), Relaxed);
    }
    HAS_FAULTS.store(orders.faults != Faults::default(), Relaxed);
    ORDERS.send_replace(orders)
}

/// Whether a fault lies between this process and the server at `HOST:PORT`.
#[inline]
fn is_hindered(address: &str) -> bool {
    let is_clear = |direction| ORDERS.borrow().delay(address, direction) == Some(Duration::ZERO);
    HAS_FAULTS.load(Relaxed) && !(is_clear(Direction::Out) && is_clear(Direction::In))
}

/// Waits until bytes that are sent now have crossed the link to the server at `HOST:PORT`.
pub async fn cross(address: &str, direction: Direction) {
    if is_hindered(address) {
        Box::pin(cross_since(Instant::now(), address, direction)).await;
    }
}

async fn cross_since(sent: Instant, address: &str, direction: Direction) {
    let mut orders = ORDERS.subscribe();
    loop {
        let delay = orders.borrow_and_update().delay(address, direction);
        match delay.map(|delay| sent + delay) {
            Some(due) if due <= Instant::now() => return,
            Some(due) => drop(timeout_at(due, orders.changed()).await),
            None => drop(orders.changed().await),
        }
    }
}

#[cfg(test)]
mod tests;
