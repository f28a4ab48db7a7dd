//! The spread between runs, as strip plots: a row for each scenario, a dot for each run.

use agora_workload::report::{ACCENT, Area, Chart, INK, axes, picture, text};
use plotters::prelude::*;

use super::report::RunReport;
use super::view::View;

const NAMES_WIDTH: u32 = 190;
const TITLE_HEIGHT: u32 = 24;
const ROW_HEIGHT: u32 = 26;
const AXIS_HEIGHT: u32 = 28;

type Figure = (&'static str, fn(&RunReport) -> f64);

const FIGURES: [Figure; 3] = [
    ("calls/s", |run| run.throughput),
    ("gap at the failure, ms", |run| run.timeline.gap_ms()),
    ("slowest call at the failure, ms", |run| run.timeline.slowest_call_ms),
];

pub fn chart(view: View) -> anyhow::Result<Chart> {
    let scenarios = view.scenarios();
    let svg = picture(TITLE_HEIGHT + ROW_HEIGHT * scenarios.len() as u32 + AXIS_HEIGHT, |area| {
        let (names, plots) = area.split_horizontally(NAMES_WIDTH);
        for (row, scenario) in (0..).zip(&scenarios) {
            let y = TITLE_HEIGHT + ROW_HEIGHT * row + 8;
            names.draw_text(&scenario.to_string(), &text(13), (4, y as i32))?;
        }
        let panels = plots.split_evenly((1, FIGURES.len()));
        panels.iter().zip(FIGURES).try_for_each(|(panel, figure)| strips(view, figure, panel))
    })?;
    Ok(Chart {
        name: format!("spread-{}", view.clients),
        title: format!("Spread between runs, {}", view.title()),
        caption: "Each dot is one run; the tick is the mean.",
        svg,
    })
}

fn strips(view: View, (title, figure): Figure, area: &Area) -> anyhow::Result<()> {
    let scenarios = view.scenarios();
    let rows = scenarios.len() as f64;
    let highest = scenarios.iter().map(|scenario| view.worst(*scenario, figure)).fold(4.0, f64::max);
    area.draw_text(title, &text(13), (12, 4))?;
    let mut plot = ChartBuilder::on(&area.margin(TITLE_HEIGHT, 0, 12, 20))
        .x_label_area_size(AXIS_HEIGHT)
        .build_cartesian_2d(0.0..highest * 1.1, 0.0..rows.max(1.0))?;
    axes(&mut plot).disable_y_mesh().x_labels(5).x_label_formatter(&|x| format!("{x:.0}")).draw()?;
    for (row, scenario) in scenarios.into_iter().enumerate() {
        let (mean, y) = (view.mean(scenario, figure), rows - row as f64 - 0.5);
        let dot = |run| Circle::new((figure(run), y), 4, ACCENT.mix(0.5).filled());
        plot.draw_series(view.runs(scenario).map(dot))?;
        plot.draw_series([PathElement::new([(mean, y - 0.3), (mean, y + 0.3)], INK.stroke_width(2))])?;
    }
    Ok(())
}
