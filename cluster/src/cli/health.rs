//! `health`: the cluster's state as an exit status.

use std::process::ExitCode;
use std::time::Duration;

use agora_admin::{Health, Level, out};
use clap::Args;

use crate::cli::status::{Source, examine};
use crate::cli::target::DataArgs;

/// An election or an epoch change should not fail a check, so a bad result is confirmed after this long.
const CONFIRM_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct HealthArgs {
    /// Print one line of JSON, with `health`, `problems` and `warnings`.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataArgs,
}

pub async fn health(args: HealthArgs) -> anyhow::Result<ExitCode> {
    let health = check(&args.data).await.unwrap_or_else(Health::unknown);
    if args.json {
        out::line(&serde_json::to_string(&health)?);
    } else {
        health.lines().for_each(|line| out::line(&out::wrap(&line)));
    }
    Ok(ExitCode::from(health.level as u8))
}

async fn check(args: &DataArgs) -> anyhow::Result<Health> {
    let source = Source::of(args)?;
    let (mut status, mut checkup) = examine(&source).await?;
    if Health::of(&status, &checkup).level != Level::Healthy {
        tokio::time::sleep(CONFIRM_AFTER).await;
        (status, checkup) = examine(&source).await?;
    }
    let mut health = Health::of(&status, &checkup);
    health.problems.extend(super::table::reasons(&status, &checkup));
    Ok(health)
}
