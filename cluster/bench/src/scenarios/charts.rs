//! The SVG charts of a report.

use std::collections::{BTreeMap, BTreeSet};

use agora_workload::latency::Latencies;
use agora_workload::report::{
    ACCENT, ALARM, Area, COLOURS, Chart, FAINT, INK, axes, below_legend, picture, text,
};
use agora_workload::shoppers::Function;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::report::Report;
use super::scenario::Scenario;
use super::view::View;

/// The part of a run that is shown, in milliseconds after the failure.
const AROUND: std::ops::Range<f64> = -1_000.0..2_000.0;

/// Calls/s at one moment, over several runs.
struct Rate {
    at_ms: f64,
    low: f64,
    mean: f64,
    high: f64,
}

/// The chart that a report opens with, the failover at the middle client count, and all others.
pub fn split_lead(charts: &[Chart]) -> (Option<&Chart>, Vec<&Chart>) {
    let failovers: Vec<_> =
        charts.iter().filter(|chart| chart.name.starts_with("around-the-failure")).collect();
    let lead = failovers.get(failovers.len() / 2).copied();
    (lead, charts.iter().filter(|chart| lead.is_none_or(|lead| lead.name != chart.name)).collect())
}

/// All charts that the report has figures for.
pub fn charts(report: &Report) -> anyhow::Result<Vec<Chart>> {
    let mut charts = Vec::new();
    let views = View::all(report);
    for view in &views {
        let (clients, title) = (view.clients, view.title());
        charts.push(super::spread::chart(*view)?);
        charts.push(Chart {
            name: format!("response-times-{clients}"),
            title: format!("Latency by function, {title}"),
            caption: "Dots are means; lines end at p99. Logarithmic scale.",
            svg: picture(100 + 34 * view.functions().len() as u32, |area| view.response_times(area))?,
        });
        charts.push(Chart {
            name: format!("around-the-failure-{clients}"),
            title: format!("Throughput around the failure, {title}"),
            caption: "Calls/s in 25 ms buckets: the line is the mean of the runs, the band their range. \
                0 is the midpoint, when any kills happen. \
                Red marks the longest gap between responses that began in the next second, in any run.",
            svg: picture(150 * view.scenarios().len().div_ceil(2) as u32 + 30, |area| {
                view.around_failure(area)
            })?,
        });
        charts.push(Chart {
            name: format!("distribution-{clients}"),
            title: format!("Latency distribution, {title}"),
            caption: "Cumulative share of calls by latency, excluding account creation and login.",
            svg: picture(380, |area| view.distribution(area))?,
        });
    }
    if views.len() > 1 {
        charts.push(Chart {
            name: "scaling".into(),
            title: "Throughput by number of clients".into(),
            caption: "N sellers and N buyers, each with one call in flight.",
            svg: picture(380, |area| scaling(&views, area))?,
        });
    }
    Ok(charts)
}

fn colour(scenario: Scenario) -> RGBColor {
    let index = Scenario::ALL.iter().position(|known| *known == scenario).unwrap_or(0);
    COLOURS.get(index).copied().unwrap_or(INK)
}

fn ms(value: &f64) -> String {
    match *value {
        value if value.abs() >= 1_000.0 => format!("{} s", value / 1_000.0),
        value => format!("{value} ms"),
    }
}

/// Labels only 1, 2 and 5 of each decade, because the grid lines of a logarithmic axis label together.
fn log_ms(value: &f64) -> String {
    let leading = value / 10f64.powf(value.log10().floor());
    let has_label = [1.0, 2.0, 5.0, 10.0].iter().any(|digit| (leading - digit).abs() < 1e-6);
    if has_label { ms(&((value * 1e6).round() / 1e6)) } else { String::new() }
}

/// A padded range for a logarithmic axis of milliseconds.
fn decades(values: impl Iterator<Item = f64>) -> std::ops::Range<f64> {
    let (mut low, mut high) = (f64::INFINITY, 0.0_f64);
    for value in values.filter(|value| *value > 0.0) {
        (low, high) = (low.min(value), high.max(value));
    }
    if high == 0.0 { 0.1..10.0 } else { low * 0.8..(high * 1.25).max(low * 10.0) }
}

fn legend(scenarios: &[Scenario]) -> Vec<(String, RGBColor)> {
    scenarios.iter().map(|scenario| (scenario.to_string(), colour(*scenario))).collect()
}

