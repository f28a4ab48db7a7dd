//! `bench gray`: the longest gap in writes under each gray fault, relative to a freeze of the same node.
//!
//! Small writes can slip through a black hole, so large ones are timed separately, and the worse gap counts.

use std::fmt;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_launcher::Cluster;
use agora_runtime::ClusterConfig;
use agora_workload::network::{Gray, Network};
use agora_workload::{Canary, Table, connect};
use anyhow::{Context, Result, bail};
use async_trait::async_trait;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use serde::Serialize;
use tokio::time::{sleep, timeout};

use super::group::{Group, POLL_INTERVAL, RECOVERY_TIMEOUT, SETTLE_TIME, Writers};
use crate::report::stats::median_and_max;
use crate::report::{Output, ms, name};
use crate::runner::Runner;
use crate::runner::driver::{Client, Failure, Pace};
use crate::runner::recorder::micros;

const BASELINE: &str = "freeze";
const NOT_RESUMED: &str = "  (did not resume)";
/// Clients for each size of write.
const WRITERS: usize = 3;
/// Leaves CPU for the proxies, and bounds the acks that are kept.
const PACE: Pace = Pace::Think(Duration::from_millis(10));
/// A fault is held at least this long, and then until writes of both sizes succeed.
const HOLD_MIN: Duration = Duration::from_secs(2);
const HOLD_MAX: Duration = Duration::from_secs(60);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// A starved node inflates the measured round trips for this long, and with them the next fault's timeouts.
const RTT_MEMORY: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct GrayArgs {
    /// The group to test [default: both]
    #[arg(long, value_parser = PossibleValuesParser::new(["customer", "product"]).try_map(|it| Group::from_str(&it, false)))]
    target: Option<Group>,
    /// A fault to compare with a freeze; may repeat [default: all]
    #[arg(long, value_parser = PossibleValuesParser::new(Gray::ALL.iter().map(|fault| fault.name())))]
    fault: Vec<String>,
    /// How often each fault is injected.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: u16,
    #[command(flatten)]
    output: Output,
}

impl GrayArgs {
    pub async fn run(&self, runner: &Runner) -> Result<ExitCode> {
        let mut faults = Gray::ALL.to_vec();
        faults.retain(|fault| self.fault.is_empty() || self.fault.iter().any(|name| name == fault.name()));
        let mut samples = Vec::new();
        for &group in
            self.target.as_ref().map_or(&[Group::Customer, Group::Product][..], std::slice::from_ref)
        {
            let (cluster, network, config) = runner.start_proxied(group.role()).await?;
            let writers = runner.interruptible(start_writers(&config, group)).await?;
            for round in 0..self.rounds.into() {
                for fault in std::iter::once(None).chain(faults.iter().copied().map(Some)) {
                    let sample = measure(&cluster, &network, &writers, group, fault, round);
                    let sample = runner.interruptible(sample).await?;
                    self.output.print(&sample);
                    samples.push(sample);
                }
            }
            drop(writers);
            runner.stop_clusters().await;
        }
        self.output.publish(&Report::of(samples))?;
        Ok(ExitCode::SUCCESS)
    }
}

#[async_trait]
impl Client for Canary {
    async fn call(&mut self) -> Result<(), Failure> {
        Ok(self.write(Instant::now() + WRITE_TIMEOUT).await?)
    }
}

/// Writers of small and of large values.
async fn start_writers(config: &ClusterConfig, group: Group) -> Result<[Writers; 2]> {
    let (small, mut large) = (group.writers(config, WRITERS).await?, Vec::<Box<dyn Client>>::new());
    for _ in 0..WRITERS {
        large.push(Box::new(match group {
            Group::Customer => Canary::Customer(connect(config)?),
            Group::Product => Canary::Product(connect(config)?),
            Group::Financial => bail!("a payment is never large"),
        }));
    }
    let writers = [Writers::start(small, PACE)?, Writers::start(large, PACE)?];
    timeout(RECOVERY_TIMEOUT, next_acks(&writers)).await.context("no write succeeded before the faults")?;
    Ok(writers)
}

/// Waits for the next ack of each size.
async fn next_acks(writers: &[Writers]) {
    let now = Instant::now();
    while !writers.iter().all(|writers| writers.has_ack_since(now)) {
        sleep(POLL_INTERVAL).await;
    }
}

