//! The SVG charts of a report.

use std::collections::{BTreeMap, BTreeSet};

use agora_workload::latency::Latencies;
use agora_workload::report::{ACCENT, ALARM, COLOURS, Chart, FAINT, INK};
use agora_workload::{Axis, Color, Mark, Panel, RGBColor, draw};
use anyhow::Result;

use super::report::Report;
use super::scenario::Scenario;
use super::view::{View, WAITS};

/// The part of a run that is shown, in milliseconds after the failure.
const AROUND: std::ops::Range<f64> = -1_000.0..2_000.0;

const SPREAD: &str = "Each dot is one run; the tick is the mean.";
const RESPONSE_TIMES: &str = "Dots are means; lines end at p99. Logarithmic scale.";
const FAILURE: &str = "Calls/s in 25 ms buckets: the line is the mean of the runs, the band their range. \
    0 is the midpoint, when any kills happen. \
    Red marks the longest gap between responses that began in the next second, in any run.";
const DISTRIBUTION: &str = "Cumulative share of calls by latency, excluding account creation and login.";

/// Calls/s at one moment, over several runs.
struct Rate {
    at_ms: f64,
    low: f64,
    mean: f64,
    high: f64,
}

/// All charts that the report has figures for.
pub fn charts(report: &Report) -> Result<Vec<Chart>> {
    let mut charts = Vec::new();
    let views = View::all(report);
    for view in &views {
        let chart = |name, title, caption, svg| Chart {
            name: format!("{name}-{}", view.clients),
            title: format!("{title}, {}", view.title()),
            caption,
            svg,
        };
        charts.extend([
            chart("spread", "Spread between runs", SPREAD, view.spread()?),
            chart("response-times", "Latency by function", RESPONSE_TIMES, view.response_times()?),
            chart("around-the-failure", "Throughput around the failure", FAILURE, view.around_failure()?),
            chart("distribution", "Latency distribution", DISTRIBUTION, view.distribution()?),
        ]);
    }
    if views.len() > 1 {
        charts.push(Chart {
            name: "scaling".into(),
            title: "Throughput by number of clients".into(),
            caption: "N sellers and N buyers, each with one call in flight.",
            svg: scaling(&views)?,
        });
    }
    Ok(charts)
}

fn colour(scenario: Scenario) -> RGBColor {
    COLOURS.get(scenario as usize).copied().unwrap_or(INK)
}

fn ms(value: f64) -> String {
    if value.abs() >= 1_000.0 { format!("{} s", value / 1_000.0) } else { format!("{value} ms") }
}

/// Labels only 1, 2 and 5 of each decade, because the other grid lines of a logarithmic axis are too close.
fn log_ms(value: f64) -> String {
    let leading = value / 10f64.powf(value.log10().floor());
    let has_label = [1.0, 2.0, 5.0, 10.0].iter().any(|digit| (leading - digit).abs() < 1e-6);
    if has_label { ms(value) } else { String::new() }
}

/// A logarithmic axis with room for these milliseconds.
fn latency_axis(values: impl Iterator<Item = f64>) -> Axis {
    let (mut low, mut high) = (f64::INFINITY, 0.0_f64);
    for value in values.filter(|value| *value > 0.0) {
        (low, high) = (low.min(value), high.max(value));
    }
    let range = if high == 0.0 { 0.1..10.0 } else { low * 0.8..(high * 1.25).max(low * 10.0) };
    let ticks_us = (0..9).flat_map(|decade| (1..=9).map(move |digit| digit * 10_u32.pow(decade)));
    Axis::logarithmic(range, ticks_us.map(|us| f64::from(us) / 1e3).map(|at| (at, log_ms(at))).collect())
}

fn with_legend(scenarios: impl IntoIterator<Item = Scenario>, panel: Panel) -> Result<String> {
    draw(&Vec::from_iter(scenarios.into_iter().map(|it| (it.to_string(), colour(it)))), 1, &[panel])
}