impl View<'_> {
    fn response_times(&self, area: &Area) -> anyhow::Result<()> {
        let (functions, scenarios) = (self.functions(), self.scenarios());
        let figures = |scenario: Scenario, function: Function| {
            let latencies = self.latencies(scenario, function).filter(|latencies| latencies.count() > 0)?;
            Some((latencies.mean_us() / 1e3, latencies.quantile_us(0.99) as f64 / 1e3))
        };
        let every = scenarios.iter().flat_map(|scenario| functions.iter().map(|f| figures(*scenario, *f)));
        let span = decades(every.flatten().flat_map(|(mean, p99)| [mean, p99]));
        let rows = functions.len() as f64;
        let area = &below_legend(area, &legend(&scenarios))?;
        let mut chart = ChartBuilder::on(area)
            .margin(10)
            .x_label_area_size(30)
            .y_label_area_size(200)
            .build_cartesian_2d(span.log_scale(), 0.0..rows)?;
        axes(&mut chart).disable_y_mesh().y_labels(0).x_label_formatter(&log_ms).draw()?;
        for (index, function) in functions.iter().enumerate() {
            let middle = rows - index as f64 - 0.5;
            // Backend coordinates are absolute, but the area draws relative to its own origin.
            let (x, y) = chart.backend_coord(&(chart.x_range().start, middle));
            let (left, top) = area.get_base_pixel();
            area.draw(&Text::new(function.name(), (x - left - 190, y - top - 7), text(13)))?;
            let line = rows - index as f64 - 1.0;
            let ends = [(chart.x_range().start, line), (chart.x_range().end, line)];
            chart.draw_series(std::iter::once(PathElement::new(ends, FAINT.mix(0.6))))?;
        }
        let step = 0.8 / scenarios.len().max(1) as f64;
        for (place, scenario) in scenarios.iter().enumerate() {
            let ink = colour(*scenario);
            let mut lines = Vec::new();
            let mut dots = Vec::new();
            for (index, function) in functions.iter().enumerate() {
                let Some((mean, p99)) = figures(*scenario, *function) else { continue };
                let y = rows - index as f64 - 0.1 - step * (place as f64 + 0.5);
                lines.push(PathElement::new([(mean, y), (p99, y)], ink.stroke_width(2)));
                dots.push(Circle::new((mean, y), 3, ink.filled()));
            }
            chart.draw_series(lines)?;
            chart.draw_series(dots)?;
        }
        Ok(())
    }

    fn around_failure(&self, area: &Area) -> anyhow::Result<()> {
        let scenarios = self.scenarios();
        let panels = area.margin(6, 6, 6, 6).split_evenly((scenarios.len().div_ceil(2).max(1), 2));
        let lines: Vec<Vec<Rate>> = scenarios.iter().map(|scenario| self.rate_around(*scenario)).collect();
        let highest = lines.iter().flatten().map(|rate| rate.high).fold(1.0, f64::max) * 1.1;
        for ((scenario, line), panel) in scenarios.iter().zip(lines).zip(&panels) {
            panel.draw_text(&scenario.to_string(), &text(14), (60, 5))?;
            let mut chart = ChartBuilder::on(&panel.margin(24, 4, 8, 12))
                .x_label_area_size(22)
                .y_label_area_size(52)
                .build_cartesian_2d(AROUND, 0.0..highest)?;
            axes(&mut chart)
                .x_labels(4)
                .y_labels(4)
                .x_label_formatter(&ms)
                .y_label_formatter(&|rate| format!("{rate:.0}/s"))
                .draw()?;
            if let Some((from, to)) = self.worst_gap(*scenario) {
                let corners = [(from, 0.0), (to.min(AROUND.end), highest)];
                chart.draw_series([Rectangle::new(corners, ALARM.mix(0.45).filled())])?;
                let slowest = self.worst(*scenario, |run| run.timeline.slowest_call_ms);
                let words = format!("gap {:.0} ms, slowest call {slowest:.0} ms", to - from);
                let style = text(12).color(&ALARM).pos(Pos::new(HPos::Right, VPos::Top));
                panel.draw_text(&words, &style, (panel.dim_in_pixel().0 as i32 - 12, 7))?;
            }
            let lows = line.iter().rev().map(|rate| (rate.at_ms, rate.low));
            let band: Vec<_> = line.iter().map(|rate| (rate.at_ms, rate.high)).chain(lows).collect();
            chart.draw_series([Polygon::new(band, ACCENT.mix(0.2))])?;
            let means = line.iter().map(|rate| (rate.at_ms, rate.mean));
            chart.draw_series(LineSeries::new(means, ACCENT.stroke_width(2)))?;
        }
        Ok(())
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

    fn distribution(&self, area: &Area) -> anyhow::Result<()> {
        // As in HdrHistogram plots, each step on the axis adds a nine.
        const SHARES: [(f64, &str); 5] =
            [(0.0, "0 %"), (0.9, "90 %"), (0.99, "99 %"), (0.999, "99.9 %"), (0.9999, "99.99 %")];
        let place = |share: f64| -(1.0 - share).log10();
        let line = |scenario: &Scenario| -> anyhow::Result<Vec<(f64, f64)>> {
            let mut all = Latencies::new()?;
            for function in self.functions().into_iter().filter(|function| !function.may_hash_password()) {
                if let Some(latencies) = self.latencies(*scenario, function) {
                    all.add(latencies);
                }
            }
            // The sample size limits the highest meaningful quantile.
            let end = place(1.0 - 1.0 / all.count().max(10) as f64).min(4.0);
            let points = (0..=200).map(|step| f64::from(step) / 200.0 * end);
            let time = |x: f64| (x, all.quantile_us(1.0 - 10f64.powf(-x)) as f64 / 1e3);
            Ok(points.map(time).collect())
        };
        let scenarios = self.scenarios();
        let lines = scenarios.iter().map(line).collect::<anyhow::Result<Vec<_>>>()?;
        let span = decades(lines.iter().flatten().map(|(_, ms)| *ms));
        let end = lines.iter().flatten().map(|(x, _)| *x).fold(1.0, f64::max);
        let mut chart = ChartBuilder::on(&below_legend(area, &legend(&scenarios))?)
            .margin(10)
            .x_label_area_size(30)
            .y_label_area_size(60)
            .build_cartesian_2d(0.0..end, span.log_scale())?;
        let share = |x: &f64| {
            SHARES
                .iter()
                .find(|(share, _)| (place(*share) - x).abs() < 1e-6)
                .map_or("", |(_, name)| name)
                .to_owned()
        };
        axes(&mut chart).x_labels(5).x_label_formatter(&share).y_label_formatter(&log_ms).draw()?;
        for (scenario, line) in scenarios.iter().zip(lines) {
            chart.draw_series(LineSeries::new(line, colour(*scenario).stroke_width(2)))?;
        }
        Ok(())
    }
}

