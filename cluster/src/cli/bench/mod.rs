//! `bench`: measures a cluster.

mod compare;
mod failover;
mod gray;
mod load;
mod overload;
mod scenarios;
mod soak;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Subcommand;
use serde::Serialize;

use crate::cli::out;

#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure throughput, latency and longest gap for one workload, at saturation or at a fixed rate.
    Load(Box<load::LoadArgs>),
    /// Measure goodput and refusal latency at fixed rates below and above capacity.
    Overload(overload::OverloadArgs),
    /// Measure the latency of every API call under crashes and message loss, and write a report with charts.
    /// Fails if a client sees an error.
    Scenarios(scenarios::ScenariosArgs),
    /// Compare two results of `scenarios` or `load`: ratios, confidence intervals and verdicts.
    Compare(compare::CompareArgs),
    /// Measure failover time after a crash or freeze of the customer sequencer or the product leader.
    Failover(failover::FailoverArgs),
    /// Measure the gap in writes under each gray fault of the sequencer or leader, relative to freezing it.
    Gray(gray::GrayArgs),
    /// Load the customer database with one node down, tracking memory, disk and catch-up. Fails if usage is
    /// unbounded, the node does not catch up, or replicas differ.
    Soak(soak::SoakArgs),
}

pub async fn bench(command: BenchCommand) -> anyhow::Result<ExitCode> {
    match command {
        BenchCommand::Load(args) => load::load(*args).await,
        BenchCommand::Overload(args) => overload::overload(args).await,
        BenchCommand::Scenarios(args) => scenarios::scenarios(args).await,
        BenchCommand::Compare(args) => compare::run(args),
        BenchCommand::Failover(args) => failover::failover(args).await,
        BenchCommand::Gray(args) => gray::gray(args).await,
        BenchCommand::Soak(args) => soak::soak(args).await,
    }
}

/// The program of `--against`, by its whole path: a bare name would be looked for elsewhere when it is run.
fn program(path: &Path) -> anyhow::Result<PathBuf> {
    anyhow::ensure!(path.is_file(), "{} is not a program", path.display());
    Ok(std::path::absolute(path)?)
}

/// The file of `--json` that stands for standard output.
const STANDARD_OUTPUT: &str = "-";

/// Tells people something. With the JSON on standard output, what they read goes elsewhere.
fn say(json: Option<&Path>, text: &str) {
    match json {
        Some(path) if path.as_os_str() == STANDARD_OUTPUT => out::note(text),
        _ => out::line(text),
    }
}

/// Writes a result as JSON, if that is asked for.
fn write_json(json: Option<&Path>, value: &impl Serialize) -> anyhow::Result<()> {
    let Some(path) = json else { return Ok(()) };
    let text = serde_json::to_string(value)?;
    if path.as_os_str() == STANDARD_OUTPUT {
        out::line(&text);
        return Ok(());
    }
    std::fs::write(path, text + "\n").with_context(|| format!("can't write {}", path.display()))
}
