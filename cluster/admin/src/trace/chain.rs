//! The chain of steps that a caller waited for.
//!
//! Messages do not say what caused them, so it is inferred, backwards from the response. That holds for a lone call.

use agora_proto::trace::Class;

use crate::trace::assemble::CLIENT;
use crate::trace::kinds::{Stage, kind};
use crate::trace::steps::{Step, Trace, What};

impl Trace {
    /// Cuts the trace to the last call of a client, and marks what that client waited for. Returns its latency.
    pub fn focus_on_last_call(&mut self) -> Option<i64> {
        let is_answer = |step: &Step| matches!(step.what, What::Message { to: CLIENT, .. });
        let last = self.steps.iter().rposition(is_answer)?;
        let Step { key, at_us: until_us, .. } = self.steps[last];
        let from_us = self.steps.iter().find(|step| step.key == !key)?.at_us;
        let mut next = Some(last);
        while let Some(index) = next {
            self.steps[index].is_waited_for = true;
            next = cause(&self.steps[..index], &self.steps[index]);
        }
        self.cut(from_us, until_us);
        Some(until_us - from_us)
    }
}

/// The last step to end at a step's process before that began, among those that it can have waited for.
fn cause(earlier: &[Step], step: &Step) -> Option<usize> {
    let stage = kind(&step.label.kind).stage;
    let began_us =
        if let What::Local { took_us } = step.what { step.at_us - took_us as i64 } else { step.at_us };
    let ended_here = |other: &Step| match other.what {
        What::Message { to, received_us } => received_us.filter(|_| to == step.process),
        What::Local { .. } => (other.process == step.process).then_some(other.at_us),
        What::Fault(_) => None,
    };
    let can_wait_for = |other: &Step| match (kind(&other.label.kind).stage, stage) {
        // A frontend goes on once it has its previous response.
        (Stage::Call | Stage::Respond, Stage::Call | Stage::Respond) => true,
        (other, own) => other < own,
    };
    let candidates =
        earlier.iter().enumerate().filter(|(_, other)| step.process != CLIENT && can_wait_for(other));
    // A late acknowledgement may arrive between a write's commit and its response.
    let write = earlier.iter().rfind(|call| call.key == !step.key && call.label.class() == Class::Call);
    let answers_since =
        |at_us| step.label.kind == "ForwardReply" || write.is_some_and(|call| call.at_us < at_us);
    let is_its_commit =
        |other: &Step| kind(&other.label.kind).stage == Stage::Commit && answers_since(other.at_us);
    let ends =
        candidates.filter_map(|(index, other)| Some((is_its_commit(other), ended_here(other)?, index)));
    ends.filter(|(_, ended_us, _)| *ended_us <= began_us).max().map(|(.., index)| index)
}

#[test]
fn the_chain_follows_the_acknowledgement_that_made_the_quorum() {
    use agora_proto::trace::Label;
    let sent = |to, received_us| What::Message { to, received_us: Some(received_us) };
    let steps = [
        (0, CLIENT, "Reserve", sent(1, 0), true),
        (10, 1, "Append", sent(2, 20), false),
        (11, 1, "Append", sent(3, 30), true),
        (50, 2, "Fsync", What::Local { took_us: 25 }, false),
        (51, 2, "AppendReply", sent(1, 55), false),
        (52, 1, "Append", sent(3, 58), false),
        (60, 3, "Fsync", What::Local { took_us: 25 }, true),
        (61, 3, "AppendReply", sent(1, 65), true),
        (70, 1, "Commit", What::Local { took_us: 0 }, true),
        (71, 4, "AppendReply", sent(1, 75), false),
        (80, 1, "Response", sent(CLIENT, 80), true),
    ];
    let step = |&(at_us, process, kind, what, _): &(i64, usize, &str, What, bool)| {
        let key = [("Reserve", 7), ("Response", !7)].iter().find(|it| it.0 == kind).map_or(0, |it| it.1);
        let label = Label { kind: kind.into(), class: Class::Call.into(), ..Default::default() };
        Step { key, ..Step::new(at_us, process, label, what) }
    };
    let mut trace = Trace { steps: steps.iter().map(step).collect(), ..Trace::default() };
    assert_eq!(trace.focus_on_last_call(), Some(80));
    assert_eq!(Vec::from_iter(trace.steps.iter().map(|it| it.is_waited_for)), steps.map(|it| it.4));
}
