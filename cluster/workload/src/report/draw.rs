//! The common style of charts.

use anyhow::Result;
use plotters::chart::MeshStyle;
use plotters::coord::Shift;
use plotters::coord::ranged1d::ValueFormatter;
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

/// The width of every chart, in pixels.
pub const WIDTH: u32 = 960;
/// Text.
pub const INK: RGBColor = RGBColor(34, 40, 49);
/// Axes and grids.
pub const FAINT: RGBColor = RGBColor(208, 213, 221);
/// The main series.
pub const ACCENT: RGBColor = RGBColor(15, 118, 110);
/// Failures and limits.
pub const ALARM: RGBColor = RGBColor(214, 69, 65);
/// A colour-blind-safe palette for a white background (Okabe & Ito, "Color Universal Design", 2008).
pub const COLOURS: [RGBColor; 8] = [
    RGBColor(34, 40, 49),
    RGBColor(0, 114, 178),
    RGBColor(86, 180, 233),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(148, 103, 40),
];

/// The entries in a row of a legend, and its height.
const PER_ROW: usize = 4;
const ROW: i32 = 20;

/// A drawing area.
pub type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// A chart with two axes, linear by default.
pub type Plot<'a, 'svg, X = RangedCoordf64, Y = RangedCoordf64> =
    ChartContext<'a, SVGBackend<'svg>, Cartesian2d<X, Y>>;

/// A rendered chart.
#[derive(Clone, Debug)]
pub struct Chart {
    /// The stem of its file name.
    pub name: String,
    /// Its heading.
    pub title: String,
    /// What it shows and how to read it.
    pub caption: &'static str,
    /// The SVG source.
    pub svg: String,
}

/// Renders an SVG with a white background.
///
/// # Errors
/// Drawing fails.
pub fn picture(height: u32, draw: impl FnOnce(&Area) -> Result<()>) -> Result<String> {
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (WIDTH, height)).into_drawing_area();
        area.fill(&WHITE)?;
        draw(&area)?;
        area.present()?;
    }
    Ok(svg)
}

/// Axes and grid in the common style, ready for labels.
pub(crate) fn axes<'a, 'b, 'svg, X, Y>(
    plot: &'b mut Plot<'a, 'svg, X, Y>,
) -> MeshStyle<'a, 'b, X, Y, SVGBackend<'svg>>
where
    X: Ranged<ValueType = f64> + ValueFormatter<f64>,
    Y: Ranged<ValueType = f64> + ValueFormatter<f64>,
{
    let mut mesh = plot.configure_mesh();
    mesh.light_line_style(TRANSPARENT)
        .bold_line_style(FAINT.mix(0.6))
        .axis_style(FAINT)
        .label_style(text(12));
    mesh
}

/// The text style for a font size in pixels.
pub fn text(size: u32) -> TextStyle<'static> {
    // The SVG backend divides sizes by this factor.
    ("sans-serif", f64::from(size) * 1.24).into_font().color(&INK)
}

/// Draws a legend at the top, and returns the area below it.
///
/// # Errors
/// Drawing fails.
pub(crate) fn below_legend<'a>(area: &Area<'a>, names: &[(String, RGBColor)]) -> Result<Area<'a>> {
    let (strip, rest) = area.split_vertically(legend_height(names));
    for (index, (name, colour)) in names.iter().enumerate() {
        let x = 12 + (index % PER_ROW) as i32 * (WIDTH as i32 - 12) / PER_ROW as i32;
        let y = 4 + (index / PER_ROW) as i32 * ROW;
        strip.draw(&Rectangle::new([(x, y + 3), (x + 14, y + 13)], colour.filled()))?;
        strip.draw(&Text::new(name.clone(), (x + 20, y + 2), text(13)))?;
    }
    Ok(rest)
}

pub(super) fn legend_height(names: &[(String, RGBColor)]) -> u32 {
    names.len().div_ceil(PER_ROW) as u32 * ROW as u32 + 8
}