/// One gray fault, or a freeze, and the recovery from it.
async fn measure(
    cluster: &Cluster,
    network: &Network,
    writers: &[Writers; 2],
    group: Group,
    fault: Option<Gray>,
    round: usize,
) -> Result<Sample> {
    let victim = group.victim(cluster).await?;
    writers.iter().for_each(Writers::clear);
    let began = Instant::now();
    let hold = async {
        sleep(HOLD_MIN).await;
        (timeout(HOLD_MAX - HOLD_MIN, next_acks(writers)).await.is_ok(), Instant::now())
    };
    let ((resumed, ended), stalls) = match fault {
        None => {
            cluster.pause(&victim).await?;
            let held = hold.await;
            cluster.resume(&victim).await?;
            (held, 0)
        }
        Some(Gray::StarvedCpu) => (cluster.starve(&victim, hold).await?, 0),
        Some(fault) => {
            let degraded = network.degrade(&victim, fault, round);
            (hold.await, degraded.stalls())
        }
    };
    let [small_gap_us, large_gap_us] = writers.each_ref().map(|size| micros(size.longest_gap(began, ended)));
    let settle = if fault == Some(Gray::StarvedCpu) { RTT_MEMORY } else { SETTLE_TIME };
    let fault = fault.map_or(BASELINE, Gray::name);
    let recovered = async {
        next_acks(writers).await;
        group.wait_for_rejoin(cluster, &victim).await
    };
    let recovered = timeout(RECOVERY_TIMEOUT, recovered).await;
    recovered.with_context(|| format!("no recovery from {fault} at {victim}"))?;
    sleep(settle).await;
    Ok(Sample { target: name(group), fault, victim, small_gap_us, large_gap_us, resumed, stalls })
}

/// One fault.
#[derive(Debug, Default, Serialize)]
struct Sample {
    target: String,
    fault: &'static str,
    victim: String,
    small_gap_us: u64,
    large_gap_us: u64,
    /// Whether writes resumed under the fault. If not, the gap is a lower bound.
    resumed: bool,
    /// Connections that stalled for good.
    stalls: usize,
}

/// All rounds of one fault.
#[derive(Debug, Serialize)]
struct Row {
    target: String,
    fault: &'static str,
    median_us: u64,
    worst_us: u64,
    /// The median divided by that of a freeze.
    ratio: f64,
    resumed: bool,
}

#[derive(Debug, Serialize)]
struct Report {
    faults: Vec<Row>,
    samples: Vec<Sample>,
}

impl Report {
    fn of(samples: Vec<Sample>) -> Self {
        let mut faults: Vec<Row> = Vec::new();
        for &Sample { ref target, fault, .. } in &samples {
            let rounds = |fault| samples.iter().filter(move |it| (&it.target, it.fault) == (target, fault));
            let gaps = |fault| {
                median_and_max(rounds(fault).map(|it| it.small_gap_us.max(it.large_gap_us)).collect())
            };
            if faults.iter().all(|row| (&row.target, row.fault) != (target, fault)) {
                let ([median_us, worst_us], resumed) = (gaps(fault), rounds(fault).all(|it| it.resumed));
                let ratio = median_us as f64 / gaps(BASELINE)[0] as f64;
                faults.push(Row { target: target.clone(), fault, median_us, worst_us, ratio, resumed });
            }
        }
        Report { faults, samples }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = self.faults.iter().map(|row| {
            let name = format!("{} {}{}", row.target, row.fault, if row.resumed { "" } else { NOT_RESUMED });
            vec![name, ms(row.median_us, 0), ms(row.worst_us, 0), format!("{:.1}", row.ratio)]
        });
        Table::new(&["longest gap in writes", "median", "max", "median / freeze"], rows).fmt(f)
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sample { victim, fault, stalls, .. } = self;
        let (small, large) = (self.small_gap_us / 1000, self.large_gap_us / 1000);
        let remark = if self.resumed { "" } else { NOT_RESUMED };
        write!(
            f,
            "{victim:<11} {fault:<18} small {small:>5} ms  large {large:>5} ms  {stalls:>3} stalls{remark}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worse_size_counts_against_the_freeze_of_the_same_database() {
        let samples = [
            ("customer", BASELINE, 10, 10),
            ("product", BASELINE, 100, 90),
            ("product", "black-hole", 5, 300),
            ("product", "black-hole", 900, 5),
            ("product", "black-hole", 5, 200),
        ];
        let samples = samples.map(|(target, fault, small_gap_us, large_gap_us)| Sample {
            target: target.into(),
            fault,
            small_gap_us,
            large_gap_us,
            ..Sample::default()
        });
        let rows = Report::of(samples.into()).faults;
        let rows: Vec<_> = rows.iter().map(|row| (row.median_us, row.worst_us, row.ratio)).collect();
        assert_eq!(rows, [(10, 10, 1.0), (100, 100, 1.0), (300, 900, 3.0)]);
    }
}
