//! The report for a terminal, as Markdown and as a page.

use std::collections::BTreeSet;

use agora_workload::latency::Latencies;
use agora_workload::report::{Chart, Tone, Verdict};
use agora_workload::{Block, Table, to_html, to_markdown, to_text};

use super::means;
use super::report::{Report, RunReport};
use super::scenario::Scenario;
use super::view::{View, WAITS};

const TITLE: &str = "Performance under failures";
const CAPTION: &str = "Mean throughput by number of sellers + buyers, with the range of the runs. Times are from the worst run at any client count.";

/// How to read the figures.
const NOTES: [(&str, &str); 6] = [
    (
        "A run",
        "uses a fresh 19-process cluster on the same machine as the clients. Processes are killed at its \
         midpoint; message loss lasts throughout. The customer node killed is the most recent sequencer, \
         a role that rotates with each write.",
    ),
    (
        "A client",
        "has one call in flight. It creates one account, logs in and out a few times, and otherwise runs \
         a mix of all functions. Account creation and every login run Argon2.",
    ),
    (
        "Latency",
        "is measured at the client over all runs, including retries at other frontends. With fewer than \
         100 calls, p99 is the maximum.",
    ),
    (
        "Throughput",
        "is given with and without account creation and login. Their time counts toward the run's \
         duration in both.",
    ),
    (
        "At the failure",
        "means within one second after it, or after the midpoint if nothing is killed. A gap is an \
         interval in which no client got a response. A stall of only some clients shows in the slowest \
         call, which excludes account creation and login.",
    ),
    (
        "The longest gap",
        "is measured from the failure until half of the clients finish, whatever its cause, including \
         machine stalls.",
    ),
];

pub fn text(report: &Report) -> String {
    let mut blocks = Vec::new();
    for view in View::all(report) {
        let runs: usize = view.scenarios().into_iter().map(|it| view.runs(it).count()).sum();
        let heading = format!("{} ({runs} run{})", view.title(), if runs == 1 { "" } else { "s" });
        blocks.extend([
            Block::Heading(heading),
            Block::Table(view.by_function()),
            Block::Table(view.totals()),
        ]);
    }
    blocks.extend(report.remarks().map(Block::Note));
    to_text(&blocks)
}

pub fn markdown(report: &Report, charts: &[Chart]) -> String {
    to_markdown(TITLE, Some(&verdict(report)), &blocks(report, charts))
}

pub fn page(report: &Report, charts: &[Chart]) -> String {
    to_html(TITLE, &verdict(report), &blocks(report, charts))
}

fn blocks(report: &Report, charts: &[Chart]) -> Vec<Block> {
    let (views, mut charts, mut blocks) = (View::all(report), charts.to_vec(), Vec::new());
    let mut take_charts = |suffix: &str| -> Vec<Block> {
        charts.extract_if(.., |chart| chart.name.ends_with(suffix)).map(Block::Chart).collect()
    };
    blocks.extend(report.remarks().map(Block::Note));
    for ((side, _), table) in
        means::SIDES.into_iter().zip(means::tables(report)).filter(|it| !it.1.rows.is_empty())
    {
        blocks.extend([Block::Heading(format!("{side}: mean response times in ms")), Block::Table(table)]);
    }
    blocks.push(Block::Heading("Failover".into()));
    if let Some(middle) = views.get(views.len() / 2) {
        blocks.extend(take_charts(&format!("around-the-failure-{}", middle.clients)));
    }
    blocks.extend([Block::Table(summary(report)), Block::Remark(CAPTION.into())]);
    blocks.push(Block::Heading("Method".into()));
    blocks.extend(report.about.blocks());
    blocks.push(Block::Terms(&NOTES));
    for view in views {
        blocks.push(Block::Heading(view.title()));
        blocks.extend(take_charts(&format!("-{}", view.clients)));
        let tables = [view.by_function(), view.slowdowns(), view.totals()];
        blocks.extend(tables.into_iter().filter(|table| !table.rows.is_empty()).map(Block::Table));
    }
    for chart in take_charts("scaling") {
        blocks.extend([Block::Heading("Scaling".into()), chart]);
    }
    if let Some(errors) = report.errors().strip_prefix('\n') {
        blocks.extend([Block::Heading("Errors".into()), Block::Code(errors.to_owned())]);
    }
    blocks
}

