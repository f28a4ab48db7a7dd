//! `bench load`: one kind of call, as many as will go.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use agora_process::{ClusterFile, Endpoint, LogStore, Shutdown};
use anyhow::{Context, bail};
use clap::{ArgGroup, Args};
use futures::future::{OptionFuture, join_all};
use indicatif::{ProgressBar, ProgressStyle};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::compare::{CONFIDENCE, cautions, table};
use crate::bench::compare::{Figures, compare};
use crate::bench::load::{
    Conditions, Kill, Killed, Market, Measured, Op, Pace, Report, Snapshot, Successes, Target, Timing, Wares,
    Ways, come_to_rest, prepare, run,
};
use crate::bench::rtt::Rtt;
use crate::bench::site::Site;
use crate::cli::{INTERRUPTED, interrupted, listen};

/// Instead of a name.
const EACH_NODE: &str = "each";
/// Clients that make the writes beside a measurement.
const WRITERS_BESIDE: usize = 64;
/// The messages of a slow node come up to so many milliseconds late.
const SLOW_MS_MAX: u64 = 25;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("other").multiple(true).conflicts_with_all(["data", "config"])))]
pub struct LoadArgs {
    /// The service under load.
    #[arg(long)]
    target: Target,
    /// The workload.
    #[arg(long, default_value = "write")]
    op: Op,
    /// Concurrent clients, each with one call in flight.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    clients: u32,
    /// Size in bytes of the item names that clients list: for `--op listing`, and for the setup of `--target
    /// product` without `--items`. The name is the largest stored value, at most 32 characters [default: 32]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=Wares::NAME_BYTES_MAX as i64))]
    value_bytes: Option<u32>,
    /// Preload this many items, shared by all clients (product) [default: a few per client].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=5_000_000), conflicts_with = "down")]
    items: Option<u32>,
    /// Kill a process this long into the measurement, as in `leader@5s` or `buyer-2@1500ms`; `leader` is the
    /// product leader or the customer sequencer. Needs a temporary cluster or --data.
    #[arg(long, value_name = "WHO@TIME", conflicts_with = "config")]
    kill: Option<Kill>,
    /// Open-loop rate in calls per second; latency is measured from each call's scheduled time [default:
    /// closed loop]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// Background writes per second from extra clients. Only their errors and resource use are counted.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    writes_beside: Option<u32>,
    /// Repeat the measurement this many times on the same cluster and report medians.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100), conflicts_with = "kill")]
    runs: u16,
    /// Measurement time in seconds.
    #[arg(long, value_name = "S", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Warm-up time in seconds.
    #[arg(long, value_name = "S", default_value_t = 2, value_parser = clap::value_parser!(u64).range(0..=3_600))]
    warmup: u64,
    /// Connections to each database node, which the clients share.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=256))]
    connections: u32,
    /// Call only this database node, like `customer-2`; `each` measures every node in turn on the same
    /// cluster [default: round-robin, and the leader for product writes]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Kill this node before the run; with --data it stays down afterwards.
    #[arg(long, value_name = "NAME", conflicts_with = "config")]
    down: Option<String>,
    /// Delay this customer node's messages to its peers by up to 25 ms each. Temporary cluster only.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["data", "config"])]
    slow: Option<String>,
    /// Round-trip time to add between database nodes, in milliseconds. Temporary cluster only.
    #[arg(long, value_name = "MS", default_value_t, conflicts_with_all = ["data", "config"])]
    rtt: Rtt,
    /// Log store of the product nodes. Temporary cluster only.
    #[arg(long, value_name = "STORE", default_value = "sled", conflicts_with_all = ["data", "config"])]
    log: LogStore,
    /// Measure the cluster running on this data directory [default: a temporary cluster on free ports]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Measure the running cluster of this cluster file.
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    config: Option<PathBuf>,
    /// Also write the result as JSON to this file (- for standard output); a list for several runs or nodes.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Compare with another build's `agora` or `cluster` program, in interleaved runs on a second cluster.
    /// Ratios are this build divided by that one. A verdict needs several --runs.
    #[arg(long, value_name = "PROGRAM", group = "other")]
    against: Option<PathBuf>,
    /// Compare with a second cluster that uses this value for --items.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=5_000_000), group = "other", requires = "items")]
    against_items: Option<u32>,
    /// Compare with a second cluster that uses this value for --log.
    #[arg(long, value_name = "STORE", group = "other")]
    against_log: Option<LogStore>,
    /// Write the second cluster's result as JSON to this file, for `agora bench compare`.
    #[arg(long, value_name = "FILE", requires = "other")]
    against_json: Option<PathBuf>,
}

