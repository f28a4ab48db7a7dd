//! Who may log in: `reset-password`, `disable-account`, `enable-account` and `rotate-jwt-key`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_admin::out;
use agora_db_client::{Customer, Product, reset_password, rotate_signing_key, set_disabled, signing_keys};
use agora_proto::credential::prepare_password;
use agora_proto::limits::PASSWORD_CHARS;
use agora_proto::v1::customer::{self, ResetPassword, SetDisabled, SigningKey};
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::{self, WithdrawItems};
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
    username: String,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Debug, Args)]
pub struct DisableArgs {
    #[command(flatten)]
    account: AccountArgs,
    /// Also take the seller's items off sale, for good.
    #[arg(long)]
    remove_items: bool,
}

pub async fn disable(DisableArgs { account, remove_items }: DisableArgs) -> anyhow::Result<ExitCode> {
    ensure!(!remove_items || account.role == UserRole::Seller, "only sellers have items to remove");
    let disabled = account.send(SetDisabled { disabled: true, ..account.enabling() }).await?;
    out::line(&format!("Disabled {:?} (id {}).", disabled.username, disabled.user_id));
    if remove_items {
        withdraw(&account.source, disabled.user_id).await?;
        out::line("Its items are off sale.");
    } else if account.role == UserRole::Seller {
        out::line("Its items stay on sale; --remove-items takes them off.");
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn enable(account: AccountArgs) -> anyhow::Result<ExitCode> {
    let enabled = account.send(account.enabling()).await?;
    out::line(&format!("Enabled {:?} (id {}).", enabled.username, enabled.user_id));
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
    fn role(&self) -> i32 {
        i32::from(if self.role == UserRole::Buyer { common::Role::Buyer } else { common::Role::Seller })
    }

    fn enabling(&self) -> SetDisabled {
        SetDisabled { role: self.role(), username: self.username.clone(), disabled: false }
    }

    async fn send(&self, change: SetDisabled) -> anyhow::Result<customer::Account> {
        let database = connect::<Customer>(&self.source.cluster_file().await?, Role::Customer)?;
        let (key, deadline) = (rand::random::<[u8; 16]>(), Instant::now() + self.source.timeout);
        set_disabled(&database, change, &key, deadline).await?.map_err(|refusal| anyhow!(refusal.detail))
    }
}

async fn withdraw(source: &SourceArgs, seller_id: u64) -> anyhow::Result<()> {
    let database = connect::<Product>(&source.cluster_file().await?, Role::Product)?;
    let command = product::Command::from(product::command::Body::WithdrawItems(WithdrawItems { seller_id }));
    loop {
        match database.execute(&command, Instant::now() + source.timeout).await?.body {
            Some(Body::Withdrawn(batch)) if batch.more => {}
            Some(Body::Withdrawn(_)) => return Ok(()),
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
