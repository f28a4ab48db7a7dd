//! `bench overload`: goodput and refusal latency at fixed rates below and above capacity.
//!
//! Calls are not retried, because the subject is the servers' admission control. The load generator runs on
//! the cluster's machine, on its own CPUs if possible. Its CPU use and lag are reported, but the targets make
//! no allowance for them.

mod curve;
mod generator;
mod http;
mod step;
mod verdict;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use agora_admin::out;
use agora_launcher::{Cores, RunningCluster, StartOptions};
use agora_proto::TimeUnit::Seconds;
use agora_runtime::ClusterConfig;
use anyhow::{Result, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};

use crate::clients::Op;
use crate::report::{About, Document, Output};
use crate::runner::{Rtt, Runner};
use curve::{Curve, Placement};
use generator::Generator;
use step::{Step, Tally};

/// All rates are measured in turn this many times, so that drift in the machine's speed affects them alike.
const ROUNDS: u32 = 3;

#[derive(Debug, Args)]
pub struct OverloadArgs {
    /// The workload sent to the buyer frontends.
    #[arg(long, default_value = "mixed", value_parser = independent_op())]
    op: Op,
    /// Measurement time per rate, in whole seconds, split into three rounds.
    #[arg(long, value_name = "TIME", default_value = "6s")]
    #[arg(value_parser = |text: &str| Seconds.count(text, 1..=3_600).map(u64::from))]
    seconds: u64,
    /// The rates, as multiples of the capacity.
    #[arg(long, value_name = "X", value_delimiter = ',', default_values_t = [0.5, 0.8, 1.0, 1.5, 2.0, 3.0], value_parser = multiple)]
    multiples: Vec<f64>,
    /// Capacity in calls per second [default: measured first, in a closed loop]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    capacity: Option<u32>,
    /// Measure the cluster running on this data directory [default: a temporary cluster on free ports]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Let the load generator share the cluster's CPUs [default: half each, given at least two; shared with
    /// --data]
    #[arg(long)]
    shared_cores: bool,
    /// Directory for the report: Markdown, a chart, JSON [default: none]
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

/// The workloads in which no call depends on an earlier response.
fn independent_op() -> impl TypedValueParser<Value = Op> {
    let ops = [Op::Write, Op::Read, Op::Mixed, Op::Search].iter().filter_map(Op::to_possible_value);
    PossibleValuesParser::new(ops).try_map(|name| Op::from_str(&name, false))
}

fn multiple(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number| (0.01..=100.0).contains(number));
    number.ok_or_else(|| "a multiple is a number from 0.01 to 100".to_owned())
}

impl OverloadArgs {
    pub async fn run(&self, runner: &Runner, commit: Option<&str>) -> Result<ExitCode> {
        let halves = Cores::halves().filter(|_| self.data.is_none() && !self.shared_cores);
        let placement = halves.as_ref().map_or(Placement::Shared, Placement::apart);
        let (cluster_cores, own_cores) = halves.map(Into::into).unzip();
        let pin = |options: &mut StartOptions| options.cores.clone_from(&cluster_cores);
        let config = match &self.data {
            None => runner.start(Rtt::default(), &pin).await?.config(),
            Some(data) => RunningCluster::find(data).await?.config(),
        };
        let (capacity, steps) = runner.interruptible(self.sweep(&config, own_cores)).await?;
        let curve = Curve::new(About::here(commit), self.op, self.seconds, placement, capacity, steps);
        self.output.publish(&curve)?;
        if let Some(folder) = &self.report {
            curve.save(folder)?;
            out::note(&format!("the report is in {}", folder.join("overload.md").display()));
        }
        Ok(curve.exit_status().into())
    }

    /// Returns the capacity, and a step for each multiple of it.
    async fn sweep(&self, config: &ClusterConfig, cores: Option<Cores>) -> Result<(f64, Vec<Step>)> {
        let generator = Generator::prepare(config, self.op, cores.as_ref()).await?;
        let length = Duration::from_secs(self.seconds);
        let capacity = match self.capacity {
            Some(given) => given.into(),
            None => generator.capacity(length).await?,
        };
        ensure!(capacity >= 1.0, "no call succeeded while measuring capacity");
        let mut totals =
            self.multiples.iter().map(|it| Ok((*it, Tally::new()?))).collect::<Result<Vec<_>>>()?;
        for round in 1..=ROUNDS {
            for (multiple, total) in &mut totals {
                let tally = generator.offer(*multiple * capacity, length / ROUNDS).await?;
                let goodput = tally.step(*multiple).goodput_per_s;
                out::note(&format!(
                    "{round}/{ROUNDS}: {multiple} × {capacity:.0} /s: {goodput:.0} /s goodput"
                ));
                total.merge(&tally);
            }
        }
        Ok((capacity, totals.iter().map(|(multiple, total)| total.step(*multiple)).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiples_are_checked() {
        assert_eq!(multiple("1.5"), Ok(1.5));
        for wrong in ["0", "-1", "x", "NaN", "inf", "101", ""] {
            assert!(multiple(wrong).is_err(), "{wrong}");
        }
    }
}
