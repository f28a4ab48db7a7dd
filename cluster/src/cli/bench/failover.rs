//! `bench failover`: repeatedly kills or freezes the sequencer or the leader.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use crate::bench::failover::{Fault, Group, Setting, run};
use crate::bench::rtt::Rtt;
use crate::cli::{interrupted, listen};

#[derive(Debug, Args)]
pub struct FailoverArgs {
    /// The group to test: the victim is the customer sequencer or the product leader.
    #[arg(long)]
    target: Group,
    /// How the victim fails.
    #[arg(long, default_value = "kill")]
    fault: Fault,
    /// Round-trip time to add between database nodes, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t)]
    rtt: Rtt,
    /// Number of successive faults.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    kills: u32,
    /// Number of clients writing continuously.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=256))]
    clients: u32,
    /// Also write the result as JSON to this file (- for standard output).
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Interleave each fault with one in a cluster of another build's `agora` or `cluster` program. Both are
    /// called by this build's client. The JSON has that result under `against`.
    #[arg(long, value_name = "PROGRAM")]
    against: Option<PathBuf>,
}

pub async fn failover(args: FailoverArgs) -> anyhow::Result<ExitCode> {
    let shutdown = listen()?;
    let say = |text: &str| super::say(args.json.as_deref(), text);
    let against = args.against.as_deref().map(super::program).transpose()?;
    let setting =
        Setting { group: args.target, fault: args.fault, rtt: args.rtt, clients: args.clients as usize };
    let report = run(setting, args.kills as usize, against, &shutdown, say).await;
    if shutdown.stop.is_cancelled() {
        return Ok(interrupted());
    }
    let report = report?;
    say(&report.text());
    super::write_json(args.json.as_deref(), &report)?;
    Ok(ExitCode::SUCCESS)
}
