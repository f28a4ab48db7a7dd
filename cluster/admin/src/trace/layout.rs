//! Lays a trace out in rows.
//!
//! Rows keep the order of time but not its scale, or a timeout would squeeze everything else into a line.

use std::collections::BTreeSet;

use agora_proto::trace::Class;

use crate::trace::diagram::{Diagram, Item, Shape};
use crate::trace::kinds::kind;
use crate::trace::steps::{Step, Trace, What, ms};

/// A picture shows no more steps than this.
pub const STEPS_MAX: usize = 2_000;

/// With the times, it fits a screen of 1280 px.
const LANES_WIDTH: f64 = 1_125.0;
/// A picture with few rows spreads them over this, which makes its arrows steeper.
const SCREEN_HEIGHT: f64 = 560.0;
const LANE_WIDTH_MIN: f64 = 72.0;
const CHARACTER_WIDTH: f64 = 6.0;
/// The copies of a multicast leave within this.
const MULTICAST_US: i64 = 2_000;
const LEGEND: &str = "■ fsync · ◆ commit · ✕ lost, or down · time runs downwards, not to scale";

impl Trace {
    pub fn diagram(&self, title: &str) -> Diagram {
        let steps = &self.steps[..self.steps.len().min(STEPS_MAX)];
        let ends = |step: &Step| {
            if let What::Message { to, .. } = step.what { [step.process, to] } else { [step.process; 2] }
        };
        let shown = Vec::from_iter(BTreeSet::from_iter(steps.iter().flat_map(ends)));
        let lane = |process: usize| shown.partition_point(|other| *other < process);
        let lane_width = (LANES_WIDTH / shown.len().max(1) as f64).max(LANE_WIDTH_MIN);
        let Rows { times, starts, arrivals, copies } = Rows::of(steps, self.processes.len());
        let item = |(index, step): (usize, &Step)| {
            let shape = match step.what {
                What::Message { to, received_us: Some(_) } => Shape::Arrow((lane(to), arrivals[index])),
                What::Message { to, received_us: None } => Shape::Lost(lane(to)),
                What::Local { took_us: 0 } => Shape::Commit,
                What::Local { .. } => Shape::Fsync,
                What::Fault(_) => Shape::Fault,
            };
            let kind = kind(&step.label.kind);
            let room = if is_call(step) { lane_width.max(2.0 * LANE_WIDTH_MIN) } else { lane_width };
            Item {
                at: (lane(step.process), starts[index]),
                shape,
                class: if step.is_waited_for { "waited" } else { "" },
                label: if copies[index] { String::new() } else { shortened(&step.label.summary, room) },
                tip: format!("{}  {}", ms(step.at_us), self.line(step)),
                why: (kind.why, kind.link),
            }
        };
        let mut caption = vec![title.to_owned(), LEGEND.to_owned()];
        if steps.len() < self.steps.len() {
            caption.push(format!("These are the first {STEPS_MAX} of {} steps.", self.steps.len()));
        }
        caption.extend(self.warnings.iter().cloned());
        let head = |process: &usize| {
            let process = &self.processes[*process];
            (process.name.clone(), process.member.map(|id| format!("m{id}")).unwrap_or_default())
        };
        Diagram {
            class: "trace",
            caption,
            lanes: shown.iter().map(head).collect(),
            lane_width,
            indent: 96.0,
            row_height: (SCREEN_HEIGHT / times.len() as f64).clamp(17.0, 26.0).floor(),
            rows: times
                .iter()
                .enumerate()
                .map(|(row, at)| if row % 2 == 0 { ms(*at) } else { String::new() })
                .collect(),
            items: steps.iter().enumerate().map(item).collect(),
        }
    }
}

/// A call has a row to itself, so its label may be wider than a lane.
fn is_call(step: &Step) -> bool {
    matches!(step.label.class(), Class::Call | Class::Query)
}

/// As many whole words as fit, or only the first if a phrase has no room.
fn shortened(summary: &str, width: f64) -> String {
    let room = ((width - 10.0) / CHARACTER_WIDTH) as usize;
    let Some((end, _)) = summary.char_indices().nth(room) else { return summary.to_owned() };
    match summary[..end].rsplit_once(' ') {
        // The acknowledgement in brackets is on most of the broadcast's messages.
        Some((words, _)) if room >= 20 => {
            words.split_once(" [").map_or(format!("{words}…"), |(own, _)| own.into())
        }
        _ => summary.split([' ', ':']).next().unwrap_or_default().to_owned(),
    }
}

struct Rows {
    /// When each row begins.
    times: Vec<i64>,
    /// By step: its row, that of its receipt, and whether it is a further copy of a multicast.
    starts: Vec<usize>,
    arrivals: Vec<usize>,
    copies: Vec<bool>,
}

impl Rows {
    /// Events share a row, unless one of them must be seen to come after another.
    fn of(steps: &[Step], processes: usize) -> Rows {
        let mut events = Vec::new();
        for (index, step) in steps.iter().enumerate() {
            events.push((step.at_us, index, None));
            if let What::Message { to, received_us: Some(at_us) } = step.what {
                events.push((at_us, index, Some(to)));
            }
        }
        events.sort_unstable();
        let (mut starts, mut arrivals) = (vec![0; steps.len()], vec![0; steps.len()]);
        let (mut times, mut copies) = (Vec::new(), vec![false; steps.len()]);
        // For each process: the step that was its last event, unless that was a receipt; and the last row with a step.
        let (mut last, mut taken) = (vec![None::<usize>; processes], vec![None; processes]);
        for (at_us, index, receiver) in events {
            let (step, row) = (&steps[index], times.len().checked_sub(1));
            let process = receiver.unwrap_or(step.process);
            let is_copy = |other: &usize| {
                matches!(step.what, What::Message { .. })
                    && steps[*other].label.summary == step.label.summary
                    && at_us - steps[*other].at_us < MULTICAST_US
            };
            if let Some(first) = last[process].filter(|other| receiver.is_none() && is_copy(other)) {
                (starts[index], copies[index]) = (starts[first], true);
                continue;
            }
            let is_taken = match receiver {
                Some(_) => taken[process] == row || Some(starts[index]) == row,
                None => taken[process] == row || is_call(step) && taken.contains(&row),
            };
            if row.is_none() || is_taken {
                times.push(at_us);
            }
            let row = times.len() - 1;
            match receiver {
                Some(_) => (arrivals[index], last[process]) = (row, None),
                None => (starts[index], last[process], taken[process]) = (row, Some(index), Some(row)),
            }
            if receiver.is_none() && is_call(step) {
                taken.fill(Some(row));
            }
        }
        Rows { times, starts, arrivals, copies }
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
