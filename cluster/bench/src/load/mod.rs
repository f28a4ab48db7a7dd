//! `bench load`: throughput, latency and cost of one workload, optionally interleaved with a second cluster.

mod args;
mod kill;
mod report;
mod resources;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use agora_launcher::{RunningCluster, StartOptions};
use agora_runtime::{ClusterConfig, LogStore};
use anyhow::{Result, ensure};
use futures::future::{OptionFuture, try_join_all};
use tokio::time::{sleep, sleep_until};

use crate::clients::{Keys, NAME_BYTES, Op, Workload, preload, prepare, prepare_logins};
use crate::compare::{CONFIDENCE, Comparisons, Figures};
use crate::report::{name, progress_bar, write_json};
use crate::runner::driver::{Pace, Window};
use crate::runner::recorder::Recorder;
use crate::runner::{Interrupted, Runner, Site, other_program, position};
pub use args::LoadArgs;
use kill::Killed;
use report::{Conditions, Purchases, Report};
use resources::{Snapshot, idle_cpu_percent, wait_until_idle};

const BACKGROUND_WRITERS: usize = 64;
const SLOW_DELAY_MS_MAX: u64 = 25;

pub async fn run(args: &LoadArgs, runner: &Runner) -> Result<ExitCode> {
    args.validate()?;
    let program = other_program(args.against.as_deref())?;
    let mut sites = vec![match (&args.data, &args.config) {
        (None, None) => start(args, runner, None, args.log).await?,
        (Some(data), _) => Site::Launched(RunningCluster::find(data).await?),
        (None, Some(path)) => Site::Remote(ClusterConfig::read(path)?.into()),
    }];
    if program.is_some() || args.against_items.is_some() || args.against_log.is_some() {
        sites.push(start(args, runner, program, args.against_log.unwrap_or(args.log)).await?);
    }
    // The first signal yields a partial result; only the second abandons it.
    let result = runner.shutdown.hurry.run_until_cancelled(measure_all(args, runner, &sites)).await;
    let [own, other] = result.filter(|it| it.is_ok() || !runner.is_interrupted()).ok_or(Interrupted)??;
    if other.is_empty() {
        publish(args, &own, args.output.json.as_deref())?;
    } else {
        let what = if args.against.is_some() { "build" } else { "cluster" };
        args.output.print(&format!("the other {what}:"));
        publish(args, &other, args.against_json.as_deref())?;
        args.output.print(&format!("this {what}:"));
        publish(args, &own, args.output.json.as_deref())?;
        let figures = |reports| serde_json::to_value(reports).and_then(Figures::read);
        args.output.print(&Comparisons::new(&figures(&other)?, &figures(&own)?, CONFIDENCE));
    }
    let empty = own.iter().chain(&other).filter(|report| report.ops == 0).count();
    ensure!(
        empty == 0 || runner.is_interrupted(),
        "no call succeeded in {empty} of the runs; their latencies show as 0 and are excluded from the ratios"
    );
    Ok(ExitCode::SUCCESS)
}

fn publish(args: &LoadArgs, reports: &[Report], json: Option<&Path>) -> Result<()> {
    if let ([report], 1, false) = (reports, args.runs, args.is_for_each_node()) {
        args.output.print(&report.text());
        return write_json(json, report);
    }
    for runs in reports.chunks(args.runs.into()) {
        let medians = (runs.len() > 1).then(|| Report::medians(runs));
        runs.iter().map(Report::summary).chain(medians).for_each(|line| args.output.print(&line));
    }
    write_json(json, &reports)
}

async fn start(args: &LoadArgs, runner: &Runner, program: Option<PathBuf>, log: LogStore) -> Result<Site> {
    let configure = |options: &mut StartOptions| {
        options.program.clone_from(&program);
        options.config.log.product = log;
        if let Some(slow) = &args.slow {
            let view = options.views.entry(slow.clone()).or_insert(options.config.clone());
            view.links.delay_ms_max = SLOW_DELAY_MS_MAX;
        }
    };
    runner.start(args.rtt, &configure).await.map(Site::Temporary)
}

/// The reports of one or two sites, by node and then by run.
async fn measure_all(args: &LoadArgs, runner: &Runner, sites: &[Site]) -> Result<[Vec<Report>; 2]> {
    let nodes = args.nodes(&sites[0].config())?;
    let idle = sites.iter().map(|site| idle_cpu_percent(site, args.warmup));
    let idle = runner.interruptible(try_join_all(idle)).await?;
    let mut turns = Vec::new();
    for ((index, site), items) in
        sites.iter().enumerate().zip([args.items, args.against_items.or(args.items)])
    {
        turns.push((index, set_up(args, runner, site, items).await?));
    }
    let twin = (sites.len() > 1).then(|| uuid::Uuid::new_v4().to_string());
    let mut reports = [Vec::new(), Vec::new()];
    for node in nodes.iter().flat_map(|node| std::iter::repeat_n(node, args.runs.into())) {
        for &(index, ref workload) in &turns {
            if let Some(other) = sites.get(1 - index) {
                let idle = wait_until_idle(other, 2 * args.seconds);
                runner.shutdown.stop.run_until_cancelled(idle).await.transpose()?;
            }
            let (only_node, node) = node.clone().unzip();
            let workload = Workload { only_node, ..workload.clone() };
            let report = measure(args, runner, &sites[index], &workload, node).await;
            // A partial run is better than none, but would skew the medians of complete ones.
            if !runner.is_interrupted() || reports[0].is_empty() {
                let mut report = report?;
                report.twin.clone_from(&twin);
                report.idle_cpu_percent = idle[index];
                reports[index].push(report);
            }
            if runner.is_interrupted() {
                return Ok(reports);
            }
        }
        // Alternate the order, so that neither always gets the warmer machine.
        turns.reverse();
    }
    Ok(reports)
}