fn scaling(views: &[View], area: &Area) -> anyhow::Result<()> {
    let known: BTreeSet<Scenario> = views.iter().flat_map(|view| view.scenarios()).collect();
    let line = |scenario: Scenario| -> Vec<(f64, f64)> {
        let run = views.iter().filter(|view| view.runs(scenario).next().is_some());
        run.map(|view| (view.clients as f64, view.mean(scenario, |run| run.throughput))).collect()
    };
    let lines: Vec<(Scenario, Vec<(f64, f64)>)> = known.iter().map(|known| (*known, line(*known))).collect();
    let highest = lines.iter().flat_map(|(_, line)| line).map(|(_, rate)| *rate).fold(1.0, f64::max) * 1.1;
    let ends = [views.first(), views.last()];
    let [least, most] = ends.map(|view| view.map_or(1.0, |view| view.clients as f64));
    let scenarios: Vec<Scenario> = known.iter().copied().collect();
    // Label only the measured client counts.
    let label = |clients: &f64| {
        let measured = views.iter().any(|view| (view.clients as f64 - clients).abs() < 1e-6);
        if measured { format!("{clients:.0} + {clients:.0}") } else { String::new() }
    };
    let mut chart = ChartBuilder::on(&below_legend(area, &legend(&scenarios))?)
        .margin(10)
        .x_label_area_size(30)
        .y_label_area_size(60)
        .build_cartesian_2d((least * 0.9..most * 1.1).log_scale(), 0.0..highest)?;
    axes(&mut chart).x_label_formatter(&label).y_label_formatter(&|rate| format!("{rate:.0}/s")).draw()?;
    for (scenario, line) in lines {
        let ink = colour(scenario);
        chart.draw_series(line.iter().map(|at| Circle::new(*at, 3, ink.filled())))?;
        chart.draw_series(LineSeries::new(line, ink.stroke_width(2)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::report;
    use super::*;

    #[test]
    fn labels_on_a_logarithmic_axis_have_room() {
        let labels = [0.2, 0.3, 1.0, 6.0, 10.0, 50.0, 100.0, 2_000.0].map(|value| log_ms(&value));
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
