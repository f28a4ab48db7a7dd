//! A space-time diagram as SVG: a line for each process, and time downwards.

use std::fmt::{self, Write};

/// The style sheet of all diagrams.
pub const STYLE: &str = include_str!("diagram.css");

const MARGIN: f64 = 12.0;
const HEAD_HEIGHT: f64 = 26.0;
const CAPTION_LINE: f64 = 18.0;

/// Where the style comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Styling {
    /// A file that needs nothing else.
    Included,
    /// For a page that has [`STYLE`], and whose security policy forbids it inline.
    OfThePage,
}

#[derive(Debug, Default)]
pub struct Diagram {
    /// A class for the style sheet.
    pub(crate) class: &'static str,
    /// A title, and then notes.
    pub(crate) caption: Vec<String>,
    /// Each process's name.
    pub(crate) lanes: Vec<String>,
    pub(crate) lane_width: f64,
    /// The room before the first line, for the times.
    pub(crate) indent: f64,
    pub(crate) row_height: f64,
    /// What stands in the margin of each row.
    pub(crate) rows: Vec<String>,
    /// The rows that stand for a pause, with their labels.
    pub(crate) pauses: Vec<(usize, String)>,
    pub(crate) items: Vec<Item>,
}

/// A lane and a row.
pub(crate) type Point = (usize, usize);

