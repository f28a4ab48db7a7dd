//! Charts as data. A report says what to plot, and this lays it out and draws it.

use std::ops::Range;

use anyhow::Result;
use maud::html;
use plotters::coord::ranged1d::{DefaultFormatting, KeyPointHint};
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::draw::{ALARM, Area, WIDTH, axes, below_legend, legend_height, picture, text};

/// The margins around a panel's plot, in pixels. The left one depends on the labels.
const TOP: u32 = 26;
const BOTTOM: u32 = 26;
const RIGHT: u32 = 28;

/// The range and the labelled ticks of an axis.
#[derive(Clone, Debug)]
pub struct Axis {
    range: Range<f64>,
    scale: Scale,
    ticks: Vec<(f64, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scale {
    Linear,
    Logarithmic,
    Rows,
}

impl Axis {
    /// A linear axis with ticks at round values.
    pub fn linear(range: Range<f64>, ticks_max: usize, label: &dyn Fn(f64) -> String) -> Self {
        let values = RangedCoordf64::from(range.clone()).key_points(ticks_max);
        Axis { range, scale: Scale::Linear, ticks: values.into_iter().map(|at| (at, label(at))).collect() }
    }

    /// Calls per second, from zero.
    pub fn rate(top: f64, ticks_max: usize) -> Self {
        Axis::linear(0.0..top, ticks_max, &|rate| format!("{rate:.0}/s"))
    }

    /// A logarithmic axis with those of the ticks that are in its range.
    pub fn logarithmic(range: Range<f64>, mut ticks: Vec<(f64, String)>) -> Self {
        ticks.retain(|(at, _)| (range.start..=range.end).contains(at));
        Axis { range, scale: Scale::Logarithmic, ticks }
    }

    /// Named rows, from the top. Row `n` has its middle at `n`, and a height of 1.
    pub fn rows(names: impl IntoIterator<Item: ToString>) -> Self {
        let ticks: Vec<_> = (0_u32..).zip(names).map(|(row, name)| (row.into(), name.to_string())).collect();
        Axis { range: ticks.len().max(1) as f64 - 0.5..-0.5, scale: Scale::Rows, ticks }
    }

    fn label(&self, value: f64) -> String {
        self.ticks.iter().find(|(at, _)| *at == value).map(|(_, label)| label.clone()).unwrap_or_default()
    }
}

impl Ranged for Axis {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    /// A value outside the range is drawn at its edge.
    fn map(&self, value: &f64, (first, last): (i32, i32)) -> i32 {
        let scaled = |value: f64| if self.scale == Scale::Logarithmic { value.ln() } else { value };
        let [start, value, end] = [self.range.start, *value, self.range.end].map(scaled);
        first + (((value - start) / (end - start)).clamp(0.0, 1.0) * f64::from(last - first)).round() as i32
    }

    fn key_points<Hint: KeyPointHint>(&self, _: Hint) -> Vec<f64> {
        self.ticks.iter().map(|(at, _)| *at).collect()
    }

    fn range(&self) -> Range<f64> {
        self.range.clone()
    }
}

/// How a list of points is drawn.
#[derive(Clone, Debug)]
pub enum Mark {
    /// A line of this width through them.
    Line(u32),
    /// A dot of this radius at each.
    Dots(u32),
    /// The polygon that they enclose.
    Fill,
    /// The rectangle from an upper left to a lower right corner, with an optional tooltip.
    Bar(Option<String>),
}

/// One pair of axes, and what is plotted on them.
#[derive(Debug)]
pub struct Panel {
    title: String,
    /// Shown in red, opposite the title.
    pub warning: String,
    height: u32,
    x: Axis,
    y: Axis,
    marks: Vec<(Mark, RGBAColor, Points)>,
}

type Points = Vec<(f64, f64)>;

impl Panel {
    /// An empty panel whose plot is `height` pixels high.
    pub fn new(title: &str, height: u32, x: Axis, y: Axis) -> Self {
        Panel { title: title.to_owned(), warning: String::new(), height, x, y, marks: Vec::new() }
    }

    /// Draws on top of the earlier marks.
    pub fn add(&mut self, mark: Mark, colour: impl Color, points: Points) {
        self.marks.push((mark, colour.to_rgba(), points));
    }

    /// Returns the SVG of the tooltips.
    fn draw(&self, area: &Area, left: u32) -> Result<String> {
        area.draw_text(&self.title, &text(13), (left as i32, 8))?;
        let warning = text(12).color(&ALARM).pos(Pos::new(HPos::Right, VPos::Top));
        area.draw_text(&self.warning, &warning, (area.dim_in_pixel().0 as i32 - RIGHT as i32, 9))?;
        let mut plot = ChartBuilder::on(area)
            .margin_top(TOP)
            .margin_right(RIGHT)
            .x_label_area_size(BOTTOM)
            .y_label_area_size(left)
            .build_cartesian_2d(self.x.clone(), self.y.clone())?;
        let (x_label, y_label) = (|at: &f64| self.x.label(*at), |at: &f64| self.y.label(*at));
        let mut mesh = axes(&mut plot);
        // By default ticks shrink with the panel, until the labels touch the axis.
        mesh.set_all_tick_mark_size(4);
        if self.y.scale == Scale::Rows {
            mesh.disable_y_mesh();
        }
        mesh.x_label_formatter(&x_label).y_label_formatter(&y_label).draw()?;
        let (origin, mut tooltips) = (area.get_base_pixel(), String::new());
        for (mark, colour, points) in &self.marks {
            // Backend coordinates are absolute, but the area draws relative to its own origin.
            let pixels = points.iter().map(|point| plot.backend_coord(point));
            let pixels: Vec<_> = pixels.map(|(x, y)| (x - origin.0, y - origin.1)).collect();
            match mark {
                Mark::Line(width) => area.draw(&PathElement::new(pixels, colour.stroke_width(*width)))?,
                Mark::Dots(radius) => {
                    pixels
                        .iter()
                        .try_for_each(|at| area.draw(&Circle::new(*at, *radius, colour.filled())))?;
                }
                Mark::Fill => area.draw(&Polygon::new(pixels, colour.filled()))?,
                Mark::Bar(tooltip) => {
                    let [(x, y), (right, bottom)] = pixels[..] else { continue };
                    // In an hour's run most faults are shorter than a pixel.
                    let width = (right - x).max(1);
                    area.draw(&Rectangle::new([(x, y), (x + width, bottom)], colour.filled()))?;
                    let target = html! {
                        @if let Some(tooltip) = tooltip {
                            rect x=(origin.0 + x) y=(origin.1 + y) width=(width) height=(bottom - y) opacity="0" {
                                title { (tooltip.trim_start()) }
                            }
                        }
                    };
                    tooltips += &target.into_string();
                }
            }
        }
        Ok(tooltips)
    }
}

/// Renders a grid of panels below a legend, as SVG. All plots are equally wide, and those of a column are aligned.
pub fn draw(legend: &[(String, RGBColor)], columns: usize, panels: &[Panel]) -> Result<String> {
    let left = |column| {
        let ticks = panels.iter().skip(column).step_by(columns).flat_map(|panel| &panel.y.ticks);
        // The viewer picks the font, so the width of a label is an estimate.
        14 + 7 * ticks.map(|(_, label)| label.chars().count() as u32).max().unwrap_or(0)
    };
    let lefts: Vec<u32> = (0..columns).map(left).collect();
    let width = WIDTH.saturating_sub(lefts.iter().sum()) / columns as u32;
    let height = |row: &[Panel]| TOP + row.iter().map(|panel| panel.height).max().unwrap_or(0) + BOTTOM;
    let mut tooltips = String::new();
    let svg = picture(legend_height(legend) + panels.chunks(columns).map(height).sum::<u32>(), |area| {
        let (area, mut y) = (below_legend(area, legend)?, 0_u32);
        for row in panels.chunks(columns) {
            let mut x = 0_u32;
            for (panel, left) in row.iter().zip(&lefts) {
                tooltips += &panel.draw(&area.clone().shrink((x, y), (left + width, height(row))), *left)?;
                x += left + width;
            }
            y += height(row);
        }
        Ok(())
    })?;
    // Plotters has no tooltips, so they are a layer on top.
    Ok(svg.replace("</svg>", &(tooltips + "</svg>")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_map_to_pixels_within_the_axis() {
        let pixels = |axis: Axis, values: [f64; 3]| values.map(|value| axis.map(&value, (100, 0)));
        assert_eq!(pixels(Axis::rate(10.0, 3), [0.0, 2.0, 99.0]), [100, 80, 0]);
        assert_eq!(pixels(Axis::logarithmic(1.0..100.0, Vec::new()), [0.0, 10.0, 100.0]), [100, 50, 0]);
        assert_eq!(pixels(Axis::rows(["upper", "lower"]), [-0.5, 0.0, 1.0]), [0, 25, 75]);
    }

    #[test]
    fn all_text_is_escaped() {
        let mut panel = Panel::new("<b>", 50, Axis::rate(10.0, 3), Axis::rows(["<b>"]));
        panel.add(Mark::Bar(Some("<b>".into())), ALARM, vec![(1.0, -0.4), (2.0, 0.4)]);
        let svg = draw(&[("<b>".into(), ALARM)], 1, &[panel]).unwrap();
        assert_eq!((svg.matches("&lt;b&gt;").count(), svg.matches("<b>").count()), (4, 0));
    }
}
