//! The whole run on one time axis: throughput, errors, faults and leaders.

use std::collections::BTreeMap;

use agora_workload::report::{ACCENT, ALARM, COLOURS, Chart};
use agora_workload::{Axis, Color, Mark, Panel, RGBColor, draw};
use anyhow::Result;

use super::availability::{Counts, Course};
use crate::faults::{Bar, Entry, Fault, Happening};

const LANE_HEIGHT: u32 = 14;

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
        let groups = [
            ("Faults by family", families),
            ("Faults by process", processes),
            ("Leader of each product term", self.leaders("product term")),
            ("Coordinator of each customer epoch", self.leaders("customer epoch")),
        ];
        let lanes = groups.into_iter().filter(|(_, lanes)| !lanes.is_empty());
        let mut panels = Vec::from(RATES.map(|rate| self.rate(rate)));
        panels.extend(lanes.map(|(title, lanes)| self.lanes(title, lanes)));
        Ok(Chart {
            name: "timeline".into(),
            title: "The whole run".into(),
            caption: "A fault's bar is lighter while the process recovers. Shades alternate between terms. \
                Point at a process's bar for details.",
            svg: draw(&[], 1, &panels)?,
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

    fn time_axis(&self) -> Axis {
        let label = |x: f64| format!("{} {}", (x * 10.0).round() / 10.0, self.unit().0);
        Axis::linear(0.0..self.x(self.end_ns).max(1.0), 13, &label)
    }

    fn rate(&self, (title, height, colour, count): Rate) -> Panel {
        let Course { step_ns, steps } = self.course;
        let point = |(step, counts)| {
            (self.x(step_ns * step as u64 + step_ns / 2), count(counts) as f64 * 1e9 / *step_ns as f64)
        };
        let line: Vec<(f64, f64)> = steps.iter().enumerate().map(point).collect();
        let top = line.iter().map(|(_, rate)| *rate).fold(2.0, f64::max) * 1.05;
        let mut panel =
            Panel::new(title, height, self.time_axis(), Axis::rate(top, 2 + height as usize / 30));
        panel.add(
            Mark::Fill,
            colour.mix(0.2),
            [&line[..], &[(self.x(self.end_ns), 0.0), (0.0, 0.0)]].concat(),
        );
        panel.add(Mark::Line(1), colour, line);
        panel
    }

    fn lanes(&self, title: &str, lanes: Lanes) -> Panel {
        let height = LANE_HEIGHT * lanes.len() as u32;
        let mut panel = Panel::new(title, height, self.time_axis(), Axis::rows(lanes.keys()));
        for (lane, spans) in (0_u32..).map(f64::from).zip(lanes.into_values()) {
            for Span { from_ns, to_ns, fades_ns, colour, tooltip } in spans {
                let until = |end_ns| vec![(self.x(from_ns), lane - 0.36), (self.x(end_ns), lane + 0.36)];
                panel.add(Mark::Bar(tooltip), colour.mix(0.35), until(fades_ns));
                panel.add(Mark::Bar(None), colour, until(to_ns));
            }
        }
        panel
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
