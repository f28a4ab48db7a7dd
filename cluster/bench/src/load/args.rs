//! The flags of `bench load`, and the checks that clap can't express.

use std::path::PathBuf;
use std::time::Duration;

use agora_proto::TimeUnit::Seconds;
use agora_runtime::{ClusterConfig, LogStore};
use anyhow::{Result, bail, ensure};
use clap::{ArgGroup, Args};

use super::kill::Kill;
use crate::clients::{Keys, NAME_BYTES_MAX, Op, Target};
use crate::report::{Output, is_stdout, name};
use crate::runner::{Rtt, position};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("other").multiple(true).conflicts_with_all(["data", "config"])))]
pub struct LoadArgs {
    /// The service under load.
    #[arg(long)]
    pub target: Target,
    /// The workload.
    #[arg(long, default_value = "write")]
    pub op: Op,
    /// The idempotency keys of writes.
    #[arg(long, default_value = "sessions")]
    pub keys: Keys,
    /// Concurrent clients, each with one call in flight.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub clients: u32,
    /// Size in bytes of the item names that clients list: for `--op listing`, and for the setup of `--target
    /// product` without `--items`. The name is the largest stored value, at most 32 characters [default: 32]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=NAME_BYTES_MAX as i64))]
    pub value_bytes: Option<u32>,
    /// Preload this many items, shared by all clients (product) [default: a few per client].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=5_000_000), conflicts_with = "down")]
    pub items: Option<u32>,
    /// All clients of `--op checkout` buy the same item [default: they share 32]
    #[arg(long)]
    pub hot_item: bool,
    /// Kill a process this long into the measurement, as in `leader@5s` or `buyer-2@1500ms`; `leader` is the
    /// product leader or the customer sequencer. Needs a temporary cluster or --data.
    #[arg(long, value_name = "WHO@TIME", conflicts_with = "config")]
    pub kill: Option<Kill>,
    /// Open-loop rate in calls per second; latency is measured from each call's scheduled time [default:
    /// closed loop]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub rate: Option<u32>,
    /// Background writes per second from extra clients. Only their errors and resource use are counted.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub writes_beside: Option<u32>,
    /// Extra clients that log in and out without a pause. Only their rate, errors and resource use are counted.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000), conflicts_with = "writes_beside")]
    pub logins_beside: Option<u32>,
    /// Repeat the measurement this many times on the same cluster and report medians. With several runs or
    /// nodes, the JSON is a list.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100), conflicts_with = "kill")]
    pub runs: u16,
    /// Measurement time.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = |text: &str| Seconds.parse(text, 1.0..=86_400.0))]
    pub seconds: Duration,
    /// Warm-up time. Before the first run, the idle cluster's CPU use is measured for as long.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = |text: &str| Seconds.parse(text, 0.0..=3_600.0))]
    pub warmup: Duration,
    /// Connections to each database node, which the clients share.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub connections: u32,
    /// Call only this database node, like `customer-2`; `each` measures every node in turn on the same
    /// cluster [default: round-robin, and the leader for product writes]
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Kill this node before the run; with --data it stays down afterwards.
    #[arg(long, value_name = "NAME", conflicts_with = "config")]
    pub down: Option<String>,
    /// Delay this customer node's messages to its peers by up to 25 ms each. Temporary cluster only.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["data", "config"])]
    pub slow: Option<String>,
    /// Round-trip time to add between database nodes; a bare number is milliseconds. Temporary cluster only.
    #[arg(long, value_name = "TIME", default_value_t, conflicts_with_all = ["data", "config"])]
    pub rtt: Rtt,
    /// Log store of the product nodes. Temporary cluster only.
    #[arg(long, value_name = "STORE", default_value = "sled", conflicts_with_all = ["data", "config"])]
    pub log: LogStore,
    /// Measure the cluster running on this data directory [default: a temporary cluster on free ports]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Measure the running cluster of this cluster file.
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub output: Output,
    /// Compare with another build's `agora` or `cluster` program, in interleaved runs on a second cluster.
    /// Ratios are this build divided by that one. A verdict needs several --runs.
    #[arg(long, value_name = "PROGRAM", group = "other")]
    pub against: Option<PathBuf>,
    /// Compare with a second cluster that uses this value for --items.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=5_000_000), group = "other", requires = "items")]
    pub against_items: Option<u32>,
    /// Compare with a second cluster that uses this value for --log.
    #[arg(long, value_name = "STORE", group = "other")]
    pub against_log: Option<LogStore>,
    /// Write the second cluster's result as JSON to this file, for `agora bench compare`.
    #[arg(long, value_name = "FILE", requires = "other")]
    pub against_json: Option<PathBuf>,
}

impl LoadArgs {
    pub fn validate(&self) -> Result<()> {
        let LoadArgs { target, op, seconds, .. } = *self;
        if !target.offers(op) {
            let others = if Target::Product.offers(op) { "product or rest" } else { "rest" };
            bail!("--op {} is not for --target {}; it is for --target {others}", name(op), name(target));
        }
        ensure!(self.items.is_none() || target == Target::Product, "--items is for --target product");
        ensure!(!self.hot_item || op == Op::Checkout, "--hot-item is for --op checkout");
        let lists_items = op == Op::Listing || (target == Target::Product && self.items.is_none());
        if self.value_bytes.is_some() && !lists_items {
            bail!("--value-bytes is for --op listing, and for --target product without --items");
        }
        if let Some(kill) = &self.kill {
            let (is_in_time, seconds) = (kill.is_within(seconds), seconds.as_secs_f64());
            ensure!(is_in_time, "--kill comes after the measurement, which takes {seconds} s: see --seconds");
            ensure!(!self.is_for_each_node(), "--kill needs a single measurement: name one node with --node");
        }
        if is_stdout(self.against_json.as_deref()) {
            bail!("--against-json takes a file: standard output is for this build's result");
        }
        Ok(())
    }

    pub(crate) fn is_for_each_node(&self) -> bool {
        self.node.as_deref() == Some("each")
    }

    /// The index and name of each node to measure alone, or a single `None` for the whole group.
    pub fn nodes(&self, config: &ClusterConfig) -> Result<Vec<Option<(usize, String)>>> {
        let Some(name) = &self.node else { return Ok(vec![None]) };
        let nodes = match self.target {
            Target::Customer => &config.customer,
            Target::Product => &config.product,
            Target::Rest => bail!("--node is for database nodes; the frontends are called round-robin"),
        };
        if self.is_for_each_node() {
            let all = nodes.iter().map(|node| node.name.clone()).enumerate();
            return Ok(all.filter(|(_, name)| Some(name) != self.down.as_ref()).map(Some).collect());
        }
        let index = position(name, nodes)?;
        ensure!(self.node != self.down, "{name} can't be called while it is down");
        Ok(vec![Some((index, name.clone()))])
    }
}
