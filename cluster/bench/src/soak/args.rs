//! The flags of `bench soak`.

use std::time::Duration;

use agora_admin::time;
use agora_process::Log;
use clap::Args;

use crate::report::Output;

#[derive(Debug, Default, Args)]
pub struct SoakArgs {
    /// The customer node to take down. It is later restarted and must catch up under load.
    #[arg(long, value_name = "NAME", default_value = "customer-3")]
    pub down: String,
    /// How long the node stays down.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "10m")]
    pub time: Duration,
    /// Number of closed-loop writers.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub clients: u32,
    /// Maximum writes per second.
    #[arg(long, default_value_t = 1_000_000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub rate: u32,
    /// Sampling interval for memory and disk use.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "10s")]
    pub every: Duration,
    /// Time limit for the restarted node to catch up, rejoin the roster and serve calls.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "5m")]
    pub back_within: Duration,
    /// Log slots retained for the node that is down.
    #[arg(long, value_name = "SLOTS", default_value_t = Log::default().keep_slots, value_parser = clap::value_parser!(u64).range(1..))]
    pub keep_log: u64,
    #[arg(skip = (Log::default().keep_mebibytes as u64) << 20)]
    pub keep_log_bytes: u64,
    #[command(flatten)]
    pub output: Output,
}
