//! `rotate-jwt-key`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_admin::{out, time};
use agora_db_client::Customer;
use agora_process::Role;
use agora_proto::customer::SigningKey;
use anyhow::{Context, anyhow};
use clap::Args;
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;

use crate::cli::source::{SourceArgs, connect};

#[derive(Debug, Args)]
pub struct RotateArgs {
    /// How long earlier keys still verify. The default is a token's lifetime. After a leak, give 0s: users with
    /// a JWT must then log in again.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "24h")]
    overlap: Duration,
    #[command(flatten)]
    source: SourceArgs,
}

pub async fn rotate(RotateArgs { overlap, source }: RotateArgs) -> anyhow::Result<ExitCode> {
    let database = connect::<Customer>(&source.cluster_file().await?, Role::Customer)?;
    let deadline = Instant::now().checked_add(source.timeout).context("--timeout is too long")?;
    let new = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).ok().context("can't generate a key")?;
    let new = SigningKey { pkcs8: new.as_ref().to_vec().into() };
    let old = database.signing_keys(deadline).await??.current;
    let keys = database.rotate_signing_key(old, new, overlap, deadline).await?;
    if keys.map_err(|refusal| anyhow!(refusal.detail))?.retired.is_empty() {
        out::line("Rotated the JWT key. No earlier key verifies.");
    } else {
        let overlap = humantime::format_duration(overlap);
        out::line(&format!("Rotated the JWT key. The previous key verifies for {overlap} more."));
    }
    Ok(ExitCode::SUCCESS)
}