/// Whether clients saw errors, and how long a kill held them up.
fn verdict(report: &Report) -> Verdict {
    let functions = report.runs.iter().flat_map(|run| run.functions.values());
    let calls: u64 = functions.map(|function| function.count).sum();
    let complete = || report.runs.iter().filter(|run| run.complete);
    let (tone, headline) = match report.runs.iter().map(|run| run.errors).sum::<u64>() {
        0 if complete().next().is_none() => (Tone::Inconclusive, "No run is complete".to_owned()),
        0 => (Tone::Good, format!("None of {calls} calls failed")),
        errors => (Tone::Bad, format!("{errors} of {calls} calls failed")),
    };
    let kills = || complete().filter(|run| !run.died.is_empty());
    let mut gaps: Vec<f64> = kills().map(|run| run.timeline.gap_ms()).collect();
    gaps.sort_by(f64::total_cmp);
    let mut detail =
        format!("Processes were killed in {} of {} complete runs.", gaps.len(), complete().count());
    if let (Some(median), Some(worst)) = (gaps.get(gaps.len() / 2), gaps.last()) {
        let slowest = kills().map(|run| run.timeline.slowest_call_ms).fold(0.0, f64::max);
        detail += &format!(
            " Responses then paused for {median:.0} ms in the median run and {worst:.0} ms in the worst; \
             the slowest call took {slowest:.0} ms."
        );
    }
    Verdict { tone, headline, detail }
}

fn summary(report: &Report) -> Table {
    let views = View::all(report);
    let mut header = vec!["scenario".to_owned()];
    header.extend(views.iter().map(|view| format!("calls/s, {0}+{0}", view.clients)));
    header.extend(WAITS.map(|(name, _)| name.to_owned()));
    header.push("errors".into());
    let scenarios: BTreeSet<Scenario> = views.iter().flat_map(|view| view.scenarios()).collect();
    Table::new(&header, scenarios.into_iter().map(|scenario| row(&views, scenario)))
}

fn row(views: &[View], scenario: Scenario) -> Vec<String> {
    let rate = |view: &View| {
        let mut rates: Vec<f64> = view.runs(scenario).map(|run| run.throughput).collect();
        rates.sort_by(f64::total_cmp);
        match rates[..] {
            [] => String::new(),
            [only] => format!("{only:.0}"),
            [low, .., high] => {
                format!("{:.0} ({low:.0}–{high:.0})", view.mean(scenario, |run| run.throughput))
            }
        }
    };
    let worst = |wait| views.iter().map(|view| view.worst(scenario, wait)).fold(0.0, f64::max);
    let mut row = vec![scenario.to_string()];
    row.extend(views.iter().map(rate));
    row.extend(WAITS.map(|(_, wait)| format!("{:.0} ms", worst(wait))));
    row.push(views.iter().map(|view| view.errors(scenario)).sum::<u64>().to_string());
    row
}

/// Mean, p50 and p99 in ms, or a dash if no call succeeded.
fn latency_figures(latencies: &Latencies) -> String {
    let us = [latencies.mean_us(), latencies.quantile_us(0.5) as f64, latencies.quantile_us(0.99) as f64];
    let figures = us.map(|us| format!("{:.*}", if us < 1e4 { 2 } else { 0 }, us / 1e3));
    if latencies.count() > 0 { figures.join(" / ") } else { "–".into() }
}

