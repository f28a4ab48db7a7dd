//! The report as one page that needs nothing else: it reads on a screen, in the dark, and in print.

use maud::{DOCTYPE, PreEscaped, html};

use super::markdown::{NOTES, WITHOUT_HASHING};
use super::report::{Report, RunReport};
use super::summary::{CAPTION, summary};
use super::view::{View, WAITS};
use crate::bench::draw::Chart;

const STYLE: &str = "
:root { --ink: #222831; --faint: #667085; --line: #d0d5dd; --paper: #fff; --bad: #b42318; }
@media (prefers-color-scheme: dark) { :root { --ink: #e6e8eb; --faint: #98a2b3; --line: #3a4048; --paper: #16191d; --bad: #f97066; } }
* { box-sizing: border-box; }
body { color: var(--ink); background: var(--paper); font: 15px/1.5 system-ui, sans-serif; max-width: 64rem; margin: 0 auto; padding: 2rem 1.25rem 4rem; }
h1 { font-size: 1.7rem; line-height: 1.2; margin: 0 0 .5rem; } h2 { margin: 3rem 0 .75rem; font-size: 1.25rem; }
.about { color: var(--faint); margin: 0; } pre { white-space: pre-wrap; overflow-wrap: anywhere; color: var(--faint); font-size: .85rem; }
nav a { color: inherit; margin-right: 1rem; }
.wide { overflow-x: auto; width: max-content; max-width: calc(100vw - 3rem); position: relative; left: 50%; transform: translateX(-50%); } table { border-collapse: collapse; font-variant-numeric: tabular-nums; font-size: .85rem; margin: 1rem 0; }
th, td { padding: .3rem .7rem; border-bottom: 1px solid var(--line); text-align: right; white-space: nowrap; }
th:first-child, td:first-child { text-align: left; } thead th { border-bottom-width: 2px; vertical-align: bottom; white-space: normal; }
td small, tbody th small { color: var(--faint); } .bad { color: var(--bad); font-weight: 600; }
tbody th { font-weight: inherit; white-space: normal; } .quantiles::before { content: ' · '; }
@media screen and (max-width: 110rem) { .wide { width: min(max(100%, 72rem), 100vw - 3rem); } table { margin-inline: auto; } th, td { padding: .25rem .4rem; line-height: 1.3; } .quantiles { display: block; } .quantiles::before { content: none; } }
.summary { overflow-x: auto; } .summary table { width: 100%; font-size: 1em; } caption { caption-side: bottom; text-align: left; color: var(--faint); font-size: .85em; padding-top: .4rem; }
.notes { padding-left: 1.2rem; font-size: .9em; } .notes li { margin: .25rem 0; }
figure { margin: 1.5rem 0; } figure div { overflow-x: auto; } figure svg { display: block; width: 100%; min-width: 40rem; height: auto; border-radius: 6px; } figcaption { color: var(--faint); font-size: .85rem; } figcaption b { color: var(--ink); }
@media screen and (prefers-color-scheme: dark) { figure svg { filter: invert(.9) hue-rotate(180deg); } }
@page { size: A4 landscape; margin: 12mm; }
@media print { body { max-width: none; padding: 0; font-size: 11px; } .wide { overflow: visible; width: auto; max-width: none; left: 0; transform: none; } nav { display: none; } h2 { break-before: page; } figure, tr { break-inside: avoid; } figure svg { min-width: 0; max-height: 165mm; } h2 { margin-top: 0; } table { font-size: 8px; line-height: 1.3; } th, td { padding: .1rem .4rem; } }
";

/// The whole page.
pub(crate) fn page(report: &Report, charts: &[Chart]) -> String {
    let about = &report.about;
    let figure = |chart: &Chart| {
        html! {
            figure {
                div role="img" aria-label=(chart.title) { (PreEscaped(&chart.svg)) }
                figcaption { b { (chart.title) } ". " (chart.caption) }
            }
        }
    };
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "Performance under failures: " (about.date) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                h1 { "Performance under failures" }
                p.about { (about.date) " · " (about.machine) " · version " (about.version) }
                pre { (about.command) }
                (first_table(report))
                ul.notes { @for (subject, note) in NOTES { li { b { (subject) } " " (note) } } }
                @for remark in report.remarks() { p { (remark) } }
                nav { @for View { clients, .. } in View::all(report) { a href=(format!("#clients-{clients}")) { (clients) " + " (clients) } } }
                @for view in View::all(report) {
                    h2 id=(format!("clients-{}", view.clients)) { (view.crowd()) }
                    (table(view))
                    @for chart in charts.iter().filter(|chart| chart.name.ends_with(&format!("-{}", view.clients))) {
                        (figure(chart))
                    }
                }
                @for chart in charts.iter().filter(|chart| chart.name == "scaling") {
                    h2 { "Scaling" }
                    (figure(chart))
                }
                @let errors = report.errors();
                @if !errors.is_empty() {
                    h2 { "Errors" }
                    pre.bad { (errors.trim_start()) }
                }
            }
        }
    };
    page.into_string()
}

fn first_table(report: &Report) -> PreEscaped<String> {
    let (header, rows) = summary(report);
    html! {
        div.summary {
            table {
                caption { (CAPTION) }
                thead { tr { @for name in &header { th scope="col" { (name) } } } }
                tbody { @for row in &rows { tr { @for cell in row { td { (cell) } } } } }
            }
        }
    }
}

fn table(view: View) -> PreEscaped<String> {
    let present = view.scenarios();
    let ms = |us: f64| if us < 1e4 { format!("{:.2}", us / 1e3) } else { format!("{:.0}", us / 1e3) };
    let mean = |scenario, figure| format!("{:.0}", view.mean(scenario, figure));
    html! {
        div.wide {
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
                                    @if let Some(latencies) = view.latencies(*scenario, function).filter(|latencies| latencies.count() > 0) {
                                        (ms(latencies.mean_us())) " "
                                        @if let Some(slowdown) = view.slowdown(*scenario, function) { small { (format!("(×{slowdown:.2})")) } }
                                        small.quantiles { (ms(latencies.quantile_us(0.5) as f64)) " · " (ms(latencies.quantile_us(0.99) as f64)) }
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
        let page = page(&report, &super::super::charts(&report).unwrap());
        assert!(
            page.starts_with("<!DOCTYPE html>") && page.contains("<svg") && page.contains("search_items")
        );
        for outside in ["src=", "href=\"http", "@import", "url("] {
            assert!(!page.contains(outside), "{outside}");
        }
    }

    #[test]
    fn what_errors_say_is_shown_and_not_run() {
        let mut report = report();
        report.runs[0].error_kinds.insert("<script>alert(1)</script>".into(), 1);
        let page = page(&report, &[]);
        assert!(page.contains("&lt;script&gt;") && !page.contains("<script>"));
    }
}
