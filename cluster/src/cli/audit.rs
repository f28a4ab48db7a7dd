//! `audit`: checks the books of a running cluster.

use std::process::ExitCode;

use agora_admin::out;
use agora_backup::{Audit, Books};
use clap::Args;

use crate::cli::source::SourceArgs;

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Print one line of JSON instead of text.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: SourceArgs,
}

pub async fn audit(args: AuditArgs) -> anyhow::Result<ExitCode> {
    let audit =
        args.source.with_snapshot(Some("auditing"), |archive| Ok(Books::read(archive)?.audit())).await?;
    if args.json {
        out::line(&serde_json::to_string(&audit)?);
    } else {
        print(&audit);
    }
    Ok(if audit.balanced { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

pub(super) fn print(audit: &Audit) {
    let Audit { accounts, items, purchases, in_flight, charges, refunds, units_sold, mismatches, .. } = audit;
    let refunds = if *refunds == 0 { String::new() } else { format!(", refunds: {refunds}") };
    out::line(&format!(
        "accounts: {accounts}, items: {items}, purchases: {purchases} (and {in_flight} in flight), \
         charges: {charges}, units sold: {units_sold}{refunds}"
    ));
    mismatches.iter().for_each(|mismatch| out::line(&mismatch.to_string()));
    match mismatches.len() {
        0 => out::line("The books balance."),
        count => out::line(&format!("The books do not balance. Mismatches: {count}.")),
    }
}