/// Applies the flags that hold for all runs on a site.
async fn set_up(args: &LoadArgs, runner: &Runner, site: &Site, items: Option<u32>) -> Result<Workload> {
    let config = site.config();
    if let Some(slow) = &args.slow {
        position(slow, &config.customer)?;
    }
    if let Some(down) = &args.down {
        site.kill(down, &mut |_| {}).await?;
    }
    let mut workload = Workload::writes(args.target, args.clients as usize, args.connections as usize);
    if let Some(items) = items {
        let bar = progress_bar(items.into(), "{wide_bar} {human_pos} of {human_len} items on sale");
        workload.market = Some(runner.interruptible(preload(&config, items as usize, &|| bar.inc(1))).await?);
    }
    let name_bytes = args.value_bytes.map_or(NAME_BYTES, |bytes| bytes as usize);
    Ok(Workload { op: args.op, keys: args.keys, name_bytes, has_hot_item: args.hot_item, ..workload })
}

async fn measure(
    args: &LoadArgs,
    runner: &Runner,
    site: &Site,
    workload: &Workload,
    node: Option<String>,
) -> Result<Report> {
    let (config, stop) = (site.config(), &runner.shutdown.stop);
    let writes = Workload { op: Op::Write, clients: BACKGROUND_WRITERS, ..workload.clone() };
    let (others, their_pace, their_call) = match (args.writes_beside, args.logins_beside) {
        (Some(rate), _) => {
            (runner.interruptible(prepare(&config, &writes)).await?, Some(Pace::Open(rate.into())), "write")
        }
        (_, Some(clients)) => (
            runner.interruptible(prepare_logins(&config, clients as usize)).await?,
            Some(Pace::Closed),
            "login",
        ),
        (None, None) => (Vec::new(), None, ""),
    };
    let clients = runner.interruptible(prepare(&config, workload)).await?;

    let record = |pace| Recorder::new(pace, args.warmup, args.seconds);
    let background = their_pace.map(record).transpose()?;
    let rate = args.rate.map(f64::from);
    let recorder = record(rate.map_or(Pace::Closed, Pace::Open))?;
    let calls = async {
        let outcome = tokio::select! {
            outcome = recorder.run(clients, stop) => outcome,
            never = show_progress(&recorder) => match never {},
        };
        // Background writers may still have a backlog, but it no longer competes with anything.
        (outcome, background.as_deref().map(Recorder::successes))
    };
    let writes = OptionFuture::from(background.as_ref().map(|background| background.run(others, stop)));
    let watch = async {
        stop.run_until_cancelled(sleep_until(recorder.window.start.into())).await;
        let before = Snapshot::take(site).await?;
        let Some(kill) = &args.kill else { return Ok((before, None)) };
        anyhow::Ok((before, kill.inject(site, args.target, &recorder, stop).await?))
    };
    let ((outcome, written), writes, watched) = tokio::join!(calls, writes, watch);
    let (mut outcome, (before, killed)) = (outcome?, watched?);

    for (kind, count) in writes.transpose()?.into_iter().flat_map(|writes| writes.errors) {
        outcome.errors.insert(format!("background {their_call}: {kind}"), count);
    }
    // Calls that return after the window count, so their cost does too.
    let mut after = Snapshot::take(site).await?;
    let killed = killed.map(|(killed, last_counters)| {
        after.add_exited(last_counters);
        Killed { recovered_us: recorder.recovery_us(), slowest_us: recorder.slowest_us(), ..killed }
    });
    let costs = after.since(&before, outcome.latencies.count());
    let purchases = (args.op == Op::Checkout)
        .then(|| Purchases::new(&outcome, after.since(&before, outcome.checkouts.count())));
    let their_rate = written.map(|written| outcome.per_second(written).round() as u64);
    let conditions = Conditions {
        target: name(args.target),
        op: name(args.op),
        keys: (args.keys != Keys::Sessions).then(|| name(args.keys)),
        clients: workload.clients,
        items: workload.market.as_ref().map(|market| market.items.len()),
        hot_item: args.hot_item,
        writes_beside: args.writes_beside.and(their_rate),
        logins_beside: args.logins_beside.and(their_rate),
        log: Some(config.log.product).filter(|log| *log != LogStore::default()),
        node,
        down: args.down.clone(),
        slow: args.slow.clone(),
        rtt_ms: args.rtt,
        rate,
    };
    Ok(Report::new(conditions, outcome, killed, costs, purchases))
}

async fn show_progress(recorder: &Recorder) -> Infallible {
    let Window { begin, start, end } = recorder.window;
    let bar = progress_bar((end - begin).as_millis() as u64, "{wide_bar} {msg}");
    loop {
        let before = recorder.successes();
        sleep(Duration::from_millis(500)).await;
        let rate = 2 * (recorder.successes() - before);
        bar.set_position(begin.elapsed().as_millis() as u64);
        bar.set_message(if start.elapsed().is_zero() { "warming up".into() } else { format!("{rate} /s") });
    }
}
