//! `bench soak`: full load while a customer node is down for a long time.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use agora_process::Log;
use clap::Args;

use crate::bench::soak::{Plan, run};
use crate::cli::{interrupted, listen, time};

#[derive(Debug, Args)]
pub struct SoakArgs {
    /// The customer node to take down. It is later restarted and must catch up under load.
    #[arg(long, value_name = "NAME", default_value = "customer-3")]
    down: String,
    /// How long the node stays down.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "10m")]
    time: Duration,
    /// Number of closed-loop writers.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    clients: u32,
    /// Maximum writes per second.
    #[arg(long, default_value_t = 1_000_000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// Sampling interval for memory and disk use.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "10s")]
    every: Duration,
    /// Time limit for the restarted node to catch up, rejoin the roster and serve calls.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "5m")]
    back_within: Duration,
    /// Log slots retained for the node that is down [default: the cluster default]
    #[arg(long, value_name = "SLOTS", value_parser = clap::value_parser!(u64).range(1..))]
    keep_log: Option<u64>,
    /// Also write the result as JSON to this file (- for standard output).
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Fails, after it has told all, when something was not as promised.
pub async fn soak(args: SoakArgs) -> anyhow::Result<ExitCode> {
    let shutdown = listen()?;
    let say = |text: &str| super::say(args.json.as_deref(), text);
    let log = Log::default();
    let plan = Plan {
        down: args.down.clone(),
        time: args.time,
        clients: args.clients as usize,
        rate: args.rate,
        every: args.every.max(Duration::from_millis(100)),
        back_within: args.back_within,
        keep_log_slots: args.keep_log.unwrap_or(log.keep_slots),
        keep_log_bytes: (log.keep_mebibytes as u64) << 20,
    };
    let report = run(&plan, &shutdown, |sample| say(&sample.to_string())).await;
    if shutdown.stop.is_cancelled() {
        return Ok(interrupted());
    }
    let report = report?;
    say(&report.text());
    super::write_json(args.json.as_deref(), &report)?;
    Ok(if report.verdict.kept { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
