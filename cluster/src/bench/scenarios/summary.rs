//! The table with which a report begins: a row for each scenario, with its throughput at each number of clients, and the worst that
//! happened in any of its runs.

use std::collections::BTreeSet;

use super::Scenario;
use super::report::Report;
use super::view::{View, WAITS};

/// What its columns are.
pub(super) const CAPTION: &str =
    "Mean throughput by number of sellers + buyers. Times are from the worst run at any client count.";

/// The names of the columns, and the rows. Each row begins with its scenario.
pub(super) fn summary(report: &Report) -> (Vec<String>, Vec<Vec<String>>) {
    let views = View::all(report);
    let mut header = vec!["scenario".to_owned()];
    header.extend(views.iter().map(|view| format!("calls/s, {0}+{0}", view.clients)));
    header.extend(WAITS.map(|(name, _)| name.to_owned()));
    header.push("errors".into());
    let scenarios: BTreeSet<Scenario> = views.iter().flat_map(|view| view.scenarios()).collect();
    (header, scenarios.into_iter().map(|scenario| row(&views, scenario)).collect())
}

fn row(views: &[View], scenario: Scenario) -> Vec<String> {
    let rate = |view: &View| match view.runs(scenario).next() {
        Some(_) => format!("{:.0}", view.mean(scenario, |run| run.throughput)),
        None => String::new(),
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
    fn rates_are_told_for_each_number_of_clients_and_waits_of_the_worst_run() {
        let mut report = report();
        for scenario in [Scenario::NoFailure, Scenario::ProductLeader] {
            let mut more = run(scenario);
            (more.report.clients, more.report.throughput, more.report.max_gap_ms) = (10, 30.0, 900.0);
            report.add(more);
        }
        let (header, rows) = summary(&report);
        assert_eq!(header[..3], ["scenario", "calls/s, 1+1", "calls/s, 10+10"]);
        assert_eq!(rows[0][..3], ["1: no failure", "", "30"]);
        assert_eq!(rows[1], ["4: product leader dies", "3", "30", "740 ms", "2 ms", "900 ms", "2"]);
    }
}
