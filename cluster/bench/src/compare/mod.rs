//! `bench compare`: the ratio of each figure in two results, with a confidence interval and a verdict.
//!
//! Runs with the same case, client count and run number form a pair. The interval is that of a paired t-test
//! on the logarithms of the figures.

mod figures;

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use agora_workload::Table;
use anyhow::{Context, Result, ensure};
use clap::Args;
use serde::Serialize;

use crate::report::Output;
use crate::report::stats::student_t;
pub use figures::Figures;
use figures::{Figure, Measure};

pub const CONFIDENCE: f64 = 0.95;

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
    #[command(flatten)]
    output: Output,
}

fn confidence(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(share) if share > 0.0 && share < 1.0 => Ok(share),
        _ => Err("expected a fraction between 0 and 1, like 0.95".into()),
    }
}

impl CompareArgs {
    pub fn run(&self) -> Result<ExitCode> {
        let comparisons = Comparisons::new(&read(&self.first)?, &read(&self.second)?, self.confidence);
        ensure!(
            !comparisons.rows.is_empty(),
            "{} and {} have no complete run of the same scenario or load, number of clients and run number",
            self.first.display(),
            self.second.display()
        );
        self.output.publish(&comparisons)?;
        Ok(ExitCode::SUCCESS)
    }
}

const REPORT_MEBIBYTES: u64 = 16;