/// The tables for one client count, with a column for each scenario.
impl View<'_> {
    fn by_function(self) -> Table {
        let rows = self.functions().into_iter().map(|function| {
            let cell = |it| self.latencies(it, function).map(latency_figures).unwrap_or_default();
            self.row(&format!("{} ({})", function.name(), self.calls(function)), &cell)
        });
        self.table("mean / p50 / p99 in ms (number of calls)", rows.collect())
    }

    /// It has no rows without a baseline.
    fn slowdowns(self) -> Table {
        let rows = self.functions().into_iter().map(|function| {
            let cell = |it| self.slowdown(it, function).map(|by| format!("{by:.2}")).unwrap_or_default();
            self.row(function.name(), &cell)
        });
        let rows = rows.filter(|row| row[1..].iter().any(|cell| !cell.is_empty()));
        self.table("mean, relative to the no-failure run", rows.collect())
    }

    fn totals(self) -> Table {
        let mean = |label, figure| self.row(label, &|it| format!("{:.0}", self.mean(it, figure)));
        let mut rows = vec![
            mean("calls/s", |run| run.throughput),
            mean("calls/s excluding account creation and login", RunReport::throughput_without_hashing),
        ];
        for (name, wait) in WAITS {
            let cell = |it| format!("{:.0} / {:.0} ms", self.mean(it, wait), self.worst(it, wait));
            rows.push(self.row(&format!("{name}, mean / worst run"), &cell));
        }
        let failed = (1..).zip(self.scenarios()).filter(|(_, scenario)| self.errors(*scenario) > 0);
        let tones = failed.map(|(column, _)| ((rows.len(), column), Tone::Bad)).collect();
        rows.push(self.row("errors", &|it| self.errors(it).to_string()));
        rows.push(self.row("runs", &|it| self.runs(it).count().to_string()));
        Table { tones, ..self.table("all functions", rows) }
    }

    fn row(self, label: &str, cell: &dyn Fn(Scenario) -> String) -> Vec<String> {
        std::iter::once(label.to_owned()).chain(self.scenarios().into_iter().map(cell)).collect()
    }

    fn table(self, corner: &str, rows: Vec<Vec<String>>) -> Table {
        Table::new(&self.row(corner, &|scenario| scenario.to_string()), rows)
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::{incomplete, report, run};
    use super::*;

    #[test]
    fn the_page_needs_no_other_file() {
        let report = report();
        let page = page(&report, &super::super::charts::charts(&report).unwrap());
        assert!(
            page.starts_with("<!DOCTYPE html>") && page.contains("<svg") && page.contains("search_items")
        );
        for outside in ["src=", "href=\"http", "@import", "url("] {
            assert!(!page.contains(outside), "{outside}");
        }
    }

    #[test]
    fn the_page_opens_with_the_verdict_the_mean_response_times_and_the_failover_chart() {
        let report = report();
        let page = page(&report, &super::super::charts::charts(&report).unwrap());
        let parts = [
            "1 of 4 calls failed",
            "740 ms",
            "<table",
            ">2.00<",
            "Throughput around the failure",
            "calls/s, 1+1",
            "Spread between runs",
        ];
        assert!(parts.map(|part| page.find(part).unwrap()).is_sorted());
    }

    #[test]
    fn error_texts_are_escaped() {
        let mut report = report();
        report.runs[0].error_kinds.insert("<script>alert(1)</script>".into(), 1);
        let page = page(&report, &[]);
        assert!(page.contains("&lt;script&gt;") && !page.contains("<script>"));
    }

    #[test]
    fn the_text_has_a_row_for_each_function_and_names_its_pictures() {
        let report = report();
        let charts = super::super::charts::charts(&report).unwrap();
        let text = markdown(&report, &charts);
        assert!(
            text.contains("| mean / p50 / p99 in ms (number of calls) | 4: product leader dies |"),
            "{text}"
        );
        assert!(text.contains("| search_items (2) | 2.00 / 2.00 / 2.00 |"), "{text}");
        assert!(!text.contains("make_purchase"), "{text}");
        assert!(text.contains("| longest gap, mean / worst run | 740 / 740 ms |"), "{text}");
        assert!(text.contains("(around-the-failure-1.svg)"), "{text}");
        assert!(text.contains("1 × search_items: unavailable"), "{text}");
    }

    #[test]
    fn slowdowns_appear_once_there_is_a_baseline() {
        let mut report = report();
        assert!(!markdown(&report, &[]).contains("no-failure run |"));
        report.add(run(Scenario::NoFailure));
        let text = markdown(&report, &[]);
        assert!(text.contains("| mean, relative to the no-failure run | 1: no failure | 4: "), "{text}");
        assert!(text.contains("| search_items |  | 1.00 |"), "{text}");
        assert!(text.contains("| calls/s excluding account creation and login | 2 | 2 |"), "{text}");
    }

    #[test]
    fn rows_have_throughput_by_client_count_and_the_worst_waits() {
        let mut report = report();
        for scenario in [Scenario::NoFailure, Scenario::ProductLeader] {
            let mut more = run(scenario);
            (more.report.clients, more.report.throughput, more.report.max_gap_ms) = (10, 30.0, 900.0);
            report.add(more);
        }
        let Table { header, rows, .. } = summary(&report);
        assert_eq!(header[..3], ["scenario", "calls/s, 1+1", "calls/s, 10+10"]);
        assert_eq!(rows[0][..3], ["1: no failure", "", "30"]);
        assert_eq!(rows[1], ["4: product leader dies", "3", "30", "740 ms", "2 ms", "900 ms", "2"]);
        let mut faster = run(Scenario::ProductLeader);
        faster.report.throughput = 7.0;
        report.add(faster);
        assert_eq!(summary(&report).rows[1][1], "5 (3–7)");
    }

    #[test]
    fn the_table_has_a_row_for_each_function_and_a_column_for_each_scenario() {
        let text = super::text(&report());
        assert!(text.contains("1 seller and 1 buyer (1 run)"), "{text}");
        assert!(text.contains("4: product leader dies") && text.contains("2.00 / 2.00 / 2.00"), "{text}");
        assert!(!text.contains("make_purchase"), "a function without calls has no row: {text}");
    }

    #[test]
    fn incomplete_runs_get_a_remark() {
        let mut report = Report::default();
        report.add(incomplete());
        let text = super::text(&report);
        assert!(text.contains("search_items") && text.contains("No run is complete: "), "{text}");
        report = super::super::report::tests::report();
        report.add(incomplete());
        assert!(super::text(&report).ends_with("are excluded."));
    }
}