impl View<'_> {
    /// Strip plots: a row for each scenario, and a dot for each run.
    fn spread(&self) -> Result<String> {
        let scenarios = self.scenarios();
        let strips = |title: &str, figure, rows| {
            let highest = scenarios.iter().map(|scenario| self.worst(*scenario, figure)).fold(4.0, f64::max);
            let values = Axis::linear(0.0..highest * 1.1, 5, &|value| format!("{value:.0}"));
            let mut panel = Panel::new(title, 26 * scenarios.len() as u32, values, rows);
            for (row, &scenario) in scenarios.iter().enumerate() {
                let (mean, y) = (self.mean(scenario, figure), row as f64);
                let runs = self.runs(scenario).map(|run| (figure(run), y));
                panel.add(Mark::Dots(4), ACCENT.mix(0.5), runs.collect());
                panel.add(Mark::Line(2), INK, vec![(mean, y - 0.3), (mean, y + 0.3)]);
            }
            panel
        };
        let mut panels = vec![strips("calls/s", |run| run.throughput, Axis::rows(&scenarios))];
        for (name, wait) in &WAITS[..2] {
            panels.push(strips(&format!("{name}, ms"), *wait, Axis::rows(scenarios.iter().map(|_| ""))));
        }
        draw(&[], panels.len(), &panels)
    }

    fn response_times(&self) -> Result<String> {
        let (functions, scenarios, mut lines) = (self.functions(), self.scenarios(), Vec::new());
        for (row, &function) in functions.iter().enumerate() {
            for (place, &scenario) in scenarios.iter().enumerate() {
                let Some(calls) = self.latencies(scenario, function).filter(|it| it.count() > 0) else {
                    continue;
                };
                let y = row as f64 - 0.4 + 0.8 * (place as f64 + 0.5) / scenarios.len() as f64;
                lines.push((scenario, y, [calls.mean_us() / 1e3, calls.quantile_us(0.99) as f64 / 1e3]));
            }
        }
        let times = latency_axis(lines.iter().flat_map(|(.., ends)| *ends));
        let rows = Axis::rows(functions.iter().map(|function| function.name()));
        let mut panel = Panel::new("", 34 * functions.len().max(1) as u32, times, rows);
        for border in (1..functions.len()).map(|row| row as f64 - 0.5) {
            panel.add(Mark::Line(1), FAINT, vec![(0.0, border), (f64::INFINITY, border)]);
        }
        for (scenario, y, [mean, p99]) in lines {
            panel.add(Mark::Line(2), colour(scenario), vec![(mean, y), (p99, y)]);
            panel.add(Mark::Dots(3), colour(scenario), vec![(mean, y)]);
        }
        with_legend(scenarios, panel)
    }

    fn around_failure(&self) -> Result<String> {
        let lines: Vec<_> = self.scenarios().into_iter().map(|it| (it, self.rate_around(it))).collect();
        let top = lines.iter().flat_map(|(_, line)| line).map(|rate| rate.high).fold(1.0, f64::max) * 1.1;
        let panels = lines.into_iter().map(|(scenario, line)| {
            let mut panel =
                Panel::new(&scenario.to_string(), 105, Axis::linear(AROUND, 4, &ms), Axis::rate(top, 4));
            if let Some((from, to)) = self.worst_gap(scenario) {
                panel.add(Mark::Bar(None), ALARM.mix(0.45), vec![(from, top), (to, 0.0)]);
                let slowest = self.worst(scenario, |run| run.timeline.slowest_call_ms);
                panel.warning = format!("gap {:.0} ms, slowest call {slowest:.0} ms", to - from);
            }
            let points = |of: fn(&Rate) -> f64| line.iter().map(move |rate| (rate.at_ms, of(rate)));
            let band = points(|rate| rate.high).chain(points(|rate| rate.low).rev());
            panel.add(Mark::Fill, ACCENT.mix(0.2), band.collect());
            panel.add(Mark::Line(2), ACCENT, points(|rate| rate.mean).collect());
            panel
        });
        draw(&[], 2, &Vec::from_iter(panels))
    }

    /// Throughput in each bucket, over all runs that reached it.
    fn rate_around(&self, scenario: Scenario) -> Vec<Rate> {
        let mut buckets = BTreeMap::<i64, Vec<f64>>::new();
        for timeline in self.runs(scenario).map(|run| &run.timeline).filter(|line| line.bin_ms > 0) {
            let bin_ms = f64::from(timeline.bin_ms);
            let first = (timeline.from_ms / bin_ms).round() as i64;
            for (bin, count) in (first..).zip(&timeline.successes) {
                buckets.entry(bin).or_default().push(f64::from(*count) / bin_ms * 1e3);
            }
        }
        let bin_ms = self.runs(scenario).map(|run| f64::from(run.timeline.bin_ms)).fold(1.0, f64::max);
        let rate = |(bin, rates): (i64, Vec<f64>)| Rate {
            at_ms: (bin as f64 + 0.5) * bin_ms,
            low: rates.iter().copied().fold(f64::INFINITY, f64::min),
            mean: rates.iter().sum::<f64>() / rates.len() as f64,
            high: rates.iter().copied().fold(0.0, f64::max),
        };
        buckets.into_iter().map(rate).collect()
    }

    fn worst_gap(&self, scenario: Scenario) -> Option<(f64, f64)> {
        let died = self.runs(scenario).filter(|run| !run.died.is_empty());
        died.map(|run| run.timeline.gap).max_by(|a, b| (a.1 - a.0).total_cmp(&(b.1 - b.0)))
    }

    /// As in HdrHistogram plots, each step on the axis adds a nine: at `x`, one call in `x` is slower.
    fn distribution(&self) -> Result<String> {
        const SHARES: [(f64, &str); 5] =
            [(1.0, "0 %"), (1e1, "90 %"), (1e2, "99 %"), (1e3, "99.9 %"), (1e4, "99.99 %")];
        let (scenarios, mut lines) = (self.scenarios(), Vec::<Vec<_>>::new());
        for &scenario in &scenarios {
            let mut all = Latencies::new()?;
            let functions = self.functions().into_iter().filter(|function| !function.may_hash_password());
            functions.filter_map(|function| self.latencies(scenario, function)).for_each(|it| all.add(it));
            // The sample size limits the highest meaningful quantile.
            let end = all.count().clamp(10, 10_000) as f64;
            let points = (0..=200).map(|step| end.powf(f64::from(step) / 200.0));
            lines.push(points.map(|x| (x, all.quantile_us(1.0 - 1.0 / x) as f64 / 1e3)).collect());
        }
        let end = lines.iter().flatten().map(|(x, _)| *x).fold(10.0, f64::max);
        let shares = Axis::logarithmic(1.0..end, SHARES.map(|(at, name)| (at, name.to_owned())).into());
        let mut panel = Panel::new("", 300, shares, latency_axis(lines.iter().flatten().map(|(_, ms)| *ms)));
        for (scenario, line) in scenarios.iter().zip(lines) {
            panel.add(Mark::Line(2), colour(*scenario), line);
        }
        with_legend(scenarios, panel)
    }
}