impl LoadArgs {
    /// Whether the cluster that is measured is on this machine for certain.
    pub fn is_beside_its_cluster(&self) -> bool {
        self.config.is_none()
    }
}

pub async fn load(args: LoadArgs) -> anyhow::Result<ExitCode> {
    if !args.target.offers(args.op) {
        let offering = [Target::Product, Target::Rest].into_iter().filter(|target| target.offers(args.op));
        let names: Vec<_> = offering.map(Target::as_str).collect();
        bail!(
            "--op {} is not for --target {}; it is for --target {}",
            args.op.as_str(),
            args.target.as_str(),
            names.join(" or ")
        );
    }
    if args.items.is_some() && args.target != Target::Product {
        bail!("--items is for --target product");
    }
    let puts_on_sale = args.op == Op::Listing || (args.target == Target::Product && args.items.is_none());
    if args.value_bytes.is_some() && !puts_on_sale {
        bail!("--value-bytes is for --op listing, and for --target product without --items");
    }
    if args.kill.as_ref().is_some_and(|kill| !kill.is_within(Duration::from_secs(args.seconds))) {
        bail!("--kill comes after the measurement, which takes {} s: see --seconds", args.seconds);
    }
    if args.kill.is_some() && args.node.as_deref() == Some(EACH_NODE) {
        bail!("--kill needs a single measurement: name one node with --node");
    }
    if args.against_json.as_ref().is_some_and(|file| file.as_os_str() == super::STANDARD_OUTPUT) {
        bail!("--against-json takes a file: standard output is for this build's result");
    }
    let shutdown = listen()?;
    let stop = &shutdown.stop;
    let builds = match on_sites(&args, &shutdown).await {
        Ok(builds) => builds,
        Err(_) if stop.is_cancelled() => return Ok(interrupted()),
        Err(error) => return Err(error),
    };
    let json = args.json.as_deref();
    match &builds[..] {
        [own, other] if !other.is_empty() => {
            let what = if args.against.is_some() { "build" } else { "cluster" };
            super::say(json, &format!("the other {what}:"));
            tell(&args, other, args.against_json.as_deref())?;
            super::say(json, &format!("this {what}:"));
            tell(&args, own, json)?;
            let figures = |reports| serde_json::to_value(reports).and_then(Figures::read);
            let (other, own) = (figures(other)?, figures(own)?);
            super::say(
                json,
                &(table(&compare(&other, &own, CONFIDENCE), CONFIDENCE) + &cautions(&other, &own)),
            );
        }
        builds => builds.first().map_or(Ok(()), |own| tell(&args, own, json))?,
    }
    if stop.is_cancelled() {
        return Ok(ExitCode::from(INTERRUPTED));
    }
    match builds.iter().flatten().filter(|report| report.ops == 0).count() {
        0 => Ok(ExitCode::SUCCESS),
        runs => bail!(
            "no call succeeded in {runs} of the runs; their latencies show as 0 and are excluded from the ratios"
        ),
    }
}

