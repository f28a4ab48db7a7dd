//! One run: a fresh cluster, so many sellers and as many buyers, and in the middle of it what the scenario says.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use agora_process::Shutdown;
use agora_workload::shoppers::{Profile, Sample, Shop, Shopper};
use anyhow::Context;
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::report::Run;
use super::{Scenario, Setting};
use crate::bench::rtt::Rtt;
use crate::bench::site::Site;
use crate::bench::steal::{self, Ticks};
use crate::cluster::Cluster;

/// How a run went.
#[derive(Debug)]
pub(crate) struct Course {
    pub began: Instant,
    pub took: Duration,
    /// Who died in the middle, if anybody, and when that was; none if it did not come to that.
    pub struck: Option<(Vec<String>, Instant)>,
    /// When half of the clients had made all their calls: from then on few ask.
    pub half_gone: Option<Instant>,
    /// So many calls were to be made.
    pub planned: usize,
    /// Those that were.
    pub samples: Vec<Sample>,
}

/// How far a run is, for all to see.
#[derive(Debug, Default)]
pub(crate) struct Counter {
    done: AtomicUsize,
    half: AtomicUsize,
    half_done: Notify,
}

impl Counter {
    pub fn done(&self) -> usize {
        self.done.load(Ordering::Relaxed)
    }

    fn one_more(&self) {
        if self.done.fetch_add(1, Ordering::Relaxed) + 1 == self.half.load(Ordering::Relaxed) {
            self.half_done.notify_one();
        }
    }
}

/// Runs it, with a cluster of this build or of another one's `cluster` program. Told to stop, it ends early; the
/// report then tells of what was done until then.
pub(crate) async fn run(
    setting: Setting,
    program: Option<&Path>,
    rtt: Rtt,
    counter: &Arc<Counter>,
    shutdown: &Shutdown,
) -> anyhow::Result<Run> {
    let site = Site::start_with_rtt(shutdown, rtt, |options| {
        options.program = program.map(Path::to_owned);
        setting.scenario.prepare(&mut options.file);
    });
    let site = site.await?;
    let ran = match site.cluster() {
        Some(cluster) => on(cluster, setting, counter, &shutdown.stop).await,
        None => Err(anyhow::anyhow!("this benchmark must start its own cluster")),
    };
    site.stop().await;
    ran
}

async fn on(
    cluster: &Cluster,
    setting: Setting,
    counter: &Arc<Counter>,
    stop: &CancellationToken,
) -> anyhow::Result<Run> {
    let clients = tokio::select! {
        clients = clients(cluster, setting) => clients?,
        () = stop.cancelled() => anyhow::bail!("interrupted"),
    };
    let planned: usize = clients.iter().map(Shopper::calls_left).sum();
    counter.half.store((planned / 2).max(1), Ordering::Relaxed);
    let samples = Arc::new(Mutex::new(Vec::with_capacity(planned)));
    let (ticks, began) = (Ticks::now(), Instant::now());
    let mut tasks = JoinSet::new();
    for client in clients {
        let (counter, samples, stop) = (Arc::clone(counter), Arc::clone(&samples), stop.clone());
        tasks.spawn(play(client, counter, samples, stop));
    }
    let middle = async {
        counter.half_done.notified().await;
        strike(setting.scenario, cluster).await.context("can't inject the scenario's failure").map(Some)
    };
    let everyone = async {
        let stay = tasks.len() / 2;
        let mut half_gone = None;
        while let Some(ended) = tasks.join_next().await {
            ended?;
            if tasks.len() <= stay {
                half_gone.get_or_insert_with(Instant::now);
            }
        }
        anyhow::Ok(half_gone)
    };
    // Interrupted before the middle, nothing dies any more.
    let struck = async {
        tokio::select! {
            struck = middle => struck,
            () = stop.cancelled() => Ok(None),
        }
    };
    let (half_gone, struck) = tokio::try_join!(everyone, struck)?;
    let (took, steal_percent) = (began.elapsed(), steal::percent(ticks, Ticks::now()));
    let samples = std::mem::take(&mut *samples.lock());
    let mut run = Run::new(setting, &Course { began, took, struck, half_gone, planned, samples })?;
    run.report.steal_percent = steal_percent;
    Ok(run)
}

/// Lets happen what is to happen in the middle. Tells who died, and when.
async fn strike(scenario: Scenario, cluster: &Cluster) -> anyhow::Result<(Vec<String>, Instant)> {
    // It takes a moment to find out who plays which part. Nobody is dead yet.
    let victims = scenario.victims(cluster).await?;
    let struck = try_join_all(victims.iter().map(|victim| cluster.strike(victim))).await?;
    let at = struck.into_iter().min().map_or_else(Instant::now, tokio::time::Instant::into_std);
    Ok((victims, at))
}

/// The clients, each with its script.
async fn clients(cluster: &Cluster, setting: Setting) -> anyhow::Result<Vec<Shopper>> {
    let endpoints = cluster.endpoints();
    let shop = Shop::open(endpoints.seller, endpoints.buyer, Profile::Benchmark).await;
    let shop = shop.context("can't list the initial items")?;
    let mut clients = Vec::with_capacity(2 * setting.clients);
    for index in 0..setting.clients {
        for new in [Shopper::seller, Shopper::buyer] {
            let mut client = new(&shop, index, setting.seed.wrapping_add(clients.len() as u64))?;
            client.plan(setting.calls);
            clients.push(client);
        }
    }
    Ok(clients)
}

async fn play(
    mut client: Shopper,
    counter: Arc<Counter>,
    samples: Arc<Mutex<Vec<Sample>>>,
    stop: CancellationToken,
) {
    while let Some(Some(sample)) = stop.run_until_cancelled(client.step()).await {
        samples.lock().push(sample);
        counter.one_more();
    }
}
