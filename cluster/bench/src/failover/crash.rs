//! `bench failover`: the time from killing or freezing the sequencer or the leader to the next successful
//! write.
//!
//! Writers pause while the victim is chosen, so that it still has its role when the signal arrives, and every
//! call that counts begins after the signal. The victim rejoins before the next fault.

use std::fmt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_launcher::{Cluster, StartOptions};
use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use serde::Serialize;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::time::{sleep, timeout};

use super::group::{Group, RECOVERY_TIMEOUT, SETTLE_TIME, Writers};
use crate::report::stats::median_and_max;
use crate::report::{Output, ms, name};
use crate::runner::driver::Pace;
use crate::runner::recorder::micros;
use crate::runner::{Rtt, Runner, other_program};

/// Peers keep their RTT samples for this long. A second freeze within that time looks like congestion, and raises the
/// failure timeout for the third.
const RTT_WINDOW: Duration = Duration::from_secs(4);

#[derive(Debug, Args)]
pub struct FailoverArgs {
    /// The group to test: the victim is the customer sequencer, or a Raft group's leader.
    #[arg(long)]
    target: Group,
    /// How the victim fails.
    #[arg(long, default_value = "kill")]
    fault: Fault,
    /// Round-trip time to add between database nodes; a bare number is milliseconds.
    #[arg(long, value_name = "TIME", default_value_t)]
    rtt: Rtt,
    /// Number of successive faults.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    kills: u32,
    /// Number of clients writing continuously.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=256))]
    clients: u32,
    #[command(flatten)]
    output: Output,
    /// Interleave each fault with one in a cluster of another build's `agora` or `cluster` program. Both are
    /// called by this build's client. The JSON has that result under `against`.
    #[arg(long, value_name = "PROGRAM")]
    against: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
enum Fault {
    /// SIGKILL: the node's sockets close at once.
    Kill,
    /// SIGSTOP: the node goes silent with its sockets open, like a machine that lost power.
    Freeze,
}

/// The cluster of one build, and its writers.
struct Build {
    cluster: Cluster,
    writers: Writers,
    gate: Arc<RwLock<()>>,
    paused: Option<OwnedRwLockWriteGuard<()>>,
}

impl FailoverArgs {
    pub async fn run(&self, runner: &Runner) -> Result<ExitCode> {
        let mut clusters = Vec::new();
        for program in std::iter::once(None).chain(other_program(self.against.as_deref())?.map(Some)) {
            let configure = |options: &mut StartOptions| {
                options.program.clone_from(&program);
                options.replicate_ledger();
                options.config.keep_only(self.target.role());
            };
            clusters.push(runner.start(self.rtt, &configure).await?);
        }
        let [own, other] = runner.interruptible(self.measure(clusters)).await?;
        let report = |kills| Report::new(self.target, self.clients, self.fault, self.rtt, kills);
        let against = self.against.is_some().then(|| Box::new(report(other)));
        self.output.publish(&Report { against, ..report(own) })?;
        Ok(ExitCode::SUCCESS)
    }

    async fn measure(&self, clusters: Vec<Cluster>) -> Result<[Vec<Kill>; 2]> {
        let mut builds = Vec::new();
        for cluster in clusters {
            let clients = self.target.writers(&cluster.config(), self.clients as usize).await?;
            let gate = Arc::new(RwLock::new(()));
            let paused = Some(gate.clone().write_owned().await);
            let writers = Writers::start(clients, Pace::Gated(gate.clone()))?;
            builds.push(Build { cluster, writers, gate, paused });
        }
        let mut kills = [Vec::new(), Vec::new()];
        for round in 0..self.kills {
            if round > 0 && self.fault == Fault::Freeze {
                sleep(RTT_WINDOW).await;
            }
            for ((build, kills), label) in builds.iter_mut().zip(&mut kills).zip(["", "   (the other build)"])
            {
                let kill = self.fail_over(build).await?;
                self.output.print(&format!("{kill}{label}"));
                kills.push(kill);
            }
        }
        Ok(kills)
    }

