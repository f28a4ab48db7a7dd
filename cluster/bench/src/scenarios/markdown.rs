//! The report as Markdown, with links to the chart files.

use agora_workload::report::Chart;

use super::charts::split_lead;
use super::report::Report;
use super::summary::{CAPTION, summary, verdict};
use super::view::View;
use crate::report::figure;

pub fn markdown(report: &Report, charts: &[Chart]) -> String {
    let mut text = String::from("# Performance under failures\n\n");
    let (verdict, (lead, charts)) = (verdict(report), split_lead(charts));
    text +=
        &format!("**{}.** {}\n{}\n", verdict.headline, verdict.detail, lead.map(figure).unwrap_or_default());
    text += &format!("{}\n*{CAPTION}*\n\n", summary(report).markdown());
    text += &report.about.markdown();
    for (subject, note) in NOTES {
        text += &format!("- **{subject}** {note}\n");
    }
    for remark in report.remarks() {
        text += &format!("\n{remark}\n");
    }
    for view in View::all(report) {
        text += &format!("\n## {}\n\n", view.title());
        text += &view.markdown_tables();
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

/// How to read the figures.
pub const NOTES: [(&str, &str); 6] = [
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

#[cfg(test)]
mod tests {
    use super::super::report::tests::{report, run};
    use super::super::scenario::Scenario;
    use super::*;

    #[test]
    fn the_text_has_a_row_for_each_function_and_names_its_pictures() {
        let report = report();
        let charts = super::super::charts::charts(&report).unwrap();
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
    fn slowdowns_appear_once_there_is_a_baseline() {
        let mut report = report();
        assert!(!markdown(&report, &[]).contains("no-failure run |"));
        report.add(run(Scenario::NoFailure));
        let text = markdown(&report, &[]);
        assert!(text.contains("| mean, relative to the no-failure run | 1: no failure | 4: "), "{text}");
        assert!(text.contains("| `search_items` |  | 1.00 |"), "{text}");
        assert!(text.contains("| calls/s excluding account creation and login | 2 | 2 |"), "{text}");
    }
}
