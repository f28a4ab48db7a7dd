//! The whole run on one time axis: throughput, errors, faults and leaders.

use std::collections::BTreeMap;

use agora_workload::report::{ACCENT, ALARM, Area, COLOURS, Chart, INK, Plot, axes, picture, text};
use anyhow::Result;
use maud::html;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::time_series::{Counts, Course};
use crate::faults::{Bar, Entry, Fault, Happening};

const NAMES_WIDTH: u32 = 96;
const TITLE_HEIGHT: u32 = 26;
const AXIS_HEIGHT: u32 = 22;
const LANE_HEIGHT: u32 = 13;

/// A chart's title, height, colour and figure.
type Rate = (&'static str, u32, RGBColor, fn(&Counts) -> u64);

const RATES: [Rate; 3] = [
    ("Calls that succeeded", 110, ACCENT, |counts| counts.ok),
    ("Calls refused by a business rule", 40, COLOURS[7], |counts| counts.refused),
    ("Calls that failed", 40, ALARM, |counts| counts.failed),
];

pub(super) struct Picture<'a> {
    pub bars: &'a [Bar],
    pub timeline: &'a [Entry],
    pub course: &'a Course,
    pub end_ns: u64,
}

/// A bar in a lane: solid until `to_ns`, then light until `fades_ns`.
struct Span {
    from_ns: u64,
    to_ns: u64,
    fades_ns: u64,
    colour: RGBColor,
    tooltip: Option<String>,
}

type Lanes<'a> = BTreeMap<&'a str, Vec<Span>>;

/// The name and colour of a fault's family.
fn family(fault: Fault) -> (&'static str, RGBColor) {
    use Fault::*;
    match fault {
        Kill | KillAll | KillEverything | Terminate | Roll => ("crash or stop", COLOURS[3]),
        Pause => ("freeze", COLOURS[5]),
        Isolate | Disconnect | Deafen | Mute | CutLink | CutOneWay | Slow | BadLinks => {
            ("network", COLOURS[1])
        }
        Wipe | SlowDisk | StuckDisk | FullDisk => ("disk", COLOURS[6]),
        ClockAhead | ClockBehind => ("clock", COLOURS[4]),
    }
}