    /// One fault. The writers are paused before and after it.
    async fn fail_over(&self, Build { cluster, writers, gate, paused }: &mut Build) -> Result<Kill> {
        writers.clear();
        let victim = self.target.victim(cluster).await?;
        let now = Instant::now();
        let signalled = match self.fault {
            Fault::Kill => cluster.strike(&victim).await?.into_std(),
            Fault::Freeze => cluster.pause(&victim).await.map(|_| now)?,
        };
        *paused = None;
        let acks = timeout(RECOVERY_TIMEOUT, writers.first_acks()).await;
        let acks = acks.with_context(|| format!("no write succeeded after {victim} failed"))?;
        let waits = || acks.iter().map(|ack| micros(*ack - signalled));
        match self.fault {
            Fault::Kill => _ = cluster.restart(&victim).await?,
            Fault::Freeze => _ = cluster.resume(&victim).await?,
        }
        let rejoined = timeout(RECOVERY_TIMEOUT, self.target.wait_for_rejoin(cluster, &victim)).await;
        rejoined.with_context(|| format!("{victim} did not rejoin"))?;
        let taken_in_us = micros(signalled.elapsed());
        sleep(SETTLE_TIME).await;
        *paused = Some(gate.clone().write_owned().await);
        // Until the last commit has reached every node, some name the previous sequencer.
        sleep(2 * self.rtt.duration()).await;
        let (next_us, all_us) = (waits().min().unwrap_or(0), waits().max().unwrap_or(0));
        Ok(Kill { victim, next_us, all_us, taken_in_us })
    }
}

/// One kill or freeze. Times count from the signal.
#[derive(Serialize)]
struct Kill {
    victim: String,
    /// Until the first success.
    next_us: u64,
    /// Until every client has had one.
    all_us: u64,
    /// Until the victim has rejoined.
    taken_in_us: u64,
}

#[derive(Serialize)]
struct Report {
    target: String,
    clients: u32,
    fault: Fault,
    #[serde(skip_serializing_if = "Rtt::is_zero")]
    rtt_ms: Rtt,
    median_us: u64,
    worst_us: u64,
    all_median_us: u64,
    all_worst_us: u64,
    kills: Vec<Kill>,
    #[serde(skip_serializing_if = "Option::is_none")]
    against: Option<Box<Report>>,
}

impl Report {
    fn new(group: Group, clients: u32, fault: Fault, rtt_ms: Rtt, kills: Vec<Kill>) -> Self {
        let [median_us, worst_us] = median_and_max(kills.iter().map(|kill| kill.next_us).collect());
        let [all_median_us, all_worst_us] = median_and_max(kills.iter().map(|kill| kill.all_us).collect());
        Report {
            target: name(group),
            clients,
            fault,
            rtt_ms,
            median_us,
            worst_us,
            all_median_us,
            all_worst_us,
            kills,
            against: None,
        }
    }
}

impl fmt::Display for Kill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [next, all, rejoined] = [self.next_us, self.all_us, self.taken_in_us].map(|us| ms(us, 1));
        write!(f, "{:<12} next success after {next:>9}   ", self.victim)?;
        write!(f, "all clients after {all:>9}   rejoined after {rejoined:>9}")
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { target, clients, kills, .. } = self;
        let times = |of: fn(&Kill) -> u64| {
            median_and_max(kills.iter().map(of).collect()).map(|us| ms(us, 1)).join(" / ")
        };
        let (next, all, rejoined) =
            (times(|it| it.next_us), times(|it| it.all_us), times(|it| it.taken_in_us));
        write!(
            f,
            "{target}{}, {} {}s, {clients} clients ",
            self.rtt_ms.label(),
            kills.len(),
            name(self.fault)
        )?;
        write!(
            f,
            "(median / max): next success after {next}; all clients after {all}; rejoined after {rejoined}"
        )?;
        self.against.iter().try_for_each(|other| write!(f, "\nthe other build: {other}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_has_the_upper_median_and_the_maximum() {
        let kill = |us| Kill { victim: "customer-1".into(), next_us: us, all_us: us + 5_000, taken_in_us: 0 };
        let kills = [30_000, 10_000, 90_000, 20_000].map(kill).into();
        let report = Report::new(Group::Customer, 2, Fault::Kill, Rtt::default(), kills);
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(
            (&json["target"], &json["kills"][0]["victim"]),
            (&"customer".into(), &"customer-1".into())
        );
        let figures = ["median_us", "worst_us", "all_median_us", "all_worst_us"]
            .map(|name| json[name].as_u64().unwrap());
        assert_eq!(figures, [30_000, 90_000, 35_000, 95_000]);
        assert!(report.to_string().contains("30.0 ms / 90.0 ms"));
    }
}
