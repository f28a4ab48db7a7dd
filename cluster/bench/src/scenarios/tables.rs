//! The tables for one client count: a row for each function or total, and a column for each scenario.

use agora_workload::latency::Latencies;
use agora_workload::shoppers::Function;

use super::report::{Report, RunReport};
use super::scenario::Scenario;
use super::view::{View, WAITS};
use crate::report::Table;

pub const WITHOUT_HASHING: &str = "calls/s excluding account creation and login";

/// The report for a terminal.
pub fn text(report: &Report) -> String {
    let tables = View::all(report).into_iter().map(|view| {
        let mut rows = view.latency_rows(&|function| function.name().to_owned());
        rows.extend(view.throughput_rows("… excluding account\n  creation and login"));
        rows.extend(WAITS.map(|(name, wait)| view.row(name, &|it| format!("{:.0}", view.worst(it, wait)))));
        rows.push(view.row("errors", &|it| view.errors(it).to_string()));
        let runs: usize = view.scenarios().into_iter().map(|it| view.runs(it).count()).sum();
        let table = view.table("mean / p50 / p99 in ms", rows);
        format!("{} ({runs} run{})\n{table}", view.title(), if runs == 1 { "" } else { "s" })
    });
    tables.chain(report.remarks()).collect::<Vec<_>>().join("\n\n")
}

/// Mean, p50 and p99 in ms. `None` if no call succeeded.
pub fn latency_figures(latencies: &Latencies) -> Option<[String; 3]> {
    let us = [latencies.mean_us(), latencies.quantile_us(0.5) as f64, latencies.quantile_us(0.99) as f64];
    (latencies.count() > 0).then(|| us.map(|us| format!("{:.*}", if us < 1e4 { 2 } else { 0 }, us / 1e3)))
}

impl View<'_> {
    /// Latencies, slowdowns if there is a baseline, and totals.
    pub fn markdown_tables(self) -> String {
        let latencies = self.latency_rows(&|it| format!("`{}` ({})", it.name(), self.calls(it)));
        let slowdowns = self.functions().into_iter().map(|function| {
            let cell = |it| self.slowdown(it, function).map(|by| format!("{by:.2}")).unwrap_or_default();
            self.row(&format!("`{}`", function.name()), &cell)
        });
        let slowdowns = slowdowns.filter(|row| row[1..].iter().any(|cell| !cell.is_empty())).collect();
        let mut totals = self.throughput_rows(WITHOUT_HASHING);
        for (name, wait) in WAITS {
            let cell = |it| format!("{:.0} / {:.0} ms", self.mean(it, wait), self.worst(it, wait));
            totals.push(self.row(&format!("{name}, mean / worst run"), &cell));
        }
        totals.push(self.row("errors", &|it| self.errors(it).to_string()));
        totals.push(self.row("runs", &|it| self.runs(it).count().to_string()));
        let tables = [
            self.table("mean / p50 / p99 in ms (number of calls)", latencies),
            self.table("mean, relative to the no-failure run", slowdowns),
            self.table("all functions", totals),
        ];
        tables.iter().filter(|it| !it.rows.is_empty()).map(Table::markdown).collect::<Vec<_>>().join("\n")
    }

    fn latency_rows(self, label: &dyn Fn(Function) -> String) -> Vec<Vec<String>> {
        let text = |latencies| latency_figures(latencies).map_or("–".into(), |figures| figures.join(" / "));
        let cell = |scenario, function| self.latencies(scenario, function).map(text).unwrap_or_default();
        let row = |function| self.row(&label(function), &|scenario| cell(scenario, function));
        self.functions().into_iter().map(row).collect()
    }

    fn throughput_rows(self, second_label: &str) -> Vec<Vec<String>> {
        let row = |label, figure: fn(&RunReport) -> f64| {
            self.row(label, &|it| format!("{:.0}", self.mean(it, figure)))
        };
        vec![row("calls/s", |run| run.throughput), row(second_label, RunReport::throughput_without_hashing)]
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
    use super::super::report::tests::{incomplete, report};
    use super::*;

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
