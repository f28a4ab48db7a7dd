//! One run: scripted sellers and buyers, with the scenario's failure injected after half of their calls.

use std::sync::Arc;
use std::time::Instant;

use agora_launcher::Cluster;
use agora_workload::shoppers::{Profile, Sample, Shop, Shopper};
use anyhow::{Context, Result};
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::report::{Run, Trace};
use super::scenario::{Scenario, Setting};
use crate::host::{Ticks, family_cpu_time, others_percent, steal_percent};
use crate::runner::Runner;

/// Collects into `samples`, where the caller can watch the progress. An interruption yields a partial run.
pub async fn run(
    runner: &Runner,
    cluster: &Cluster,
    setting: Setting,
    samples: &Arc<Mutex<Vec<Sample>>>,
) -> Result<Run> {
    let (clients, stop) = (runner.interruptible(shoppers(cluster, setting)).await?, &runner.shutdown.stop);
    let planned: usize = clients.iter().map(Shopper::calls_left).sum();
    samples.lock().reserve(planned);
    let (midpoint, mut tasks) = (Arc::new(Notify::new()), JoinSet::new());
    let own_cpu = || {
        family_cpu_time(
            cluster.names().into_iter().filter_map(|name| cluster.watch(&name).ok()?.borrow().pid()),
        )
    };
    let (ticks, cpu_before, began) = (Ticks::now(), own_cpu(), Instant::now());
    for mut client in clients {
        let (samples, midpoint, stop) = (Arc::clone(samples), Arc::clone(&midpoint), stop.clone());
        tasks.spawn(async move {
            while let Some(Some(sample)) = stop.run_until_cancelled(client.step()).await {
                let mut samples = samples.lock();
                samples.push(sample);
                if samples.len() == (planned / 2).max(1) {
                    midpoint.notify_one();
                }
            }
        });
    }
    let failure = stop.run_until_cancelled(async {
        midpoint.notified().await;
        inject(setting.scenario, cluster).await.context("can't inject the scenario's failure")
    });
    let finished = async {
        let mut half_done = None;
        while tasks.join_next().await.transpose()?.is_some() {
            if tasks.len() <= setting.clients {
                half_done.get_or_insert_with(Instant::now);
            }
        }
        anyhow::Ok(half_done)
    };
    let (half_done, failure) = tokio::try_join!(finished, async { failure.await.transpose() })?;
    let (took, ticks_after) = (began.elapsed(), Ticks::now());
    let own = own_cpu().zip(cpu_before).and_then(|(after, before)| after.checked_sub(before));
    let samples = std::mem::take(&mut *samples.lock());
    let mut run = Run::new(setting, &Trace { began, took, failure, half_done, planned, samples })?;
    run.report.steal_percent = steal_percent(ticks, ticks_after);
    run.report.others_percent = own.and_then(|own| others_percent(ticks, ticks_after, own));
    Ok(run)
}

/// Returns the victims and the time of the first signal, which excludes the time to resolve their roles.
async fn inject(scenario: Scenario, cluster: &Cluster) -> Result<(Vec<String>, Instant)> {
    let victims = scenario.victims(cluster).await?;
    let signals = try_join_all(victims.iter().map(|victim| cluster.strike(victim))).await?;
    let at = signals.into_iter().min().map_or_else(Instant::now, tokio::time::Instant::into_std);
    Ok((victims, at))
}

async fn shoppers(cluster: &Cluster, setting: Setting) -> Result<Vec<Shopper>> {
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
