//! The chart of goodput and refusals by offered load.

use agora_workload::report::{ALARM, Area, COLOURS, Chart, FAINT, axes, below_legend, picture};
use plotters::prelude::*;

use super::step::Step;
use super::verdict::{OVERLOAD, SHARE_OF_PEAK_MIN};

const OFFERED: RGBColor = FAINT;
const GOODPUT: RGBColor = COLOURS[1];
const REFUSED: RGBColor = COLOURS[6];

pub fn chart(op: &str, capacity: f64, steps: &[Step]) -> anyhow::Result<Chart> {
    Ok(Chart {
        name: "overload".into(),
        title: format!("Goodput by offered load: {op}"),
        caption: "Offered load in multiples of capacity, goodput in calls/s. The red line is the goodput target \
            at three times capacity and above.",
        svg: picture(420, |area| draw(capacity, steps, area))?,
    })
}

fn draw(capacity: f64, steps: &[Step], area: &Area) -> anyhow::Result<()> {
    let peak = |figure: fn(&Step) -> f64| steps.iter().map(figure).fold(1.0, f64::max);
    let (goodput, refused) = (peak(|step| step.goodput_per_s), peak(|step| step.refused_per_s));
    let end = steps.iter().map(|at| at.multiple).fold(OVERLOAD, f64::max) * 1.05;
    let highest = goodput.max(refused) * 1.1;
    let names = [("offered", OFFERED), ("goodput (within 1 s)", GOODPUT), ("refused", REFUSED)];
    let mut names: Vec<_> = names.map(|(name, colour)| (name.to_owned(), colour)).into();
    names.push((format!("{:.0} % of the peak", SHARE_OF_PEAK_MIN * 100.0), ALARM));
    let mut chart = ChartBuilder::on(&below_legend(area, &names)?)
        .margin(10)
        .x_label_area_size(30)
        .y_label_area_size(60)
        .build_cartesian_2d(0.0..end, 0.0..highest)?;
    axes(&mut chart)
        .x_label_formatter(&|multiple| format!("{multiple} ×"))
        .y_label_formatter(&|rate| format!("{rate:.0}/s"))
        .draw()?;
    // Clipped, because the offered load far exceeds the goodput.
    let last = end.min(highest / capacity.max(f64::MIN_POSITIVE));
    let offered = [(0.0, 0.0), (last, last * capacity)];
    chart.draw_series(LineSeries::new(offered, OFFERED.stroke_width(2)))?;
    let floor = goodput * SHARE_OF_PEAK_MIN;
    chart.draw_series(LineSeries::new([(OVERLOAD, floor), (end, floor)], ALARM.stroke_width(2)))?;
    for (colour, figure) in
        [(REFUSED, (|step| step.refused_per_s) as fn(&Step) -> f64), (GOODPUT, |step| step.goodput_per_s)]
    {
        let mut line: Vec<_> = steps.iter().map(|at| (at.multiple, figure(at))).collect();
        line.sort_by(|a, b| a.0.total_cmp(&b.0));
        chart.draw_series(line.iter().map(|at| Circle::new(*at, 3, colour.filled())))?;
        chart.draw_series(LineSeries::new(line, colour.stroke_width(2)))?;
    }
    Ok(())
}
