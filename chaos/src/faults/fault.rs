//! Faults and their targets.

use std::fmt;
use std::time::Duration;

use agora_net::faults::LinkFaults;
use agora_runtime::Role;
use agora_workload::network::{Direction, Flow};
use serde::Serialize;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// kill -9, and a restart later.
    Kill,
    /// SIGTERM, and a restart later.
    Terminate,
    /// SIGSTOP, and SIGCONT later.
    Pause,
    /// Traffic stalls in both directions, but connections stay open.
    Isolate,
    /// Connections break, and new ones fail.
    Disconnect,
    /// Inbound traffic stalls.
    Deafen,
    /// Outbound traffic stalls.
    Mute,
    /// Traffic is delayed in both directions.
    Slow,
    /// A partial partition: only the link between two processes is cut.
    CutLink,
    /// One direction of one link is cut.
    CutOneWay,
    /// kill -9, its data directory is deleted, and a restart later.
    Wipe,
    /// kill -9 of all nodes of a database at once, and a restart of all.
    KillAll,
    /// kill -9 of all processes at once, as when the power fails, and a restart of all.
    KillEverything,
    /// Its clock is an hour ahead.
    ClockAhead,
    /// Its clock is an hour behind.
    ClockBehind,
    /// Disk syncs are slow.
    SlowDisk,
    /// Disk syncs take long enough to count as a stall.
    StuckDisk,
    /// The disk is full. The process exits, and is restarted afterwards.
    FullDisk,
    /// Messages between customer nodes are dropped, duplicated, delayed and reordered.
    BadLinks,
    /// A rolling restart of one role's processes.
    Roll,
}

/// The one-way delay of [`Fault::Slow`].
const LINK_DELAY: Duration = Duration::from_millis(25);

/// How a fault is injected.
#[derive(Clone, Copy, Debug)]
pub(super) enum Means {
    Kill,
    Terminate,
    Pause,
    Wipe,
    /// Through the link proxies.
    Links(Direction, Flow),
    /// By the launcher's orders for the process's messages.
    Messages(LinkFaults),
    /// By these contents of the process's sabotage file.
    Sabotage(&'static str),
}

impl Fault {
    pub(super) fn means(self) -> Means {
        match self {
            Fault::Kill | Fault::KillAll | Fault::KillEverything => Means::Kill,
            Fault::Terminate | Fault::Roll => Means::Terminate,
            Fault::Pause => Means::Pause,
            Fault::Wipe => Means::Wipe,
            Fault::Isolate | Fault::CutLink => Means::Links(Direction::Both, Flow::Stalled),
            Fault::Disconnect => Means::Links(Direction::Both, Flow::Broken),
            Fault::Deafen => Means::Links(Direction::Deaf, Flow::Stalled),
            Fault::Mute | Fault::CutOneWay => Means::Links(Direction::Mute, Flow::Stalled),
            Fault::Slow => Means::Links(Direction::Both, Flow::Delayed(LINK_DELAY)),
            Fault::ClockAhead => Means::Sabotage("clock_ms=3600000"),
            Fault::ClockBehind => Means::Sabotage("clock_ms=-3600000"),
            Fault::SlowDisk => Means::Sabotage("sync_ms=40"),
            // A customer node leaves the roster when a sync takes more than a second.
            Fault::StuckDisk => Means::Sabotage("sync_ms=1500"),
            Fault::BadLinks => {
                Means::Messages(LinkFaults { loss: 0.2, duplication: 0.2, delay_ms_max: 40, seed: 0 })
            }
            Fault::FullDisk => Means::Sabotage("full=yes"),
        }
    }

