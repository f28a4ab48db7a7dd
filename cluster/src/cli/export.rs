//! `export`: writes one table of a running cluster to standard output.

use std::io::{self, BufWriter, ErrorKind};
use std::process::ExitCode;

use agora_backup::{Format, Table};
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
    let mut archive = args.source.snapshot().await?;
    match agora_backup::export(
        &mut archive,
        args.table,
        args.format,
        &mut BufWriter::new(io::stdout().lock()),
    ) {
        // The reader closed the pipe, as with `| head`.
        Err(error) if error.downcast_ref().map(io::Error::kind) == Some(ErrorKind::BrokenPipe) => {}
        outcome => outcome.context("the export is incomplete")?,
    }
    Ok(ExitCode::SUCCESS)
}
