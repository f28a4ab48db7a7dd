//! `bench compare`: what a change did to the speed.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use comfy_table::CellAlignment;

use crate::bench::compare::{Comparison, Figures, Verdict, compare};
use crate::cli::out;

/// How sure intervals are unless told otherwise.
pub(super) const CONFIDENCE: f64 = 0.95;

#[derive(Debug, Args)]
pub struct CompareArgs {
    /// The baseline: JSON output of `agora bench scenarios` or `agora bench load`.
    first: PathBuf,
    /// The result to compare; ratios are this one divided by the baseline. Both commands produce an
    /// interleaved pair with `--against`.
    second: PathBuf,
    /// Confidence level of the intervals.
    #[arg(long, value_name = "SHARE", default_value_t = CONFIDENCE, value_parser = confidence)]
    confidence: f64,
    /// Also write the comparison as JSON to this file (- for standard output).
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

fn confidence(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(share) if share > 0.0 && share < 1.0 => Ok(share),
        _ => Err("expected a fraction between 0 and 1, like 0.95".into()),
    }
}

pub fn run(args: CompareArgs) -> anyhow::Result<ExitCode> {
    let (first, second) = (read(&args.first)?, read(&args.second)?);
    let rows = compare(&first, &second, args.confidence);
    anyhow::ensure!(
        !rows.is_empty(),
        "{} and {} have no complete run of the same scenario or load, number of clients and run number",
        args.first.display(),
        args.second.display()
    );
    super::say(args.json.as_deref(), &(table(&rows, args.confidence) + &cautions(&first, &second)));
    super::write_json(args.json.as_deref(), &rows)?;
    Ok(ExitCode::SUCCESS)
}

fn read(path: &Path) -> anyhow::Result<Figures> {
    let text = std::fs::read_to_string(path).with_context(|| format!("can't read {}", path.display()))?;
    serde_json::from_str(&text).and_then(Figures::read).with_context(|| {
        format!("{} is not JSON output of `agora bench scenarios` or `agora bench load`", path.display())
    })
}

/// What the ratios don't tell.
pub(super) fn cautions(first: &Figures, second: &Figures) -> String {
    let mut text = String::new();
    if first.twin.is_none() || first.twin != second.twin {
        text += "\nThe runs were not interleaved, so differences may be machine noise. See --against.";
    }
    let errors = [first.errors, second.errors];
    if errors != [0, 0] {
        text += &format!("\nFailed calls, excluded from the ratios: {} and {}.", errors[0], errors[1]);
    }
    text
}

pub(super) fn table(rows: &[Comparison], confidence: f64) -> String {
    let mut table = out::table();
    let interval = format!("{:.0} % interval", confidence * 100.0);
    table.set_header(["clients", "case", "figure", "runs", "ratio", interval.as_str(), "verdict"]);
    for row in rows {
        table.add_row([
            row.figure.clients.to_string(),
            row.figure.case.to_string(),
            row.figure.name().to_owned(),
            row.pairs.to_string(),
            format!("{:.3}", row.ratio),
            row.interval.map_or_else(String::new, |(low, high)| format!("{low:.3} – {high:.3}")),
            verdict(row.verdict).to_owned(),
        ]);
    }
    for column in [0, 3, 4, 5] {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    let count = |is: fn(Verdict) -> bool| rows.iter().filter(|row| is(row.verdict)).count();
    let differ = count(|verdict| matches!(verdict, Verdict::Better | Verdict::Worse));
    let judged = count(|verdict| verdict != Verdict::TooFewRuns);
    let by_chance = judged as f64 * (1.0 - confidence);
    format!(
        "{table}\nLatency ratios below 1 and throughput ratios above 1 are faster. Of {judged} rows \
         {differ} differ; about {by_chance:.0} would by chance alone."
    )
}

fn verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Better => "better",
        Verdict::Worse => "worse",
        Verdict::NoDifferenceShown => "no difference shown",
        Verdict::TooFewRuns => "too few runs",
    }
}
