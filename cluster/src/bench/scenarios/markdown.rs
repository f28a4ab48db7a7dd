//! The report as a Markdown text: the tables in the form of the assignment that this marketplace comes from, a row for each
//! client function and a column for each scenario.

use agora_workload::report::Chart;

use super::charts::split_lead;
use super::report::{Report, RunReport};
use super::summary::{CAPTION, summary, verdict};
use super::table::cell;
use super::view::{View, WAITS};
use super::{Function, Scenario};

/// The whole report. Its charts are files beside it.
pub(crate) fn markdown(report: &Report, charts: &[Chart]) -> String {
    let mut text = String::from("# Performance under failures\n\n");
    let (verdict, (lead, charts)) = (verdict(report), split_lead(charts));
    text +=
        &format!("**{}.** {}\n{}\n", verdict.headline, verdict.detail, lead.map(figure).unwrap_or_default());
    let (header, rows) = summary(report);
    text += &format!("{}\n*{CAPTION}*\n\n", grid(&header, &rows));
    let about = &report.about;
    text += &format!(
        "{} · {} · version {}\n\n```\n{}\n```\n\n",
        about.date, about.machine, about.version, about.command
    );
    for (subject, note) in NOTES {
        text += &format!("- **{subject}** {note}\n");
    }
    for remark in report.remarks() {
        text += &format!("\n{remark}\n");
    }
    for view in View::all(report) {
        text += &format!("\n## {}\n\n", view.crowd());
        text += &times(view);
        text += &slowdowns(view);
        text += &sums(view);
        for chart in charts.iter().filter(|chart| chart.name.ends_with(&format!("-{}", view.clients))) {
            text += &figure(chart);
        }
    }
    if let Some(chart) = charts.iter().find(|chart| chart.name == "scaling") {
        text += &format!("\n## Scaling\n{}", figure(chart));
    }
    let errors = report.errors();
    if !errors.is_empty() {
        text += &format!("\n## Errors\n\n```{errors}\n```\n");
    }
    text
}

pub(super) const WITHOUT_HASHING: &str = "calls/s excluding account creation and login";

/// How to read the figures.
pub(super) const NOTES: [(&str, &str); 6] = [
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

fn figure(chart: &Chart) -> String {
    format!("\n![{}]({}.svg)\n\n*{}. {}*\n", chart.title, chart.name, chart.title, chart.caption)
}

/// A table whose first column has names, and all others figures.
fn grid(header: &[String], rows: &[Vec<String>]) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let rule = format!("|---|{}\n", "---:|".repeat(header.len().saturating_sub(1)));
    line(header) + &rule + &rows.iter().map(|row| line(row)).collect::<String>()
}

/// A table with a column for each scenario, and these rows, each of which has a name.
fn table(view: View, first: &str, rows: impl IntoIterator<Item = (String, Vec<String>)>) -> String {
    let scenarios = view.scenarios().iter().map(Scenario::to_string).collect();
    let row = |(name, cells): (String, Vec<String>)| [vec![name], cells].concat();
    grid(&row((first.to_owned(), scenarios)), &rows.into_iter().map(row).collect::<Vec<_>>())
}

fn times(view: View) -> String {
    let rows = by_function(view, |scenario, function| cell(view, scenario, function));
    let counted = |((name, cells), function)| (format!("{name} ({})", view.calls(function)), cells);
    table(
        view,
        "mean / p50 / p99 in ms (number of calls)",
        rows.into_iter().zip(view.functions()).map(counted),
    )
}

/// Nothing, if there is nothing to compare.
fn slowdowns(view: View) -> String {
    let cell = |scenario, function| match view.slowdown(scenario, function) {
        Some(slowdown) => format!("{slowdown:.2}"),
        None => String::new(),
    };
    let mut rows = by_function(view, cell);
    rows.retain(|(_, cells)| cells.iter().any(|cell| !cell.is_empty()));
    if rows.is_empty() {
        return String::new();
    }
    String::from("\n") + &table(view, "mean, relative to the no-failure run", rows)
}

fn by_function(view: View, cell: impl Fn(Scenario, Function) -> String) -> Vec<(String, Vec<String>)> {
    let cells = |function| view.scenarios().into_iter().map(|scenario| cell(scenario, function)).collect();
    view.functions().into_iter().map(|function| (format!("`{}`", function.name()), cells(function))).collect()
}

fn sums(view: View) -> String {
    let row = |name: &str, value: &dyn Fn(Scenario) -> String| {
        (name.to_owned(), view.scenarios().into_iter().map(value).collect::<Vec<_>>())
    };
    let mean = |scenario, figure| format!("{:.0}", view.mean(scenario, figure));
    let mut rows = vec![
        row("calls/s", &|scenario| mean(scenario, |run| run.throughput)),
        row(WITHOUT_HASHING, &|scenario| mean(scenario, RunReport::throughput_without_hashing)),
    ];
    rows.extend(WAITS.map(|(name, wait)| {
        let both = |scenario| format!("{} / {:.0} ms", mean(scenario, wait), view.worst(scenario, wait));
        row(&format!("{name}, mean / worst run"), &both)
    }));
    rows.push(row("errors", &|scenario| view.errors(scenario).to_string()));
    rows.push(row("runs", &|scenario| view.runs(scenario).count().to_string()));
    String::from("\n") + &table(view, "all functions", rows)
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::{report, run};
    use super::*;

    #[test]
    fn the_text_has_a_row_for_each_function_and_names_its_pictures() {
        let report = report();
        let charts = super::super::charts(&report).unwrap();
        let text = markdown(&report, &charts);
        assert!(
            text.contains("| mean / p50 / p99 in ms (number of calls) | 4: product leader dies |"),
            "{text}"
        );
        assert!(text.contains("| `search_items` (2) | 2.00 / 2.00 / 2.00 |"), "{text}");
        assert!(!text.contains("`make_purchase`"), "{text}");
        assert!(text.contains("| longest gap, mean / worst run | 740 / 740 ms |"), "{text}");
        assert!(text.contains("(around-the-failure-1.svg)"), "{text}");
        assert!(text.contains("1 × search_items: unavailable"), "{text}");
    }

    #[test]
    fn means_stand_beside_those_without_a_failure_if_there_are_any() {
        let mut report = report();
        assert!(!markdown(&report, &[]).contains("no-failure run |"));
        report.add(run(Scenario::NoFailure));
        let text = markdown(&report, &[]);
        assert!(text.contains("| mean, relative to the no-failure run | 1: no failure | 4: "), "{text}");
        assert!(text.contains("| `search_items` |  | 1.00 |"), "{text}");
        assert!(text.contains("| calls/s excluding account creation and login | 2 | 2 |"), "{text}");
    }
}