    /// Whether this is a process fault, rather than a network, disk or clock fault.
    pub(super) fn is_of_process(self) -> bool {
        !matches!(self.means(), Means::Links(..) | Means::Messages(_) | Means::Sabotage(_))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Fault::Kill => "killed",
            Fault::Terminate => "sent SIGTERM",
            Fault::Pause => "paused",
            Fault::Isolate => "isolated",
            Fault::Disconnect => "disconnected",
            Fault::Deafen => "cut off inbound",
            Fault::Mute => "cut off outbound",
            Fault::Slow => "slowed down",
            Fault::CutLink => "cut off from a peer",
            Fault::CutOneWay => "cut off from a peer, one way",
            Fault::Wipe => "killed and wiped",
            Fault::KillAll => "killed with its whole group",
            Fault::KillEverything => "killed with the whole cluster",
            Fault::ClockAhead => "an hour ahead",
            Fault::ClockBehind => "an hour behind",
            Fault::SlowDisk => "on a slow disk",
            Fault::StuckDisk => "on a stalled disk",
            Fault::BadLinks => "on lossy links",
            Fault::FullDisk => "on a full disk",
            Fault::Roll => "in a rolling restart",
        })
    }
}

/// The processes that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// Some buyer frontend.
    BuyerFrontend,
    /// Some seller frontend.
    SellerFrontend,
    /// The leader of the product group.
    ProductLeader,
    /// A product follower.
    ProductFollower,
    /// Some customer node.
    CustomerNode,
    /// The customer node that owns the next slot.
    CustomerSequencer,
    /// All product nodes.
    ProductGroup,
    /// All customer nodes.
    CustomerGroup,
    /// All buyer frontends.
    BuyerFrontends,
    /// All seller frontends.
    SellerFrontends,
    /// A link between two product nodes.
    ProductLink,
    /// A link between two customer nodes.
    CustomerLink,
    /// The largest minority of product nodes: two of five.
    ProductMinority,
    /// The largest minority of customer nodes.
    CustomerMinority,
    /// Some member of the financial service.
    Financial,
    /// All processes of the cluster.
    Everything,
}

/// How many processes a target covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Count {
    One,
    /// The two ends of a link.
    Two,
    Minority,
    All,
}

impl Target {
    pub(super) fn count(self) -> Count {
        use Target::{BuyerFrontends, CustomerGroup, Everything, ProductGroup, SellerFrontends};
        match self {
            ProductGroup | CustomerGroup | BuyerFrontends | SellerFrontends | Everything => Count::All,
            Target::ProductMinority | Target::CustomerMinority => Count::Minority,
            Target::ProductLink | Target::CustomerLink => Count::Two,
            _ => Count::One,
        }
    }

    /// The target's role, or `None` for all roles.
    #[must_use]
    pub fn role(self) -> Option<Role> {
        Some(match self {
            Target::BuyerFrontend | Target::BuyerFrontends => Role::Buyer,
            Target::SellerFrontend | Target::SellerFrontends => Role::Seller,
            Target::ProductLeader
            | Target::ProductFollower
            | Target::ProductGroup
            | Target::ProductLink
            | Target::ProductMinority => Role::Product,
            Target::CustomerNode
            | Target::CustomerSequencer
            | Target::CustomerGroup
            | Target::CustomerLink
            | Target::CustomerMinority => Role::Customer,
            Target::Financial => Role::Financial,
            Target::Everything => return None,
        })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Target::BuyerFrontend => "a buyer frontend",
            Target::SellerFrontend => "a seller frontend",
            Target::ProductLeader => "the product leader",
            Target::ProductFollower => "a product follower",
            Target::CustomerNode => "a customer node",
            Target::CustomerSequencer => "the customer sequencer",
            Target::ProductGroup => "all product nodes",
            Target::CustomerGroup => "all customer nodes",
            Target::ProductMinority => "a minority of the product nodes",
            Target::CustomerMinority => "a minority of the customer nodes",
            Target::Financial => "a member of the financial service",
            Target::BuyerFrontends => "all buyer frontends",
            Target::SellerFrontends => "all seller frontends",
            Target::ProductLink => "a link between product nodes",
            Target::CustomerLink => "a link between customer nodes",
            Target::Everything => "everything",
        })
    }
}