/// Tells the runs of one build, and writes them into this file.
fn tell(args: &LoadArgs, reports: &[Report], file: Option<&Path>) -> anyhow::Result<()> {
    let is_one = args.runs == 1 && args.node.as_deref() != Some(EACH_NODE);
    match reports {
        [report] if is_one => {
            super::say(args.json.as_deref(), &report.text());
            super::write_json(file, report)
        }
        reports => {
            super::say(args.json.as_deref(), &lines(reports, usize::from(args.runs)).join("\n"));
            super::write_json(file, &reports)
        }
    }
}

/// A line for each report; and one for each node's medians, if it was measured more than once.
fn lines(reports: &[Report], runs: usize) -> Vec<String> {
    let of_node = |reports: &[Report]| {
        let medians = (reports.len() > 1).then(|| Report::medians(reports));
        reports.iter().map(Report::line).chain(medians).collect::<Vec<_>>()
    };
    reports.chunks(runs.max(1)).flat_map(of_node).collect()
}

/// For this build, and then for the other one if there is one: a report for each node and run.
async fn on_sites(args: &LoadArgs, shutdown: &Shutdown) -> anyhow::Result<Vec<Vec<Report>>> {
    let other = args.against.as_deref().map(super::program).transpose()?;
    let mut sites = vec![match (&args.data, &args.config) {
        (None, None) => start(args, None, args.log, shutdown).await?,
        (Some(data), _) => Site::running_on(data).await?,
        (None, Some(config)) => Site::of_file(config)?,
    }];
    let measured = async {
        if other.is_some() || args.against_items.is_some() || args.against_log.is_some() {
            sites.push(start(args, other, args.against_log.unwrap_or(args.log), shutdown).await?);
        }
        tokio::select! {
            measured = measure_all(args, &sites, &shutdown.stop) => measured,
            () = shutdown.hurry.cancelled() => bail!("interrupted"),
        }
    };
    let measured = measured.await;
    join_all(sites.into_iter().map(Site::stop)).await;
    measured
}

/// A cluster of its own, of this program or of another one, with a slow node if there is to be one.
async fn start(
    args: &LoadArgs,
    program: Option<PathBuf>,
    log: LogStore,
    shutdown: &Shutdown,
) -> anyhow::Result<Site> {
    let site = Site::start_with_rtt(shutdown, args.rtt, |options| {
        options.program = program;
        options.file.log.product = log;
        let Some(slow) = &args.slow else { return };
        let mut view = options.file.clone();
        view.links.delay_ms_max = SLOW_MS_MAX;
        options.views.insert(slow.clone(), view);
    });
    site.await
}

async fn measure_all(
    args: &LoadArgs,
    sites: &[Site],
    stop: &CancellationToken,
) -> anyhow::Result<Vec<Vec<Report>>> {
    let nodes = nodes(args, &sites.first().context("there is no cluster")?.file)?;
    let mut builds = Vec::new();
    for (site, items) in sites.iter().zip([args.items, args.against_items.or(args.items)]) {
        builds.push((site, set_up(args, site, items, stop).await?, Vec::new()));
    }
    let twin = (sites.len() > 1).then(|| Uuid::new_v4().to_string());
    let runs = nodes.iter().flat_map(|node| std::iter::repeat_n(node, args.runs.into()));
    let mut is_first = true;
    'runs: for (run, node) in runs.enumerate() {
        let mut in_turn: Vec<_> = builds.iter_mut().collect();
        // Which one comes first changes from run to run, so that neither always finds the warmer machine.
        if run % 2 == 1 {
            in_turn.reverse();
        }
        for (site, wares, reports) in in_turn {
            // Or what the one that was busy last has put off would be done in this one's time.
            for other in sites.iter().filter(|other| !std::ptr::eq(*other, *site)) {
                let within = Duration::from_secs(args.seconds) * 2;
                stop.run_until_cancelled(come_to_rest(other, within)).await.transpose()?;
            }
            let measured = measure(args, site, (node.clone(), wares.clone()), stop).await;
            // One that was cut short tells something if it is the only one, and would spoil the medians of others.
            if !stop.is_cancelled() || is_first {
                reports.push(Report { twin: twin.clone(), ..measured? });
            }
            is_first = false;
            if stop.is_cancelled() {
                break 'runs;
            }
        }
    }
    Ok(builds.into_iter().map(|(_, _, reports)| reports).collect())
}

