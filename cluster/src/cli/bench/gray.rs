//! `bench gray`: the gap in writes under gray faults.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::PossibleValuesParser;
use clap::{Args, ValueEnum};

use crate::bench::failover::Group;
use crate::bench::gray::run;
use crate::cli::{interrupted, listen};
use crate::network::Gray;

#[derive(Debug, Args)]
pub struct GrayArgs {
    /// The group to test [default: both]
    #[arg(long)]
    target: Option<Group>,
    /// A fault to compare with a freeze; may repeat [default: all]
    #[arg(long, value_parser = PossibleValuesParser::new(Gray::ALL.iter().map(|fault| fault.name())))]
    fault: Vec<String>,
    /// How often each fault is injected.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: u16,
    /// Also write the result as JSON to this file (- for standard output).
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

pub async fn gray(args: GrayArgs) -> anyhow::Result<ExitCode> {
    let shutdown = listen()?;
    let say = |text: &str| super::say(args.json.as_deref(), text);
    let groups = args.target.as_ref().map_or(Group::value_variants(), std::slice::from_ref);
    let mut faults = Gray::ALL.to_vec();
    faults.retain(|fault| args.fault.is_empty() || args.fault.iter().any(|name| name == fault.name()));
    let report = run(groups, &faults, args.rounds.into(), &shutdown, say).await;
    if shutdown.stop.is_cancelled() {
        return Ok(interrupted());
    }
    let report = report?;
    say(&report.to_string());
    super::write_json(args.json.as_deref(), &report)?;
    Ok(ExitCode::SUCCESS)
}
