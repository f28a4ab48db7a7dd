//! Gray faults: the victim still looks alive, but part of its work does not get through.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::proxy::Hole;
use super::{Cut, Direction, Flow, Network};

/// The largest send that passes a black hole, as on a tunnel with a wrong MTU.
pub(crate) const MTU_BYTES: usize = 1400;

/// A gray fault of one process. Unless it names clients, it hits the links to the servers that the victim
/// calls: a node's peers, or a frontend's databases and financial service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gray {
    /// Every connection, old or new, stalls for good at its first send over 1,400 bytes.
    BlackHole,
    /// The same towards the victim only.
    BlackHoleIn,
    /// The same from the victim only.
    BlackHoleOut,
    /// The same on the links to its clients.
    BlackHoleClients,
    /// The same on all of its links.
    BlackHoleAll,
    /// The next connection that carries anything stalls for good.
    StalledConnection,
    /// The same for a client's connection.
    StalledClient,
    /// On each link, the next connection with a large send stalls for good. New ones work.
    StalledBulk,
    /// Nothing reaches the victim.
    OneWayIn,
    /// Nothing comes from the victim.
    OneWayOut,
    /// Some of its links are cut, but not all.
    PartialPartition,
    /// It gets little CPU. This is up to its launcher; the links are left alone.
    StarvedCpu,
}

impl Gray {
    /// Every fault.
    pub const ALL: &[Gray] = &[
        Gray::BlackHole,
        Gray::BlackHoleIn,
        Gray::BlackHoleOut,
        Gray::BlackHoleClients,
        Gray::BlackHoleAll,
        Gray::StalledConnection,
        Gray::StalledClient,
        Gray::StalledBulk,
        Gray::OneWayIn,
        Gray::OneWayOut,
        Gray::PartialPartition,
        Gray::StarvedCpu,
    ];

    /// Its name in reports and on command lines.
    pub fn name(self) -> &'static str {
        match self {
            Gray::BlackHole => "black-hole",
            Gray::BlackHoleIn => "black-hole-in",
            Gray::BlackHoleOut => "black-hole-out",
            Gray::BlackHoleClients => "black-hole-clients",
            Gray::BlackHoleAll => "black-hole-all",
            Gray::StalledConnection => "stalled-connection",
            Gray::StalledClient => "stalled-client",
            Gray::StalledBulk => "stalled-bulk",
            Gray::OneWayIn => "one-way-in",
            Gray::OneWayOut => "one-way-out",
            Gray::PartialPartition => "partial-partition",
            Gray::StarvedCpu => "starved-cpu",
        }
    }
}

impl fmt::Display for Gray {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A gray fault in effect. Dropping it heals the links, but not the connections that stalled for good.
#[derive(Debug)]
#[must_use = "the fault ends when this is dropped"]
pub struct Degraded {
    network: Network,
    cuts: Vec<Cut>,
    holes: Vec<Arc<Hole>>,
}

impl Degraded {
    /// How often it has stalled a connection for good.
    pub fn stalls(&self) -> usize {
        self.holes.iter().map(|hole| hole.stalls.load(Ordering::Relaxed)).sum()
    }
}

impl Drop for Degraded {
    fn drop(&mut self) {
        self.cuts.iter().for_each(|cut| self.network.heal(cut));
        self.network.holes.lock().retain(|hole| !self.holes.iter().any(|own| Arc::ptr_eq(own, hole)));
    }
}

impl Network {
    /// Begins a gray fault. `pick` decides how many links a partial partition cuts, and which.
    pub fn degrade(&self, victim: &str, fault: Gray, pick: usize) -> Degraded {
        use Direction::{Both, Deaf, Mute};
        let (servers, clients) = self.neighbours(victim);
        let links = |peers: &[&str], direction| -> Vec<Cut> {
            let all = Cut::of(victim, direction, Flow::Stalled);
            peers.iter().map(|peer| Cut { peer: Some((*peer).to_owned()), ..all.clone() }).collect()
        };
        let (mut cuts, mut holes) = (Vec::new(), Vec::new());
        let mut hole = |links, over_bytes, stalls_max| {
            holes.push(Arc::new(Hole { links, over_bytes, stalls_max, stalls: 0.into() }));
        };
        match fault {
            Gray::BlackHole => hole(links(&servers, Both), MTU_BYTES, usize::MAX),
            Gray::BlackHoleIn => hole(links(&servers, Deaf), MTU_BYTES, usize::MAX),
            Gray::BlackHoleOut => hole(links(&servers, Mute), MTU_BYTES, usize::MAX),
            Gray::BlackHoleClients => hole(links(&clients, Both), MTU_BYTES, usize::MAX),
            Gray::BlackHoleAll => hole(links(&[servers, clients].concat(), Both), MTU_BYTES, usize::MAX),
            Gray::StalledConnection => hole(links(&servers, Both), 0, 1),
            Gray::StalledClient => hole(links(&clients, Both), 0, 1),
            Gray::StalledBulk => servers.chunks(1).for_each(|one| hole(links(one, Both), MTU_BYTES, 1)),
            Gray::OneWayIn => cuts = links(&servers, Deaf),
            Gray::OneWayOut => cuts = links(&servers, Mute),
            Gray::PartialPartition => {
                cuts = links(&servers, Both);
                cuts.rotate_left(pick % servers.len().max(1));
                let spared = 1 + pick % (servers.len().max(2) - 1);
                cuts.truncate(servers.len().saturating_sub(spared));
            }
            Gray::StarvedCpu => {}
        }
        cuts.iter().for_each(|cut| self.inflict(cut.clone()));
        self.holes.lock().extend(holes.iter().cloned());
        Degraded { network: self.clone(), cuts, holes }
    }

    /// The servers that a process calls, and its other callers.
    fn neighbours(&self, process: &str) -> (Vec<&str>, Vec<&str>) {
        let calls = || self.calls.iter().map(|(from, to)| (from.as_str(), to.as_str()));
        let servers: Vec<_> = calls().filter(|(from, _)| *from == process).map(|(_, to)| to).collect();
        let clients = calls().filter(|(from, to)| *to == process && !servers.contains(from));
        let clients = clients.map(|(from, _)| from).collect();
        (servers, clients)
    }
}
