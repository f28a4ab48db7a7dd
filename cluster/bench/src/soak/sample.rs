//! What a soak run observes: each node's memory, disk and log over time, and the final state.

use std::fmt;
use std::time::Duration;

use agora_admin::{ProcessStatus, out};
use serde::Serialize;

use crate::host;

pub struct Observations {
    pub samples: Vec<Sample>,
    /// From the restart until the victim served calls. `None` if that timed out.
    pub back_after: Option<Duration>,
    /// The victim installed a snapshot.
    pub took_state: bool,
    pub nodes: usize,
    /// The number of replicas with equal checksums, or why the comparison failed.
    pub replicas: Result<usize, String>,
    /// Nodes that exited unexpectedly, and how.
    pub died: Vec<String>,
}

/// The state of the victim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Down,
    CatchingUp,
    Back,
}

#[derive(Clone, Debug, Serialize)]
pub struct Sample {
    pub phase: Phase,
    /// Seconds since the load began.
    pub at_s: f64,
    /// Writes acknowledged so far.
    pub writes: u64,
    pub nodes: Vec<Usage>,
}

/// The values are `None` for a node that is down.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Usage {
    pub node: String,
    pub memory_bytes: Option<u64>,
    pub disk_bytes: Option<u64>,
    pub log_slots: Option<u64>,
    pub applied: Option<u64>,
}

pub type Metric = fn(&Usage) -> Option<u64>;

impl Usage {
    pub fn of(process: &ProcessStatus) -> Usage {
        let log_slots = process.last.zip(process.first).map(|(last, first)| (last + 1).saturating_sub(first));
        Usage {
            node: process.name.clone(),
            memory_bytes: process.pid.and_then(host::resident_bytes),
            disk_bytes: process.disk_bytes,
            log_slots,
            applied: process.applied,
        }
    }
}

impl Sample {
    pub fn of(&self, node: &str) -> Option<&Usage> {
        self.nodes.iter().find(|usage| usage.node == node)
    }

    pub fn max(&self, metric: Metric) -> u64 {
        self.nodes.iter().filter_map(metric).max().unwrap_or(0)
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>6.1} s {:>10} writes ", self.at_s, self.writes)?;
        self.nodes.iter().try_for_each(|usage| match [usage.memory_bytes, usage.disk_bytes] {
            [None, None] => write!(f, "  {}: down", usage.node),
            both => write!(f, "  {}: {}", usage.node, both.map(|it| out::bytes(it.unwrap_or(0))).join(" + ")),
        })
    }
}
