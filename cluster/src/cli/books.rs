//! The books: `audit` checks them, and `export` writes one table to standard output.

use std::io::{self, BufWriter, ErrorKind, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;

use agora_admin::out;
use agora_backup::{Archive, Audit, Books, Format, Table};
use anyhow::Context;
use clap::Args;

use crate::cli::target::{SourceArgs, open_backup, with_archive};

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Print one line of JSON instead of text.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: SourceArgs,
}

pub async fn audit(args: AuditArgs) -> anyhow::Result<ExitCode> {
    let audit = args
        .source
        .with_snapshot(None, Some("auditing"), |archive| Ok(Books::read(archive)?.audit()))
        .await?;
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

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// What to export.
    table: Table,
    /// The output format.
    #[arg(long, default_value = "csv")]
    format: Format,
    /// Read this backup instead of a running cluster. `-` is standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["data", "config"])]
    from: Option<PathBuf>,
    #[command(flatten)]
    source: SourceArgs,
}

pub async fn export(args: ExportArgs) -> anyhow::Result<ExitCode> {
    let ExportArgs { table, format, from, source } = args;
    // Progress would overwrite the rows.
    let doing = (!io::stdout().is_terminal()).then_some("exporting");
    let export = move |archive: &mut Archive| {
        Ok(agora_backup::export(archive, table, format, &mut BufWriter::new(out::private()?)))
    };
    let exported = match from {
        Some(file) => with_archive(open_backup(&file, &std::env::temp_dir()).await?, doing, export).await?,
        None => source.with_snapshot(Some(table), doing, export).await?,
    };
    match exported {
        // The reader closed the pipe, as with `| head`.
        Err(error) if error.downcast_ref().map(io::Error::kind) == Some(ErrorKind::BrokenPipe) => {}
        outcome => outcome.context("the export is incomplete")?,
    }
    Ok(ExitCode::SUCCESS)
}