#[derive(Debug, Default)]
pub(crate) struct Item {
    pub at: Point,
    pub shape: Shape,
    /// A further class for the style sheet.
    pub class: &'static str,
    pub label: String,
    pub is_label_left: bool,
    /// Shown under the pointer.
    pub tip: String,
    /// Why it happens, and a page of the manual.
    pub why: (&'static str, &'static str),
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Shape {
    Arrow(Point),
    /// An arrow that ends in a cross, short of this lane.
    Lost(usize),
    Fsync,
    #[default]
    Commit,
    Fault,
    Healed,
    /// A box up to this lane.
    Note(usize),
}

/// Text for XML, which has no way to write control characters.
fn escaped(text: &str) -> String {
    let text = text.replace(|it: char| it.is_control() || matches!(it, '\u{fffe}' | '\u{ffff}'), " ");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn text(out: &mut String, (x, y): (f64, f64), attributes: &str, words: &str) -> fmt::Result {
    match words {
        "" => Ok(()),
        _ => write!(out, r#"<text x="{x:.0}" y="{y:.0}"{attributes}>{}</text>"#, escaped(words)),
    }
}

fn cross((x, y): (f64, f64), radius: f64) -> String {
    let side = 2.0 * radius;
    format!("M{:.1} {:.1}l{side} {side}m0 -{side}l-{side} {side}", x - radius, y - radius)
}

impl Diagram {
    pub fn to_svg(&self, styling: Styling) -> String {
        let mut out = String::new();
        // Writing to a string can't fail.
        let _ = self.write(&mut out, styling);
        out
    }

    fn top(&self) -> f64 {
        MARGIN + CAPTION_LINE * self.caption.len() as f64
    }

    fn place(&self, (lane, row): Point) -> (f64, f64) {
        (
            self.indent + self.lane_width * lane as f64,
            self.top() + HEAD_HEIGHT + self.row_height * (row + 1) as f64,
        )
    }

    fn write(&self, out: &mut String, styling: Styling) -> fmt::Result {
        let (width, height) = self.place((self.lanes.len().max(1), self.rows.len()));
        let (class, top) = (self.class, self.top());
        writeln!(
            out,
            r#"<svg xmlns="http://www.w3.org/2000/svg" class="diagram {class}" width="{width:.0}" height="{height:.0}" viewBox="0 0 {width:.0} {height:.0}">"#
        )?;
        if styling == Styling::Included {
            writeln!(out, "<style>\n{STYLE}</style>")?;
        }
        write!(out, r#"<rect class="paper" width="100%" height="100%"/>"#)?;
        for (line, words) in self.caption.iter().enumerate() {
            let class = if line == 0 { r#" class="title""# } else { r#" class="faint""# };
            text(out, (MARGIN, MARGIN + CAPTION_LINE * (line as f64 + 0.6)), class, words)?;
        }
        for lane in 0..self.lanes.len() {
            write!(out, r#"<path class="line" d="M{:.0} {top:.0}V{height:.0}"/>"#, self.place((lane, 0)).0)?;
        }
        for (row, time) in self.rows.iter().enumerate() {
            text(out, (MARGIN, self.place((0, row)).1 + 3.0), r#" class="faint""#, time)?;
        }
        // The labels come last, so that no arrow is drawn over one.
        let mut labels = String::new();
        for (row, words) in &self.pauses {
            let y = self.place((0, *row)).1;
            write!(out, r#"<path class="pause" d="M0 {y:.0}H{width:.0}"/>"#)?;
            text(&mut labels, (width / 2.0, y + 4.0), r#" class="name" text-anchor="middle""#, words)?;
        }
        self.items.iter().try_for_each(|item| self.write_item(out, &mut labels, item))?;
        write!(out, r#"<g class="labels">{labels}</g>"#)?;
        write!(
            out,
            r#"<g class="heads"><rect class="paper" y="{top:.0}" width="100%" height="{HEAD_HEIGHT}"/>"#
        )?;
        for (lane, name) in self.lanes.iter().enumerate() {
            let x = self.place((lane, 0)).0;
            text(out, (x, top + 17.0), r#" class="name" text-anchor="middle""#, name)?;
        }
        writeln!(out, "</g></svg>")
    }

    fn write_item(&self, out: &mut String, labels: &mut String, item: &Item) -> fmt::Result {
        let (x, y) = self.place(item.at);
        let mut label_at = (x + 7.0, y + 3.0);
        let (class, path) = match item.shape {
            Shape::Arrow(to) => {
                let (end_x, end_y) = self.place(to);
                // A level arrow has room for its label along it.
                label_at =
                    if to.1 == item.at.1 { (x.min(end_x) + 10.0, y - 4.0) } else { (x + 7.0, y - 1.0) };
                let barb = |turn: f64| {
                    let (sine, cosine) = ((end_y - y).atan2(end_x - x) + turn).sin_cos();
                    format!("M{end_x:.0} {end_y:.0}l{:.1} {:.1}", -7.0 * cosine, -7.0 * sine)
                };
                ("arrow", format!("M{x:.0} {y:.0}L{end_x:.0} {end_y:.0}{}{}", barb(0.4), barb(-0.4)))
            }
            Shape::Lost(lane) => {
                let target = self.place((lane, 0)).0;
                let end = (target - 16f64.copysign(target - x), y + self.row_height * 0.8);
                label_at.1 = y - 1.0;
                ("lost", format!("M{x:.0} {y:.0}L{:.1} {:.1}{}", end.0, end.1, cross(end, 4.0)))
            }
            Shape::Fsync => ("fsync", format!("M{:.0} {:.0}h8v8h-8z", x - 4.0, y - 4.0)),
            Shape::Commit => ("commit", format!("M{x:.0} {:.0}l6 6l-6 6l-6 -6z", y - 6.0)),
            Shape::Fault => ("fault", cross((x, y), 5.0)),
            Shape::Healed => ("healed", format!("M{:.0} {y:.0}l4 5l7 -10", x - 5.0)),
            Shape::Note(last) => {
                let width = (self.place((last, 0)).0 - x).max(item.label.chars().count() as f64 * 6.6) + 40.0;
                label_at = (x - 10.0, y - 2.0);
                ("note", format!("M{:.0} {:.0}h{width:.0}v22h-{width:.0}z", x - 20.0, y - 17.0))
            }
        };
        let (why, link) = item.why;
        write!(
            out,
            r#"<g class="step {class} {}" data-why="{}" data-link="{link}">"#,
            item.class,
            escaped(why)
        )?;
        write!(out, r#"<title>{}</title><path d="{path}"/>"#, escaped(&item.tip))?;
        writeln!(out, "</g>")?;
        write!(labels, r#"<g class="label">"#)?;
        if item.is_label_left {
            text(labels, (x - 7.0, label_at.1), r#" text-anchor="end""#, &item.label)?;
        } else {
            text(labels, label_at, "", &item.label)?;
        }
        writeln!(labels, "</g>")
    }
}
