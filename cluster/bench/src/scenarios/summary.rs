//! The opening of a report: the verdict, and a row of throughput and worst waits for each scenario.

use std::collections::BTreeSet;

use agora_workload::report::{Tone, Verdict};

use super::report::Report;
use super::scenario::Scenario;
use super::view::{View, WAITS};
use crate::report::Table;

pub const CAPTION: &str = "Mean throughput by number of sellers + buyers, with the range of the runs. Times are from the worst run at any client count.";

/// Whether clients saw errors, and how long a kill held them up.
pub fn verdict(report: &Report) -> Verdict {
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

pub fn summary(report: &Report) -> Table {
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

#[cfg(test)]
mod tests {
    use super::super::report::tests::{report, run};
    use super::*;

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
}
