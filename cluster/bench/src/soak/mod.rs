//! `bench soak`: memory and disk must stay bounded at full load while a customer node is down, and the node
//! must catch up when it returns.

mod report;
mod sample;
mod verdict;

use std::pin::pin;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_admin::{Checksums, ProcessStatus, Verdict, compare};
use agora_launcher::{Cluster, StartOptions};
use agora_runtime::Role;
use anyhow::Result;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::clients::{Op, Target, Workload, prepare};
use crate::runner::driver::Pace;
use crate::runner::recorder::Recorder;
use crate::runner::{Rtt, Runner, position};
use report::Report;
pub use sample::SoakArgs;
use sample::{Observations, Phase, Sample, Usage};

/// The load continues this long after catch-up, which is enough to see logs truncated again.
const TAIL: Duration = Duration::from_secs(6);
/// For the replicas to reach the same slot after the load.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CONNECTIONS: usize = 4;

pub async fn run(args: &SoakArgs, runner: &Runner) -> Result<ExitCode> {
    let configure = |options: &mut StartOptions| {
        options.config.keep_only(Role::Customer);
        options.config.log.keep_slots = args.keep_log;
    };
    let cluster = runner.start(Rtt::default(), &configure).await?;
    let report = runner.interruptible(measure(args, &cluster)).await?;
    args.output.publish(&report)?;
    Ok(if report.verdict.kept { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn measure(args: &SoakArgs, cluster: &Cluster) -> Result<Report> {
    let config = cluster.config();
    let victim = position(&args.down, &config.customer)?;
    let clients =
        prepare(&config, &Workload::writes(Target::Customer, args.clients as usize, CONNECTIONS)).await?;
    cluster.kill(&args.down).await?;
    let (length, done) = (args.time + args.back_within + TAIL, CancellationToken::new());
    let recorder = Recorder::new(Pace::Open(args.rate.into()), Duration::ZERO, length)?;
    let watch = async { watch(args, cluster, victim, &recorder).await.inspect(|_| done.cancel()) };
    let (outcome, (samples, back_after)) = tokio::try_join!(recorder.run(clients, &done), watch)?;
    let exit = |node: ProcessStatus| Some(format!("{}: {}", node.name, node.died?));
    let observed = Observations {
        samples,
        back_after,
        took_state: cluster.log_of(&args.down)?.contains("installed a snapshot"),
        nodes: config.customer.len(),
        replicas: count_equal_replicas(cluster).await,
        died: cluster.status(Checksums::Skip).await.processes.into_iter().filter_map(exit).collect(),
    };
    Ok(Report::new(args, observed, &outcome))
}

/// Samples all phases, restarts the victim on time, and measures its catch-up.
async fn watch(
    args: &SoakArgs,
    cluster: &Cluster,
    victim: usize,
    recorder: &Recorder,
) -> Result<(Vec<Sample>, Option<Duration>)> {
    let (began, interval) = (recorder.window.start, args.every.max(POLL_INTERVAL));
    let mut samples = Vec::new();
    let mut sample = async |phase| {
        let (at_s, writes) = (began.elapsed().as_secs_f64(), recorder.successes());
        let nodes = cluster.status(Checksums::Skip).await.of_role(Role::Customer).map(Usage::of).collect();
        let sample = Sample { phase, at_s, writes, nodes };
        args.output.print(&sample);
        samples.push(sample);
    };
    while let Some(left) = args.time.checked_sub(began.elapsed()) {
        sleep(interval.min(left)).await;
        sample(Phase::Down).await;
    }
    let restarted = Instant::now();
    cluster.restart(&args.down).await?;
    let mut catch_up = pin!(timeout(args.back_within, wait_until_serving(cluster, &args.down, victim)));
    let back_after = loop {
        match timeout(interval, &mut catch_up).await {
            Ok(in_time) => break in_time.is_ok().then(|| restarted.elapsed()),
            Err(_) => sample(Phase::CatchingUp).await,
        }
    };
    let phase = if back_after.is_some() { Phase::Back } else { Phase::CatchingUp };
    sample(phase).await;
    sleep(TAIL).await;
    sample(phase).await;
    Ok((samples, back_after))
}

/// Waits until the node is in the roster, and has served both writes (a client's setup) and a read.
async fn wait_until_serving(cluster: &Cluster, name: &str, index: usize) {
    let has_rejoined = |node: &ProcessStatus| {
        let is_in_roster = node.roster.iter().flatten().any(|member| member == name);
        node.name == name && node.ready && node.outside_because.is_none() && is_in_roster
    };
    while !cluster.status(Checksums::Skip).await.processes.iter().any(has_rejoined) {
        sleep(POLL_INTERVAL).await;
    }
    let probe = Workload { op: Op::Read, only_node: Some(index), ..Workload::writes(Target::Customer, 1, 1) };
    loop {
        if let Ok([client]) = prepare(&cluster.config(), &probe).await.as_deref_mut()
            && client.call().await.is_ok()
        {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn count_equal_replicas(cluster: &Cluster) -> Result<usize, String> {
    let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
    loop {
        let problem = match compare(&cluster.status(Checksums::Compute).await, Role::Customer) {
            Verdict::Agree { nodes, silent, .. } if silent.is_empty() => return Ok(nodes),
            Verdict::Differ { detail } => return Err(format!("replicas differ: {detail}")),
            Verdict::Agree { nodes, silent, .. } => {
                format!("{nodes} agree, and {} do not answer", silent.join(", "))
            }
            Verdict::Alone { silent } => format!("{} do not answer", silent.join(", ")),
            _ => format!("they did not reach the same slot within {CONVERGENCE_TIMEOUT:?}"),
        };
        if Instant::now() >= deadline {
            return Err(problem);
        }
        sleep(POLL_INTERVAL).await;
    }
}
