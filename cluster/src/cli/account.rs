//! `disable-account` and `enable-account`.

use std::process::ExitCode;
use std::time::Instant;

use agora_admin::out;
use agora_db_client::{Customer, Product};
use agora_process::Role;
use agora_proto::common;
use agora_proto::customer::{self, SetDisabled};
use agora_proto::product::{self, WithdrawItems};
use anyhow::{anyhow, bail, ensure};
use clap::{Args, ValueEnum};

use crate::cli::source::{SourceArgs, connect};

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

impl AccountArgs {
    fn enabling(&self) -> SetDisabled {
        let role = if self.role == UserRole::Buyer { common::Role::Buyer } else { common::Role::Seller };
        SetDisabled { role: role.into(), username: self.username.clone(), disabled: false }
    }

    async fn send(&self, change: SetDisabled) -> anyhow::Result<customer::Account> {
        let database = connect::<Customer>(&self.source.cluster_file().await?, Role::Customer)?;
        let (key, deadline) = (rand::random::<[u8; 16]>(), Instant::now() + self.source.timeout);
        database.set_disabled(change, &key, deadline).await?.map_err(|refusal| anyhow!(refusal.detail))
    }
}

async fn withdraw(source: &SourceArgs, seller_id: u64) -> anyhow::Result<()> {
    let database = connect::<Product>(&source.cluster_file().await?, Role::Product)?;
    let body = Some(product::command::Body::WithdrawItems(WithdrawItems { seller_id }));
    let command = product::Command { idempotency: None, body };
    loop {
        match database.execute(&command, Instant::now() + source.timeout).await?.body {
            Some(product::response::Body::Withdrawn(batch)) if batch.more => {}
            Some(product::response::Body::Withdrawn(_)) => return Ok(()),
            Some(product::response::Body::Refusal(refusal)) => bail!("{}", refusal.detail),
            _ => bail!("unexpected response from the product database"),
        }
    }
}