impl Picture<'_> {
    pub fn draw(&self) -> Result<Chart> {
        let (families, processes) = self.faults();
        let mut groups = vec![
            ("Faults by family", families),
            ("Faults by process", processes),
            ("Leader of each product term", self.leaders("product term")),
            ("Coordinator of each customer epoch", self.leaders("customer epoch")),
        ];
        groups.retain(|(_, lanes)| !lanes.is_empty());
        let lane_heights = groups.iter().map(|(_, lanes)| LANE_HEIGHT * lanes.len() as u32);
        let heights = RATES.iter().map(|(_, height, ..)| *height).chain(lane_heights);
        let bottoms = heights.scan(0, |bottom, height| {
            *bottom += TITLE_HEIGHT + height + AXIS_HEIGHT;
            Some(*bottom)
        });
        let bottoms: Vec<u32> = bottoms.collect();
        let mut tooltips = String::new();
        let svg = picture(bottoms.last().copied().unwrap_or_default(), |area| {
            let mut panels = area.split_by_breakpoints([0; 0], &bottoms).into_iter();
            for (rate, panel) in RATES.into_iter().zip(&mut panels) {
                self.rate(&panel, rate)?;
            }
            for ((title, lanes), panel) in groups.iter().zip(panels) {
                tooltips += &self.lanes(&panel, title, lanes)?;
            }
            Ok(())
        })?;
        Ok(Chart {
            name: "timeline".into(),
            title: "The whole run".into(),
            caption: "A fault's bar is lighter while the process recovers. Shades alternate between terms. \
                Point at a process's bar for details.",
            // Plotters has no tooltips, so they are a layer on top.
            svg: svg.replace("</svg>", &(tooltips + "</svg>")),
        })
    }

    /// The faults by family, and by process.
    fn faults(&self) -> (Lanes<'_>, Lanes<'_>) {
        let (mut families, mut processes) = (Lanes::new(), Lanes::new());
        for bar in self.bars {
            let (name, colour) = family(bar.fault);
            let span = |tooltip| Span {
                from_ns: bar.from_ns,
                to_ns: bar.undone_ns,
                fades_ns: bar.ready_ns,
                colour,
                tooltip,
            };
            families.entry(name).or_default().push(span(None));
            processes.entry(&bar.process).or_default().push(span(Some(bar.to_string())));
        }
        for entry in self.timeline {
            if let Happening::Background { ails } = &entry.happening {
                let ((_, colour), tooltip) = (family(Fault::BadLinks), Some(ails.clone()));
                let span = Span { from_ns: 0, to_ns: self.end_ns, fades_ns: self.end_ns, colour, tooltip };
                processes.entry("all links").or_default().push(span);
            }
        }
        (families, processes)
    }

    fn leaders(&self, wanted: &str) -> Lanes<'_> {
        let (mut lanes, mut to_ns) = (Lanes::new(), self.end_ns);
        let mut shades = [RGBColor(90, 99, 112), RGBColor(152, 162, 179)];
        for Entry { at_ns, happening } in self.timeline.iter().rev() {
            if let Happening::Leads { group, process, .. } = happening
                && *group == wanted
            {
                let (colour, tooltip) = (shades[0], Some(happening.to_string()));
                let span = Span { from_ns: *at_ns, to_ns, fades_ns: to_ns, colour, tooltip };
                lanes.entry(process).or_default().push(span);
                to_ns = *at_ns;
                shades.reverse();
            }
        }
        lanes
    }

    /// The unit of the time axis, and its length in nanoseconds.
    fn unit(&self) -> (&'static str, f64) {
        match self.end_ns / 1_000_000_000 {
            ..300 => ("s", 1e9),
            300..18_000 => ("min", 60e9),
            _ => ("h", 3_600e9),
        }
    }

    fn x(&self, at_ns: u64) -> f64 {
        at_ns.min(self.end_ns) as f64 / self.unit().1
    }

    /// An empty chart over the whole run, with up to `ticks` rates on its vertical axis.
    fn plot<'a, 'svg>(
        &self,
        area: &'a Area<'svg>,
        title: &str,
        top: f64,
        ticks: usize,
    ) -> Result<Plot<'a, 'svg>> {
        let bold = text(13).font.style(FontStyle::Bold).color(&INK);
        area.draw_text(title, &bold, (NAMES_WIDTH as i32, 8))?;
        let mut plot = ChartBuilder::on(area)
            .margin_top(TITLE_HEIGHT)
            .margin_right(24)
            .x_label_area_size(AXIS_HEIGHT)
            .y_label_area_size(NAMES_WIDTH)
            .build_cartesian_2d(0.0..self.x(self.end_ns).max(1.0), 0.0..top)?;
        axes(&mut plot)
            .x_labels(13)
            .y_labels(ticks)
            .x_label_formatter(&|x| format!("{} {}", (x * 10.0).round() / 10.0, self.unit().0))
            .y_label_formatter(&|rate| format!("{rate:.0}/s"))
            .draw()?;
        Ok(plot)
    }

    fn rate(&self, area: &Area, (title, height, colour, count): Rate) -> Result<()> {
        let Course { step_ns, steps } = self.course;
        let point = |(step, counts)| {
            (self.x(step_ns * step as u64 + step_ns / 2), count(counts) as f64 * 1e9 / *step_ns as f64)
        };
        let line: Vec<(f64, f64)> = steps.iter().enumerate().map(point).collect();
        let top = line.iter().map(|(_, rate)| *rate).fold(2.0, f64::max) * 1.05;
        let mut plot = self.plot(area, title, top, 2 + height as usize / 30)?;
        let outline = [&line[..], &[(self.x(self.end_ns), 0.0), (0.0, 0.0)]].concat();
        plot.draw_series([Polygon::new(outline, colour.mix(0.2))])?;
        plot.draw_series(LineSeries::new(line, colour))?;
        Ok(())
    }

    /// Returns the SVG of the tooltips.
    fn lanes(&self, area: &Area, title: &str, lanes: &Lanes) -> Result<String> {
        let plot = self.plot(area, title, 1.0, 0)?;
        let pixel = |at_ns| plot.backend_coord(&(self.x(at_ns), 0.0)).0;
        let label = text(11).pos(Pos::new(HPos::Right, VPos::Top));
        let mut tooltips = String::new();
        for (lane, (name, spans)) in (0..).zip(lanes) {
            let (y, height) = ((TITLE_HEIGHT + LANE_HEIGHT * lane) as i32, LANE_HEIGHT as i32 - 3);
            area.draw_text(name, &label, (NAMES_WIDTH as i32 - 8, y + 1))?;
            for span in spans {
                let from = pixel(span.from_ns);
                // In an hour's run most faults are shorter than a pixel.
                let [to, end] = [span.to_ns, span.fades_ns].map(|at_ns| pixel(at_ns).max(from + 1));
                area.draw(&Rectangle::new([(from, y), (to, y + height)], span.colour.filled()))?;
                if end > to {
                    area.draw(&Rectangle::new([(to, y), (end, y + height)], span.colour.mix(0.35).filled()))?;
                }
                if let Some(tooltip) = &span.tooltip {
                    let target = html! {
                        rect x=(from) y=(area.get_base_pixel().1 + y) width=(end - from) height=(height) opacity="0" {
                            title { (tooltip.trim_start()) }
                        }
                    };
                    tooltips += &target.into_string();
                }
            }
        }
        Ok(tooltips)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::faults::{CustomerNodes, Kind, Plan, Reach};

    const HOUR_NS: u64 = 3_600_000_000_000;

    #[test]
    fn an_hour_of_every_fault_fits_the_page_in_five_families() {
        let plan = Plan::draw(
            Kind::Everything,
            1,
            Duration::from_nanos(HOUR_NS),
            CustomerNodes::Killed,
            Reach::Everything,
        );
        let bars = (0..).zip(&plan.steps).map(|(n, step)| {
            let from_ns = n * HOUR_NS / plan.steps.len() as u64;
            let (process, part) = (format!("product-{}", n % 5), "a <node>".into());
            Bar { fault: step.fault, process, part, from_ns, undone_ns: from_ns + 1, ready_ns: from_ns + 2 }
        });
        let bars: Vec<Bar> = bars.collect();
        let picture = Picture { bars: &bars, timeline: &[], course: &Course::default(), end_ns: HOUR_NS };
        assert_eq!(picture.faults().0.len(), 5);
        let svg = picture.draw().unwrap().svg;
        assert!(svg.starts_with("<svg width=\"960\"") && svg.contains("60 min"));
        assert_eq!(svg.matches("a &lt;node&gt;").count(), bars.len());
        assert!(!svg.contains(" width=\"0\""), "the shortest fault is visible");
    }

    #[test]
    fn two_terms_of_one_node_differ() {
        let leads = |at_ns, term| Entry {
            at_ns,
            happening: Happening::Leads { group: "product term", process: "product-2".into(), term },
        };
        let timeline = [leads(0, 1), leads(7, 2)];
        let picture = Picture { bars: &[], timeline: &timeline, course: &Course::default(), end_ns: 9 };
        let lanes = picture.leaders("product term");
        let [second, first] = &lanes["product-2"][..] else { panic!("two terms") };
        assert_eq!((first.from_ns, first.to_ns, second.from_ns, second.to_ns), (0, 7, 7, 9));
        assert_ne!(first.colour, second.colour);
    }
}
