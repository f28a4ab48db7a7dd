//! The report as a self-contained HTML page, with dark and print styles.

use agora_workload::report::{self as parts, Chart};
use maud::{PreEscaped, html};

use super::charts::split_lead;
use super::markdown::NOTES;
use super::report::{Report, RunReport};
use super::summary::{CAPTION, summary, verdict};
use super::tables::{WITHOUT_HASHING, latency_figures};
use super::view::{View, WAITS};

pub fn page(report: &Report, charts: &[Chart]) -> String {
    let about = &report.about;
    let summary = summary(report);
    let (lead, charts) = split_lead(charts);
    let body = html! {
        @if let Some(chart) = lead { (chart) }
        (parts::table(&summary.header, summary.rows))
        p.about { (CAPTION) }
        @for remark in report.remarks() { p.note { (remark) } }
        nav { @for view in View::all(report) { a href=(format!("#clients-{}", view.clients)) { (view.title()) } } }
        h2 { "Method" }
        p.about { (about.date) " · " (about.machine) " · version " (about.version) }
        pre { (about.command) }
        ul.notes { @for (subject, note) in NOTES { li { b { (subject) } " " (note) } } }
        @for view in View::all(report) {
            h2 id=(format!("clients-{}", view.clients)) { (view.title()) }
            @for chart in charts.iter().filter(|chart| chart.name.ends_with(&format!("-{}", view.clients))) { (chart) }
            (table(view))
        }
        @for chart in charts.iter().filter(|chart| chart.name == "scaling") {
            h2 { "Scaling" }
            (chart)
        }
        @let errors = report.errors();
        @if !errors.is_empty() {
            h2 { "Errors" }
            pre.bad { (errors.trim_start()) }
        }
    };
    parts::page("Performance under failures", &verdict(report), &body)
}

fn table(view: View) -> PreEscaped<String> {
    let present = view.scenarios();
    let mean = |scenario, figure| format!("{:.0}", view.mean(scenario, figure));
    html! {
        div.scroll {
            table {
                thead {
                    tr {
                        th { "mean " small { "(× the no-failure mean) · p50 · p99, in ms" } }
                        @for scenario in &present { th scope="col" { (scenario) } }
                    }
                }
                tbody {
                    @for function in view.functions() {
                        tr {
                            th scope="row" { (function.name()) small.quantiles { "calls: " (view.calls(function)) } }
                            @for scenario in &present {
                                td {
                                    @if let Some([mean, p50, p99]) = view.latencies(*scenario, function).and_then(latency_figures) {
                                        (mean) " "
                                        @if let Some(slowdown) = view.slowdown(*scenario, function) { small { (format!("(×{slowdown:.2})")) } }
                                        small.quantiles { (p50) " · " (p99) }
                                    }
                                }
                            }
                        }
                    }
                    tr { th scope="row" { b { "calls/s" } } @for scenario in &present { td { b { (mean(*scenario, |run| run.throughput)) } } } }
                    tr { th scope="row" { (WITHOUT_HASHING) } @for scenario in &present { td { (mean(*scenario, RunReport::throughput_without_hashing)) } } }
                    @for (name, wait) in WAITS {
                        tr { th scope="row" { (name) small.quantiles { "worst run" } } @for scenario in &present {
                            td { (mean(*scenario, wait)) " ms" small.quantiles { (format!("{:.0} ms", view.worst(*scenario, wait))) } }
                        } }
                    }
                    tr { th scope="row" { "errors" } @for scenario in &present { td.bad[view.errors(*scenario) > 0] { (view.errors(*scenario)) } } }
                    tr { th scope="row" { "runs" } @for scenario in &present { td { (view.runs(*scenario).count()) } } }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::report;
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
    fn the_page_opens_with_the_verdict_and_the_failover_chart() {
        let report = report();
        let page = page(&report, &super::super::charts::charts(&report).unwrap());
        let parts = [
            "1 of 4 calls failed",
            "740 ms",
            "Throughput around the failure",
            "<table",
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
}
