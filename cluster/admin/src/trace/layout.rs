//! Lays a trace out in rows.
//!
//! Rows keep the order of time but not its scale, or a timeout would squeeze everything else into a line.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::trace::diagram::{Diagram, Item, Shape};
use crate::trace::kinds::{WHY_LOST, kind};
use crate::trace::steps::{Fault, Step, Trace, What, ms};

/// A picture shows no more steps than this.
pub const STEPS_MAX: usize = 2_000;

/// With the times, it fits a screen of 1280 px.
const LANES_WIDTH: f64 = 1_125.0;
/// A picture with few rows spreads them over this, which makes its arrows steeper.
const SCREEN_HEIGHT: f64 = 560.0;
const LANE_WIDTH_MIN: f64 = 72.0;
const CHARACTER_WIDTH: f64 = 5.8;
/// Half the picture, so that it fits on one side of any lane. A roster of five fits.
const LABEL_CHARS_MAX: usize = 100;
/// So long a time without an event is drawn as a break.
const PAUSE_US: i64 = 20_000;
/// The copies of a multicast leave within this, and a row spans no more.
const MULTICAST_US: i64 = 2_000;
const LEGEND: &str = "■ fsync · ◆ commit · ✕ lost, or a fault · time runs downwards, not to scale";

impl Trace {
    pub fn diagram(&self, title: &str) -> Diagram {
        let steps = &self.steps[..self.steps.len().min(STEPS_MAX)];
        let ends = |step: &Step| {
            if let What::Message { to, .. } = step.what { [step.process, to] } else { [step.process; 2] }
        };
        let shown = Vec::from_iter(BTreeSet::from_iter(steps.iter().flat_map(ends)));
        let lane = |process: usize| shown.partition_point(|other| *other < process);
        let lane_width = (LANES_WIDTH / shown.len().max(1) as f64).max(LANE_WIDTH_MIN);
        // A label that would leave the picture goes to the left of its step.
        let covered = |step: &Step| {
            let width = (label(&step.label.summary).chars().count() + 2) as f64 * CHARACTER_WIDTH;
            let (own, count) = (lane(step.process), (width / lane_width).ceil() as usize);
            if own + count <= shown.len() { own..own + count } else { own.saturating_sub(count)..own + 1 }
        };
        let Rows { times, pauses, starts, arrivals, copies } = Rows::of(steps, shown.len(), lane, covered);
        let item = |(index, step): (usize, &Step)| {
            let shape = match step.what {
                What::Message { to, received_us: Some(_) } => Shape::Arrow((lane(to), arrivals[index])),
                What::Message { to, received_us: None } => Shape::Lost(lane(to)),
                What::Local { took_us: 0 } => Shape::Commit,
                What::Local { .. } => Shape::Fsync,
                What::Fault(Fault::Healed) => Shape::Healed,
                What::Fault(_) => Shape::Fault,
            };
            let kind = kind(&step.label.kind);
            Item {
                at: (lane(step.process), starts[index]),
                shape,
                class: if step.is_waited_for { "waited" } else { "" },
                label: if copies[index] { String::new() } else { label(&step.label.summary) },
                is_label_left: covered(step).start < lane(step.process),
                tip: format!("{}  {}", ms(step.at_us), self.line(step)),
                why: if step.is_lost() { WHY_LOST } else { (kind.why, kind.link) },
            }
        };
        let mut caption = vec![title.to_owned(), LEGEND.to_owned()];
        if steps.len() < self.steps.len() {
            caption.push(format!("These are the first {STEPS_MAX} of {} steps.", self.steps.len()));
        }
        caption.extend(self.warnings.iter().cloned());
        Diagram {
            class: "trace",
            caption,
            lanes: shown.iter().map(|process| self.processes[*process].name.clone()).collect(),
            lane_width,
            indent: 96.0,
            row_height: (SCREEN_HEIGHT / times.len() as f64).clamp(17.0, 26.0).floor(),
            rows: times.iter().map(|at_us| at_us.map(ms).unwrap_or_default()).collect(),
            pauses,
            items: steps.iter().enumerate().map(item).collect(),
        }
    }
}

/// As many whole clauses as fit. The line under the pointer has the rest.
fn label(summary: &str) -> String {
    // The acknowledgement in brackets is on most of the broadcast's messages.
    let own = summary.split_once(" [").map_or(summary, |(own, _)| own);
    let mut label = own;
    while label.chars().count() > LABEL_CHARS_MAX
        && let Some(end) = [", ", ": ", " + "].iter().filter_map(|mark| label.rfind(mark)).max()
    {
        label = &label[..end];
    }
    if label == own { own.to_owned() } else { format!("{label}, and more") }
}

#[derive(Default)]
struct Rows {
    /// When each row begins. A pause has no time.
    times: Vec<Option<i64>>,
    pauses: Vec<(usize, String)>,
    /// By step: its row, that of its receipt, and whether it is a further copy of a multicast.
    starts: Vec<usize>,
    arrivals: Vec<usize>,
    copies: Vec<bool>,
}

