//! `bench failover`: kill -9 of the member that matters, again and again.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use crate::bench::failover::{Group, run};
use crate::cli::{interrupted, listen};

#[derive(Debug, Args)]
pub struct FailoverArgs {
    /// The group to test: kills the customer sequencer or the product leader.
    #[arg(long)]
    target: Group,
    /// Number of successive kills.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    kills: u32,
    /// Number of clients writing continuously.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=256))]
    clients: u32,
    /// Also write the result as JSON to this file (- for standard output).
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

pub async fn failover(args: FailoverArgs) -> anyhow::Result<ExitCode> {
    let shutdown = listen()?;
    let say = |text: &str| super::say(args.json.as_deref(), text);
    let (kills, clients) = (args.kills as usize, args.clients as usize);
    let report = run(args.target, kills, clients, &shutdown, |kill| say(&kill.to_string())).await;
    if shutdown.stop.is_cancelled() {
        return Ok(interrupted());
    }
    let report = report?;
    say(&report.text());
    super::write_json(args.json.as_deref(), &report)?;
    Ok(ExitCode::SUCCESS)
}