/// Brings about what is to be so in all runs, and tells what there is to call for.
async fn set_up(
    args: &LoadArgs,
    site: &Site,
    items: Option<u32>,
    stop: &CancellationToken,
) -> anyhow::Result<Wares> {
    if let Some(slow) = &args.slow {
        position(slow, &site.file.customer)?;
    }
    if let Some(down) = &args.down {
        site.kill(down, |_| {}).await?;
    }
    let market = match items {
        Some(items) => Some(fill(args, site, items, stop).await?),
        None => None,
    };
    Ok(Wares { name_bytes: args.value_bytes.map_or(Wares::NAME_BYTES, |bytes| bytes as usize), market })
}

/// Puts so many items on sale.
async fn fill(args: &LoadArgs, site: &Site, items: u32, stop: &CancellationToken) -> anyhow::Result<Market> {
    let ways = Ways { connections: args.connections as usize, only_node: None };
    let bar = Cleared(ProgressBar::new(items.into()));
    if let Ok(style) = ProgressStyle::with_template("{wide_bar} {human_pos} of {human_len} items on sale") {
        bar.0.set_style(style);
    }
    tokio::select! {
        filled = Market::fill(&site.file, items as usize, &ways, || bar.0.inc(1)) => filled.context("can't preload the items"),
        () = stop.cancelled() => bail!("interrupted"),
    }
}

/// With all nodes, or only this one.
async fn measure(
    args: &LoadArgs,
    site: &Site,
    (node, wares): (Option<(usize, String)>, Wares),
    stop: &CancellationToken,
) -> anyhow::Result<Report> {
    let clients = args.clients as usize;
    let (only_node, node) = node.unzip();
    let ways = Ways { connections: args.connections as usize, only_node };
    let items = wares.market.as_ref().map(Market::len);
    let prepared = async {
        let writers = match args.writes_beside {
            Some(_) => prepare(site, (args.target, Op::Write), WRITERS_BESIDE, wares.clone(), &ways).await?,
            None => Vec::new(),
        };
        anyhow::Ok((prepare(site, (args.target, args.op), clients, wares, &ways).await?, writers))
    };
    let (prepared, writers) = tokio::select! {
        prepared = prepared => prepared.context("the clients can't be prepared")?,
        () = stop.cancelled() => bail!("interrupted"),
    };
    let timing =
        Timing { warmup: Duration::from_secs(args.warmup), measured: Duration::from_secs(args.seconds) };
    let pace = args.rate.map_or(Pace::Closed, |rate| Pace::Open { per_second: rate.into() });
    let successes = Arc::new(Successes::default());
    let progress = tokio::spawn(show_progress(timing, Arc::clone(&successes)));
    let written = Arc::new(Successes::default());
    let calls = async {
        let outcome = run(prepared, args.op, pace, timing, Arc::clone(&successes), stop).await;
        // Writers that are behind go on, but what they write from here on is beside nothing.
        (outcome, written.count.load(Ordering::Relaxed))
    };
    let writes = OptionFuture::from(args.writes_beside.map(|rate| {
        run(writers, Op::Write, Pace::Open { per_second: rate.into() }, timing, Arc::clone(&written), stop)
    }));
    let ((outcome, written), writes, watched) =
        tokio::join!(calls, writes, watch(args, site, timing, &successes, stop));
    progress.abort();
    let (mut outcome, (before, killed)) = (outcome?, watched?);
    let writes_beside = writes.transpose()?.map(|writes| {
        let errors = writes.errors.iter().map(|(why, count)| (format!("background write: {why}"), *count));
        outcome.errors.extend(errors);
        outcome.per_second(written).round() as u64
    });
    // Calls that were due in time count also when they are answered later, so what they cost does, too.
    let mut after = Snapshot::take(site).await?;
    let killed = killed.map(|(killed, until_then)| {
        after.add_ended(until_then);
        Killed { recovered_us: successes.recovery_us(), slowest_us: successes.slowest_us(), ..killed }
    });
    let ops = outcome.latencies.count();
    let (uses, disk_bytes_per_op) = (after.since(&before, ops), after.disk_bytes_since(&before, ops));
    let (target, op) = (args.target, args.op);
    let conditions = Conditions {
        items,
        writes_beside,
        log: Some(site.file.log.product).filter(|log| *log != LogStore::default()),
        node,
        down: args.down.clone(),
        slow: args.slow.clone(),
        rtt_ms: args.rtt,
    };
    Ok(Report::new(Measured {
        target,
        op,
        clients,
        conditions,
        pace,
        outcome,
        killed,
        uses,
        disk_bytes_per_op,
        steal_percent: after.steal_since(&before),
    }))
}