impl Rows {
    /// Events share a row if they are close in time, neither must be seen to come after the other, and no label covers the
    /// other. `covered` gives the lanes under a step's label.
    fn of(
        steps: &[Step],
        lanes: usize,
        lane: impl Fn(usize) -> usize,
        covered: impl Fn(&Step) -> Range<usize>,
    ) -> Rows {
        let mut events = Vec::new();
        for (index, step) in steps.iter().enumerate() {
            events.push((step.at_us, index, None));
            if let What::Message { to, received_us: Some(at_us) } = step.what {
                events.push((at_us, index, Some(to)));
            }
        }
        events.sort_unstable();
        let (starts, copies) = (vec![0; steps.len()], vec![false; steps.len()]);
        let mut rows = Rows { arrivals: starts.clone(), starts, copies, ..Rows::default() };
        // For each lane: the step that was its last event, unless that was a receipt; and the last row with a label.
        let (mut last, mut taken, mut previous_us) = (vec![None::<usize>; lanes], vec![None; lanes], None);
        for (at_us, index, receiver) in events {
            let (step, row) = (&steps[index], rows.times.len().checked_sub(1));
            let own = lane(receiver.unwrap_or(step.process));
            let is_copy = |other: &usize| {
                matches!(step.what, What::Message { .. })
                    && steps[*other].label.summary == step.label.summary
                    && at_us - steps[*other].at_us < MULTICAST_US
            };
            if let Some(first) = last[own].filter(|other| receiver.is_none() && is_copy(other)) {
                (rows.starts[index], rows.copies[index]) = (rows.starts[first], true);
                continue;
            }
            let is_taken = match receiver {
                Some(_) => taken[own] == row || Some(rows.starts[index]) == row,
                None => taken[covered(step)].contains(&row),
            };
            let pause_us = previous_us.replace(at_us).map_or(0, |previous_us| at_us - previous_us);
            if pause_us >= PAUSE_US {
                rows.pauses.push((rows.times.len(), format!("{} ms pass", pause_us / 1_000)));
                rows.times.push(None);
            }
            let began_us = rows.times.last().copied().flatten();
            if is_taken || began_us.is_none_or(|began_us| at_us - began_us >= MULTICAST_US) {
                rows.times.push(Some(at_us));
            }
            let row = rows.times.len() - 1;
            if receiver.is_some() {
                (rows.arrivals[index], last[own]) = (row, None);
            } else {
                (rows.starts[index], last[own]) = (row, Some(index));
                taken[covered(step)].fill(Some(row));
            }
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::trace::Label;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;
    use crate::trace::diagram::Styling;
    use crate::trace::steps::Process;

    fn diagram_of(steps: &[(i64, usize, &str, What)]) -> Diagram {
        let process = |id| Process { name: format!("p{id}"), role: None, member: None };
        let step = |&(at_us, process, summary, what): &(i64, usize, &str, What)| {
            Step::new(at_us, process, Label { summary: summary.into(), ..Default::default() }, what)
        };
        let (processes, steps) = ((0..5).map(process).collect(), steps.iter().map(step).collect());
        Trace { processes, steps, warnings: vec![] }.diagram("")
    }

    #[test]
    fn a_row_has_one_time_and_a_pause_is_a_labelled_break() {
        let commit = |at_us, process| (at_us, process, "Commit", What::Local { took_us: 0 });
        let diagram = diagram_of(&[commit(0, 0), commit(100, 1), commit(5_000, 2), commit(345_000, 3)]);
        assert_eq!(Vec::from_iter(diagram.items.iter().map(|it| it.at.1)), [0, 0, 1, 3]);
        assert_eq!(diagram.rows, ["0.00 ms", "5.00 ms", "", "345.00 ms"]);
        assert!(diagram.to_svg(Styling::Included).contains(">340 ms pass<"));
    }

    #[test]
    fn a_label_has_whole_clauses_and_covers_no_other_step() {
        let (long, local) =
            ("AnswerChange 6: Disagree because it has heard from customer-3", What::Local { took_us: 0 });
        let longer = format!("{long}, {} [acknowledges 1]", "x".repeat(50));
        let lost = What::Message { to: 4, received_us: None };
        let diagram =
            diagram_of(&[(0, 0, &longer, local), (1, 2, "a", local), (2, 1, "b", local), (3, 3, "c", lost)]);
        let placed = Vec::from_iter(diagram.items.iter().map(|it| (&*it.label, it.at.1)));
        assert_eq!(placed, [(&*format!("{long}, and more"), 0), ("a", 0), ("b", 1), ("c", 1)]);
        assert!(diagram.items[3].why == WHY_LOST && diagram.items[2].why != WHY_LOST);
    }

    #[test]
    fn every_arrow_points_down_and_any_name_stays_text() {
        let mut random = StdRng::seed_from_u64(1);
        let process = |id| Process { name: format!("<script>&\"\0{id}"), role: None, member: Some(id) };
        let step = |at_us| {
            let received_us = random.random_bool(0.9).then(|| at_us + random.random_range(0..20));
            let what = What::Message { to: random.random_range(0..4), received_us };
            let label = Label { summary: "é ".repeat(random.random_range(0..3) * 30), ..Default::default() };
            Step::new(at_us, random.random_range(0..4), label, what)
        };
        let steps = (0..STEPS_MAX as i64 + 1).map(step).collect();
        let diagram =
            Trace { processes: (0..4).map(process).collect(), steps, warnings: vec![] }.diagram("</svg>");
        assert!(diagram.items.iter().all(|it| !matches!(it.shape, Shape::Arrow(to) if to.1 <= it.at.1)));
        let svg = diagram.to_svg(Styling::Included);
        let document = roxmltree::Document::parse(&svg).unwrap();
        let count = |tag| document.descendants().filter(|node| node.has_tag_name(tag)).count();
        assert_eq!((count("title"), count("script")), (STEPS_MAX, 0));
        assert!(svg.contains("the first 2000 of 2001 steps"));
    }
}
