//! The parts of a report: one page layout, and one style of chart.

pub(crate) mod document;
mod draw;
mod page;
pub(crate) mod panels;

pub use draw::{ACCENT, ALARM, Area, COLOURS, Chart, FAINT, INK, Plot, WIDTH, picture, text};
pub use page::{Tone, Verdict, page};
