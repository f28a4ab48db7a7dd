//! `export`: writes one table of a running cluster to standard output.

use std::io::{self, BufWriter, ErrorKind, IsTerminal};
use std::process::ExitCode;

use agora_backup::{Archive, Format, Table};
use anyhow::Context;
use clap::Args;

use crate::cli::source::SourceArgs;

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// What to export.
    table: Table,
    /// The output format.
    #[arg(long, default_value = "csv")]
    format: Format,
    #[command(flatten)]
    source: SourceArgs,
}

pub async fn export(args: ExportArgs) -> anyhow::Result<ExitCode> {
    let ExportArgs { table, format, source } = args;
    // Progress would overwrite the rows.
    let doing = (!io::stdout().is_terminal()).then_some("exporting");
    let export = move |archive: &mut Archive| {
        Ok(agora_backup::export(archive, table, format, &mut BufWriter::new(io::stdout().lock())))
    };
    match source.with_snapshot(doing, export).await? {
        // The reader closed the pipe, as with `| head`.
        Err(error) if error.downcast_ref().map(io::Error::kind) == Some(ErrorKind::BrokenPipe) => {}
        outcome => outcome.context("the export is incomplete")?,
    }
    Ok(ExitCode::SUCCESS)
}
