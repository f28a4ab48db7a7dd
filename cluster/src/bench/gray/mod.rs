//! The longest gap in writes under each gray fault of the sequencer or the leader, against freezing it.
//!
//! Small writes can slip through a black hole, so large ones are timed apart, and the worse of the two counts.

mod report;

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_process::Shutdown;
use agora_workload::canary::{Canary, connect};
use agora_workload::gaps::Gaps;
use anyhow::Context;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::failover::{CALM, Group, LOOK_EVERY, PATIENCE, until_in};
use super::load::{self, Next, Op, Wares, Ways};
use super::site::Site;
use crate::cluster::Cluster;
use crate::network::{Gray, Network};

pub(crate) use report::Report;
use report::Sample;

/// Clients for each size of write.
const WRITERS: usize = 3;
/// Leaves CPU for the proxies, and bounds the successes that are kept.
const THINK_TIME: Duration = Duration::from_millis(10);
/// A fault is held for at least so long, and then until writes of both sizes succeed.
const HOLD_MIN: Duration = Duration::from_secs(2);
const HOLD_MAX: Duration = Duration::from_secs(10);
/// A starved node inflates the measured round trips for this long, and with them the next fault's timeouts.
const RTT_MEMORY: Duration = Duration::from_secs(5);

/// Measures each group in a cluster of its own.
pub(crate) async fn run(
    groups: &[Group],
    faults: &[Gray],
    rounds: usize,
    shutdown: &Shutdown,
    progress: impl Fn(&str),
) -> anyhow::Result<Report> {
    let mut samples = Vec::new();
    for &group in groups {
        let (site, network) = Site::start_proxied(shutdown, group.role()).await?;
        let measured = async {
            let cluster = site.cluster().context("this benchmark must start its own cluster")?;
            let writers = Writers::start(&site, group).await?;
            for round in 0..rounds {
                for fault in std::iter::once(None).chain(faults.iter().copied().map(Some)) {
                    let sample = measure(cluster, &network, &writers, group, fault, round).await?;
                    progress(&sample.to_string());
                    samples.push(sample);
                }
            }
            anyhow::Ok(())
        };
        let measured = shutdown.stop.run_until_cancelled(measured).await;
        site.stop().await;
        measured.context("interrupted")??;
    }
    Ok(Report::of(samples))
}

/// One gray fault, or a freeze, and the recovery from it.
async fn measure(
    cluster: &Cluster,
    network: &Network,
    writers: &Writers,
    group: Group,
    fault: Option<Gray>,
    round: usize,
) -> anyhow::Result<Sample> {
    let victim = cluster.resolve(group.who_matters().as_str()).await?;
    writers.successes.iter().for_each(|times| times.lock().clear());
    let began = Instant::now();
    let hold = async {
        sleep(HOLD_MIN).await;
        (timeout(HOLD_MAX - HOLD_MIN, writers.succeed()).await.is_ok(), Instant::now())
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
    let [small_gap_us, large_gap_us] = writers.successes.each_ref().map(|times| {
        Gaps::new(times.lock().iter().copied(), began, ended).longest().length().as_micros() as u64
    });
    let calm = if fault == Some(Gray::StarvedCpu) { RTT_MEMORY } else { CALM };
    let fault = fault.map_or(report::BASELINE, Gray::name);
    let recovered = async {
        writers.succeed().await;
        until_in(cluster, group, &victim).await
    };
    timeout(PATIENCE, recovered).await.with_context(|| format!("no recovery from {fault} at {victim}"))??;
    sleep(calm).await;
    Ok(Sample { target: group.as_str(), fault, victim, small_gap_us, large_gap_us, resumed, stalls })
}

struct Writers {
    /// When small writes were acknowledged since the last fault began, and when large ones.
    successes: [Arc<Mutex<Vec<Instant>>>; 2],
    _tasks: JoinSet<()>,
}

impl Writers {
    async fn start(site: &Site, group: Group) -> anyhow::Result<Self> {
        let ways = Ways { connections: WRITERS, only_node: None };
        let clients = load::prepare(site, (group.target(), Op::Write), WRITERS, Wares::default(), &ways);
        let successes: [Arc<Mutex<Vec<Instant>>>; 2] = Default::default();
        let mut tasks = JoinSet::new();
        for mut client in clients.await? {
            let [small, large] = successes.clone();
            tasks.spawn(async move {
                loop {
                    if client.call(Next::Write).await.is_ok() {
                        small.lock().push(Instant::now());
                    }
                    sleep(THINK_TIME).await;
                }
            });
            let canary = match group {
                Group::Customer => Canary::Customer(connect(&site.file)?),
                Group::Product => Canary::Product(connect(&site.file)?),
            };
            tasks.spawn(async move {
                loop {
                    if canary.write(Instant::now() + HOLD_MAX).await.is_ok() {
                        large.lock().push(Instant::now());
                    }
                    sleep(THINK_TIME).await;
                }
            });
        }
        let writers = Writers { successes, _tasks: tasks };
        timeout(PATIENCE, writers.succeed()).await.context("no write succeeded before the faults")?;
        Ok(writers)
    }

    /// Waits for the next success of each size.
    async fn succeed(&self) {
        let now = Instant::now();
        while self.successes.iter().any(|times| times.lock().last() < Some(&now)) {
            sleep(LOOK_EVERY).await;
        }
    }
}
