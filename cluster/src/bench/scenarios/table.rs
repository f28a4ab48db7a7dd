//! The tables: one for each number of clients, with a row for each function and a column for each scenario.

use comfy_table::{CellAlignment, Table};

use super::report::{Report, RunReport};
use super::view::{View, WAITS};
use super::{Function, Scenario};
use crate::cli::out;

/// All tables, one after the other.
pub(crate) fn tables(report: &Report) -> String {
    let mut parts: Vec<String> = View::all(report).into_iter().map(table).collect();
    parts.extend(report.remarks());
    parts.join("\n\n")
}

fn table(view: View) -> String {
    let scenarios = view.scenarios();
    let mut table = out::table();
    let header = std::iter::once("mean / p50 / p99 in ms".to_owned());
    table.set_header(header.chain(scenarios.iter().map(Scenario::to_string)));
    for function in view.functions() {
        let cells = scenarios.iter().map(|scenario| cell(view, *scenario, function));
        table.add_row(std::iter::once(function.name().to_owned()).chain(cells));
    }
    add_sums(&mut table, view, &scenarios);
    for column in 1..=scenarios.len() {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    let count: usize = scenarios.iter().map(|scenario| view.runs(*scenario).count()).sum();
    let count = if count == 1 { "1 run".to_owned() } else { format!("{count} runs") };
    format!("{} ({count})\n{table}", view.crowd())
}

/// What is told of all functions together: mean throughput, the waits of the worst run, number of errors.
fn add_sums(table: &mut Table, view: View, scenarios: &[Scenario]) {
    let mut row = |name: &str, value: &dyn Fn(Scenario) -> f64| {
        let cells = scenarios.iter().map(|scenario| format!("{:.0}", value(*scenario)));
        table.add_row(std::iter::once(name.to_owned()).chain(cells));
    };
    row("calls/s", &|scenario| view.mean(scenario, |run| run.throughput));
    row("… excluding account\n  creation and login", &|scenario| {
        view.mean(scenario, RunReport::throughput_without_hashing)
    });
    for (name, wait) in WAITS {
        row(name, &|scenario| view.worst(scenario, wait));
    }
    row("errors", &|scenario| view.errors(scenario) as f64);
}

/// Mean, median and 99th percentile, for people; empty if there was no such call at all.
pub(super) fn cell(view: View, scenario: Scenario, function: Function) -> String {
    let Some(latencies) = view.latencies(scenario, function) else { return String::new() };
    if latencies.count() == 0 {
        return "–".to_owned();
    }
    let ms = |us: f64| {
        let value = us / 1000.0;
        if value < 10.0 { format!("{value:.2}") } else { format!("{value:.0}") }
    };
    let (p50, p99) = (latencies.quantile_us(0.5) as f64, latencies.quantile_us(0.99) as f64);
    format!("{} / {} / {}", ms(latencies.mean_us()), ms(p50), ms(p99))
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::{report, run};
    use super::*;

    #[test]
    fn the_table_has_a_row_for_each_function_and_a_column_for_each_scenario() {
        let text = tables(&report());
        assert!(text.contains("1 seller and 1 buyer (1 run)"), "{text}");
        assert!(text.contains("4: product leader dies") && text.contains("2.00 / 2.00 / 2.00"), "{text}");
        assert!(!text.contains("make_purchase"), "what never occurred has no row: {text}");
    }

    #[test]
    fn runs_that_are_not_complete_are_told_of() {
        let incomplete = || {
            let mut run = run(Scenario::ProductLeader);
            run.report.complete = false;
            run
        };
        let mut report = Report::default();
        report.add(incomplete());
        let text = tables(&report);
        assert!(text.contains("search_items") && text.contains("No run is complete: "), "{text}");
        report = super::super::report::tests::report();
        report.add(incomplete());
        assert!(tables(&report).ends_with("are excluded."));
    }
}