/// What happens besides the calls: a look at what was used before those that count, and a kill, if one is wished for.
async fn watch(
    args: &LoadArgs,
    site: &Site,
    timing: Timing,
    successes: &Successes,
    stop: &CancellationToken,
) -> anyhow::Result<(Snapshot, Option<(Killed, Snapshot)>)> {
    let start = tokio::time::Instant::now() + timing.warmup;
    tokio::select! {
        () = tokio::time::sleep_until(start) => {}
        () = stop.cancelled() => {}
    }
    let before = Snapshot::take(site).await?;
    let killed = match &args.kill {
        Some(kill) => kill.carry_out(site, args.target, (start, successes), stop).await?,
        None => None,
    };
    Ok((before, killed))
}

/// The nodes that are called one after the other; or none, since all are called in turn.
fn nodes(args: &LoadArgs, file: &ClusterFile) -> anyhow::Result<Vec<Option<(usize, String)>>> {
    let Some(name) = &args.node else { return Ok(vec![None]) };
    let nodes = match args.target {
        Target::Customer => &file.customer,
        Target::Product => &file.product,
        Target::Rest => bail!("--node is for database nodes; the frontends are called round-robin"),
    };
    let is_up = |node: &Endpoint| Some(&node.name) != args.down.as_ref();
    if name == EACH_NODE {
        let each = nodes.iter().enumerate().filter(|(_, node)| is_up(node));
        return Ok(each.map(|(index, node)| Some((index, node.name.clone()))).collect());
    }
    let index = position(name, nodes)?;
    if !nodes.get(index).is_some_and(is_up) {
        bail!("{name} can't be called while it is down");
    }
    Ok(vec![Some((index, name.clone()))])
}

fn position(name: &str, nodes: &[Endpoint]) -> anyhow::Result<usize> {
    nodes.iter().position(|node| node.name == name).with_context(|| {
        let known: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
        format!("unknown node \"{name}\"; expected one of {}", known.join(", "))
    })
}

async fn show_progress(timing: Timing, successes: Arc<Successes>) {
    let whole = timing.warmup + timing.measured;
    let bar = ProgressBar::new(whole.as_millis() as u64);
    if let Ok(style) = ProgressStyle::with_template("{wide_bar} {msg}") {
        bar.set_style(style);
    }
    let begun = Instant::now();
    // Whoever draws it drops it: the bar is cleared when this task is aborted.
    let bar = Cleared(bar);
    let mut before = 0;
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let count = successes.count.load(Ordering::Relaxed);
        bar.0.set_position(begun.elapsed().min(whole).as_millis() as u64);
        let message = if begun.elapsed() < timing.warmup {
            "warming up".into()
        } else {
            format!("{} /s", (count - before) * 2)
        };
        bar.0.set_message(message);
        before = count;
    }
}

struct Cleared(ProgressBar);

impl Drop for Cleared {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