fn scaling(views: &[View]) -> Result<String> {
    let scenarios: BTreeSet<Scenario> = views.iter().flat_map(|view| view.scenarios()).collect();
    let line = |scenario: Scenario| -> Vec<(f64, f64)> {
        let run = views.iter().filter(|view| view.runs(scenario).next().is_some());
        run.map(|view| (view.clients as f64, view.mean(scenario, |run| run.throughput))).collect()
    };
    let top = scenarios.iter().copied().flat_map(line).map(|(_, rate)| rate).fold(1.0, f64::max) * 1.1;
    let [least, most] = [views.first(), views.last()].map(|view| view.map_or(1.0, |it| it.clients as f64));
    let ticks = views.iter().map(|view| (view.clients as f64, format!("{0} + {0}", view.clients)));
    let clients = Axis::logarithmic(least * 0.9..most * 1.1, ticks.collect());
    let mut panel = Panel::new("", 300, clients, Axis::rate(top, 11));
    for &scenario in &scenarios {
        panel.add(Mark::Dots(3), colour(scenario), line(scenario));
        panel.add(Mark::Line(2), colour(scenario), line(scenario));
    }
    with_legend(scenarios, panel)
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::report;
    use super::*;

    #[test]
    fn labels_on_a_logarithmic_axis_have_room() {
        let labels = [0.2, 0.3, 1.0, 6.0, 10.0, 50.0, 100.0, 2_000.0].map(log_ms);
        assert_eq!(labels, ["0.2 ms", "", "1 ms", "", "10 ms", "50 ms", "100 ms", "2 s"]);
    }

    #[test]
    fn every_chart_is_a_picture_that_names_what_it_shows() {
        let charts = charts(&report()).unwrap();
        let names: Vec<&str> = charts.iter().map(|chart| chart.name.as_str()).collect();
        assert_eq!(names, ["spread-1", "response-times-1", "around-the-failure-1", "distribution-1"]);
        for chart in &charts {
            assert!(
                chart.svg.starts_with("<svg") && chart.svg.trim_end().ends_with("</svg>"),
                "{}",
                chart.name
            );
            assert!(chart.svg.contains("4: product leader dies"), "{}", chart.name);
        }
        assert!(charts[1].svg.contains("search_items") && !charts[1].svg.contains("make_purchase"));
        assert!(charts[2].svg.contains("gap 740 ms, slowest call 2 ms"));
    }
}
