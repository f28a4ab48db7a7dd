//! The `agora bench` commands.
//!
//! Each benchmark is one module with its flags, its procedure and its JSON fields. They are built from:
//!
//! - `runner`: starts and stops clusters, handles interruption, drives clients and records their calls;
//! - `clients`: the workloads;
//! - `report`: statistics, and output to the terminal and to files;
//! - `host`: resource counters from `/proc`.
//!
//! A cluster is reached only through its launcher and its public APIs, so it may be of another release.

mod clients;
mod compare;
mod failover;
mod host;
mod load;
mod overload;
mod report;
mod runner;
mod scenarios;
mod soak;

use std::process::ExitCode;

use futures::future::LocalBoxFuture;

use runner::Runner;

/// The arguments of `agora bench`.
#[derive(Debug, clap::Args)]
pub struct Bench {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Measure throughput, latency and longest gap for one workload, at saturation or at a fixed rate.
    Load(Box<load::LoadArgs>),
    /// Measure goodput and refusal latency at fixed rates below and above capacity.
    Overload(overload::OverloadArgs),
    /// Measure the latency of every API call under crashes and message loss, and write a report with charts.
    /// Fails if a client sees an error.
    Scenarios(scenarios::ScenariosArgs),
    /// Compare two results of `scenarios` or `load`: ratios, confidence intervals and verdicts.
    Compare(compare::CompareArgs),
    /// Measure failover time after a crash or freeze of the customer sequencer or a Raft group's leader.
    Failover(failover::FailoverArgs),
    /// Measure the gap in writes under each gray fault of the sequencer or leader, relative to freezing it.
    Gray(failover::GrayArgs),
    /// Load the customer database with one node down, tracking memory, disk and catch-up. Fails if usage is
    /// unbounded, the node does not catch up, or replicas differ.
    Soak(soak::SoakArgs),
}

impl Bench {
    /// Whether this is a `load` that certainly shares the machine with its cluster.
    pub fn is_colocated_load(&self) -> bool {
        matches!(&self.command, Command::Load(load) if load.config.is_none())
    }

    /// Runs the benchmark. Reports name `commit` as the source of this program.
    ///
    /// The future is boxed so that it is compiled in this crate, not in the caller's.
    ///
    /// # Errors
    /// The flags conflict, the cluster can't be started or reached, or the report can't be written.
    pub fn run(self, commit: Option<&'static str>) -> LocalBoxFuture<'static, anyhow::Result<ExitCode>> {
        match self.command {
            Command::Load(args) => Runner::run(async move |runner| load::run(&args, runner).await),
            Command::Overload(args) => Runner::run(async move |runner| args.run(runner, commit).await),
            Command::Scenarios(args) => Runner::run(async move |runner| args.run(runner, commit).await),
            Command::Compare(args) => Box::pin(async move { args.run() }),
            Command::Failover(args) => Runner::run(async move |runner| args.run(runner).await),
            Command::Gray(args) => Runner::run(async move |runner| args.run(runner).await),
            Command::Soak(args) => Runner::run(async move |runner| soak::run(&args, runner).await),
        }
    }
}