fn read(path: &Path) -> Result<Figures> {
    let text = agora_runtime::read_text_file(path, REPORT_MEBIBYTES)
        .with_context(|| format!("can't read {}", path.display()))?;
    serde_json::from_str(&text).and_then(Figures::read).with_context(|| {
        format!("{} is not JSON output of `agora bench scenarios` or `agora bench load`", path.display())
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    Better,
    Worse,
    /// The interval contains 1.
    NoDifferenceShown,
    /// One pair, or none.
    TooFewRuns,
}

/// A figure of the second result divided by that of the first.
#[derive(Clone, Debug, Serialize)]
struct Comparison {
    #[serde(flatten)]
    figure: Figure,
    pairs: usize,
    /// The geometric mean of the pairs' ratios.
    ratio: f64,
    interval: Option<(f64, f64)>,
    verdict: Verdict,
}

#[derive(Serialize)]
#[serde(transparent)]
pub struct Comparisons {
    rows: Vec<Comparison>,
    #[serde(skip)]
    confidence: f64,
    #[serde(skip)]
    caveats: String,
}

impl Comparisons {
    pub fn new(first: &Figures, second: &Figures, confidence: f64) -> Self {
        Comparisons { rows: compare(first, second, confidence), confidence, caveats: caveats(first, second) }
    }
}

fn caveats(first: &Figures, second: &Figures) -> String {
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

/// Every figure that both results have.
fn compare(first: &Figures, second: &Figures, confidence: f64) -> Vec<Comparison> {
    let both = first.values.iter().filter_map(|(figure, runs)| {
        let others = second.values.get(figure)?;
        let ratios: Vec<f64> =
            runs.iter().filter_map(|(run, value)| Some((others.get(run)? / value).ln())).collect();
        (!ratios.is_empty()).then(|| comparison(figure.clone(), &ratios, confidence))
    });
    both.collect()
}

fn comparison(figure: Figure, logarithms: &[f64], confidence: f64) -> Comparison {
    let (pairs, count) = (logarithms.len(), logarithms.len() as f64);
    let mean = logarithms.iter().sum::<f64>() / count;
    let interval = (pairs > 1).then(|| {
        let variance = logarithms.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / (count - 1.0);
        let margin = student_t(confidence, pairs - 1) * (variance / count).sqrt();
        ((mean - margin).exp(), (mean + margin).exp())
    });
    let verdict = match interval {
        None => Verdict::TooFewRuns,
        Some((low, high)) if !(low > 1.0 || high < 1.0) => Verdict::NoDifferenceShown,
        Some(_) if (mean > 0.0) == (figure.measure == Measure::Throughput) => Verdict::Better,
        Some(_) => Verdict::Worse,
    };
    Comparison { figure, pairs, ratio: mean.exp(), interval, verdict }
}

impl fmt::Display for Comparisons {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Comparisons { rows, confidence, caveats } = self;
        let interval = format!("{:.0} % interval", confidence * 100.0);
        let header = ["clients", "case", "figure", "runs", "ratio", &interval, "verdict"];
        let cells = rows.iter().map(|row| {
            vec![
                row.figure.clients.to_string(),
                row.figure.case.to_string(),
                row.figure.name().to_owned(),
                row.pairs.to_string(),
                format!("{:.3}", row.ratio),
                row.interval.map_or_else(String::new, |(low, high)| format!("{low:.3} – {high:.3}")),
                verdict(row.verdict).to_owned(),
            ]
        });
        let table = Table { text_columns: &[1, 2, 6], ..Table::new(&header, cells) };
        let count = |verdict| rows.iter().filter(|row| row.verdict == verdict).count();
        let differ = count(Verdict::Better) + count(Verdict::Worse);
        let judged = differ + count(Verdict::NoDifferenceShown);
        let by_chance = judged as f64 * (1.0 - confidence);
        write!(
            f,
            "{table}\nLatency ratios below 1 and throughput ratios above 1 are faster. Of {judged} rows \
             {differ} differ; about {by_chance:.0} would by chance alone.{caveats}"
        )
    }
}

fn verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Better => "better",
        Verdict::Worse => "worse",
        Verdict::NoDifferenceShown => "no difference shown",
        Verdict::TooFewRuns => "too few runs",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::figures::Case;
    use super::*;

    fn figure(function: Option<&str>) -> Figure {
        let case = Case::Scenario { scenario: 1, variant: None };
        let measure = function.map_or(Measure::Throughput, |_| Measure::Mean);
        Figure { clients: 1, case, function: function.map(str::to_owned), measure }
    }

    fn of(function: Option<&str>, ratios: &[f64]) -> Comparison {
        let logarithms: Vec<f64> = ratios.iter().map(|ratio| ratio.ln()).collect();
        comparison(figure(function), &logarithms, 0.95)
    }

    #[test]
    fn a_steady_ratio_is_a_verdict_and_its_direction_depends_on_the_figure() {
        let shorter = [0.5, 0.52, 0.48, 0.5];
        assert_eq!(of(Some("search_items"), &shorter).verdict, Verdict::Better);
        assert_eq!(of(None, &shorter).verdict, Verdict::Worse);
        let longer = [2.0, 2.1, 1.9];
        assert_eq!(of(Some("search_items"), &longer).verdict, Verdict::Worse);
        assert_eq!(of(None, &longer).verdict, Verdict::Better);
    }

    #[test]
    fn noise_and_a_single_pair_give_no_verdict() {
        assert_eq!(of(None, &[0.7, 1.5, 1.1, 0.8]).verdict, Verdict::NoDifferenceShown);
        let one = of(None, &[0.1]);
        assert_eq!((one.verdict, one.interval), (Verdict::TooFewRuns, None));
    }

    #[test]
    fn the_interval_follows_the_t_distribution() {
        // Two pairs: one degree of freedom, whose 97.5 % point is 12.706 (any table of t).
        let comparison = of(None, &[1.0_f64.exp(), 3.0_f64.exp()]);
        let (low, high) = comparison.interval.unwrap();
        assert!((comparison.ratio.ln() - 2.0).abs() < 1e-9);
        assert!((low.ln() - (2.0 - 12.706)).abs() < 0.01 && (high.ln() - (2.0 + 12.706)).abs() < 0.01);
    }

    #[test]
    fn runs_are_paired_by_their_numbers() {
        let report = |run: usize, throughput: f64| {
            let run =
                json!({"scenario": 4, "clients": 1, "run": run, "throughput": throughput, "functions": {}});
            Figures::read(json!({"runs": [run]})).unwrap()
        };
        let compared = compare(&report(1, 3.0), &report(1, 6.0), 0.95);
        assert!((compared[0].ratio - 2.0).abs() < 1e-9 && compared[0].pairs == 1);
        assert!(compare(&report(1, 3.0), &report(7, 6.0), 0.95).is_empty());
    }

    #[test]
    fn a_node_is_compared_with_itself_whichever_others_were_measured() {
        let at = |node: &str| json!({"target": "customer", "op": "write", "clients": 1, "node": node, "ops_per_s": 9, "p50_us": 0, "p99_us": 0, "errors": 0});
        let [all, one] = [json!([at("a"), at("b")]), at("b")].map(|json| Figures::read(json).unwrap());
        let cases: Vec<_> = compare(&all, &one, 0.95).iter().map(|row| row.figure.case.to_string()).collect();
        assert_eq!(cases, ["customer write at b"]);
    }

    #[test]
    fn runs_of_a_load_are_paired_by_position() {
        let run = |op: &str, ops_per_s: f64, p99_us: u64| json!({"target": "product", "op": op, "clients": 8, "ops_per_s": ops_per_s, "p50_us": 90, "p99_us": p99_us, "errors": 0});
        let first = Figures::read(json!([run("write", 100.0, 500), run("write", 900.0, 700)])).unwrap();
        let second = Figures::read(json!([run("write", 200.0, 1500), run("write", 1800.0, 2100)])).unwrap();
        let compared = compare(&first, &second, 0.95);
        let verdicts: Vec<_> = compared.iter().map(|row| (row.figure.name(), row.verdict)).collect();
        let expected =
            [("calls/s", Verdict::Better), ("p50", Verdict::NoDifferenceShown), ("p99", Verdict::Worse)];
        assert_eq!(verdicts, expected);
        assert!(compare(&first, &Figures::read(run("read", 100.0, 500)).unwrap(), 0.95).is_empty());
    }
}
