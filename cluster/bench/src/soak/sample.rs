//! The flags of a soak run, and what it observes: each node's memory, disk and log over time, and the final state.

use std::fmt;
use std::time::Duration;

use agora_admin::{ProcessStatus, out};
use agora_proto::parse_time;
use agora_runtime::Log;
use clap::Args;
use serde::Serialize;

use crate::host;
use crate::report::Output;

#[derive(Debug, Default, Args)]
pub struct SoakArgs {
    /// The customer node to take down. It is later restarted and must catch up under load.
    #[arg(long, value_name = "NAME", default_value = "customer-3")]
    pub down: String,
    /// How long the node stays down.
    #[arg(long, value_name = "TIME", value_parser = parse_time, default_value = "10m")]
    pub time: Duration,
    /// Number of closed-loop writers.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub clients: u32,
    /// Maximum writes per second.
    #[arg(long, default_value_t = 1_000_000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub rate: u32,
    /// Sampling interval for memory and disk use.
    #[arg(long, value_name = "TIME", value_parser = parse_time, default_value = "10s")]
    pub every: Duration,
    /// Time limit for the restarted node to catch up, rejoin the roster and serve calls.
    #[arg(long, value_name = "TIME", value_parser = parse_time, default_value = "5m")]
    pub back_within: Duration,
    /// Log slots retained for the node that is down.
    #[arg(long, value_name = "SLOTS", default_value_t = Log::default().keep_slots, value_parser = clap::value_parser!(u64).range(1..))]
    pub keep_log: u64,
    // Above `log.keep_mebibytes`, since the WAL is freed in whole segments and the state store compacts late.
    #[arg(skip = 64_u64 << 20)]
    pub keep_log_bytes: u64,
    #[command(flatten)]
    pub output: Output,
}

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
