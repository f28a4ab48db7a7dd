//! Who may log in: `reset-password`, `disable-account`, `enable-account` and `rotate-jwt-key`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_admin::out;
use agora_db_client::{Customer, Database, Product, reset_password, rotate_signing_key, signing_keys};
use agora_proto::credential::prepare_password;
use agora_proto::limits::PASSWORD_CHARS;
use agora_proto::v1::customer::{self, ResetPassword, SetDisabled, SigningKey};
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::{self, SuspendSeller};
use agora_proto::{common, parse_time};
use agora_runtime::Role;
use anyhow::{Context, anyhow, bail, ensure};
use clap::{Args, ValueEnum};
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;

use crate::cli::target::{SourceArgs, connect};

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum UserRole {
    Buyer,
    Seller,
}

#[derive(Debug, Args)]
pub struct AccountArgs {
    /// The account's role.
    #[arg(ignore_case = true)]
    role: UserRole,
    /// Its username.
    pub username: String,
    #[command(flatten)]
    pub source: SourceArgs,
}

pub async fn set_disabled(account: AccountArgs, disabled: bool) -> anyhow::Result<ExitCode> {
    let (file, timeout) = (account.source.cluster_file().await?, account.source.timeout);
    let change = SetDisabled { role: account.role(), username: account.username, disabled };
    let (database, key) = (connect::<Customer>(&file, Role::Customer)?, rand::random::<[u8; 16]>());
    let found = agora_db_client::set_disabled(&database, change, &key, Instant::now() + timeout).await?;
    let customer::Account { username, user_id, .. } = found.map_err(|refusal| anyhow!(refusal.detail))?;
    let (done, items) = if disabled { ("Disabled", "off sale") } else { ("Enabled", "on sale") };
    out::line(&format!("{done} {username:?} (id {user_id})."));
    if account.role == UserRole::Seller {
        let first = SuspendSeller { seller_id: user_id, suspended: disabled, after: None };
        suspend(&connect(&file, Role::Product)?, first, timeout)
            .await
            .with_context(|| format!("not all its items are {items} yet, so run this command again"))?;
        out::line(&format!("Its items are {items}."));
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn reset(account: AccountArgs) -> anyhow::Result<ExitCode> {
    let file = account.source.cluster_file().await?;
    let password = tokio::task::spawn_blocking(agora_clients::cli::new_password).await??;
    check_password(&password, file.accounts.min_password_length)?;
    let password_hash = agora_frontends::hash_password(&password)?;
    let reset = ResetPassword { role: account.role(), username: account.username, password_hash };
    let (key, deadline) = (rand::random::<[u8; 16]>(), Instant::now() + account.source.timeout);
    let found = reset_password(&connect::<Customer>(&file, Role::Customer)?, reset, &key, deadline).await?;
    let customer::Account { username, user_id, .. } = found.map_err(|refusal| anyhow!(refusal.detail))?;
    out::line(&format!("Reset the password of {username:?} (id {user_id}), and ended its sessions."));
    Ok(ExitCode::SUCCESS)
}

/// The frontends' rules. Nobody could log in with a password that is too long, or has a control character.
fn check_password(password: &str, min: usize) -> anyhow::Result<()> {
    let max = *PASSWORD_CHARS.end();
    let fits = prepare_password(password).chars().count() >= min && password.chars().count() <= max;
    ensure!(fits, "the new password must have {min} to {max} characters; nothing was changed");
    ensure!(
        !password.contains(char::is_control),
        "the new password must not contain control characters; nothing was changed"
    );
    Ok(())
}

impl AccountArgs {
    pub fn role(&self) -> i32 {
        i32::from(if self.role == UserRole::Buyer { common::Role::Buyer } else { common::Role::Seller })
    }
}

async fn suspend(
    database: &Database<Product>,
    mut batch: SuspendSeller,
    timeout: Duration,
) -> anyhow::Result<()> {
    loop {
        let command = product::command::Body::SuspendSeller(batch).into();
        match database.execute(&command, Instant::now() + timeout).await?.body {
            Some(Body::Suspension(done)) if done.next.is_some() => batch.after = done.next,
            Some(Body::Suspension(_)) => return Ok(()),
            Some(Body::Refusal(refusal) | Body::UnknownCall(refusal)) => bail!("{}", refusal.detail),
            _ => bail!("unexpected response from the product database"),
        }
    }
}

#[derive(Debug, Args)]
pub struct RotateArgs {
    /// How long earlier keys still verify. The default is a token's lifetime. After a leak, give 0s: users with
    /// a JWT must then log in again.
    #[arg(long, value_name = "TIME", value_parser = parse_time, default_value = "24h")]
    overlap: Duration,
    #[command(flatten)]
    source: SourceArgs,
}

pub async fn rotate(RotateArgs { overlap, source }: RotateArgs) -> anyhow::Result<ExitCode> {
    let database = connect::<Customer>(&source.cluster_file().await?, Role::Customer)?;
    let deadline = Instant::now().checked_add(source.timeout).context("--timeout is too long")?;
    let new = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).ok().context("can't generate a key")?;
    let new = SigningKey { pkcs8: new.as_ref().to_vec().into() };
    let old = signing_keys(&database, deadline).await??.current;
    let keys = rotate_signing_key(&database, old, new, overlap, deadline).await?;
    if keys.map_err(|refusal| anyhow!(refusal.detail))?.retired.is_empty() {
        out::line("Rotated the JWT key. No earlier key verifies.");
    } else {
        let overlap = humantime::format_duration(overlap);
        out::line(&format!("Rotated the JWT key. The previous key verifies for {overlap} more."));
    }
    Ok(ExitCode::SUCCESS)
}
