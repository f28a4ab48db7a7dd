//! Runs the linearizability checker on each object's subhistory.

use std::collections::BTreeMap;
use std::fmt::Display;

use super::Check;
use super::linear::{Model, Operation, Verdict, explain};
use crate::history::Event;

/// Operations by object.
pub(super) type Parts<K, O> = BTreeMap<K, Vec<Operation<O>>>;

/// The operation for `history[index]`. It has no end time unless it succeeded.
pub(super) fn operation<O>(index: usize, event: &Event, op: O) -> Operation<O> {
    let end_ns = if event.is_ok() { event.end_ns } else { None };
    Operation { op, index, start_ns: event.start_ns, end_ns }
}

/// The operation for a refused call, which also observes the state.
pub(super) fn refusal<O>(index: usize, event: &Event, op: O) -> Operation<O> {
    Operation { op, index, start_ns: event.start_ns, end_ns: event.end_ns }
}

pub(super) fn check_parts<K: Ord + Display, M: Model>(
    check: &mut Check,
    model: &M,
    history: &[Event],
    parts: &Parts<K, M::Op>,
) where
    M::Op: Clone,
{
    check_parts_with(check, model, history, parts, |_, _| Default::default());
}

/// Like [`check_parts`], with `more` adding text and evidence to a violation.
pub(super) fn check_parts_with<'a, K: Ord + Display, M: Model>(
    check: &mut Check,
    model: &M,
    history: &'a [Event],
    parts: &Parts<K, M::Op>,
    more: impl Fn(&K, &Event) -> (String, Vec<&'a Event>),
) where
    M::Op: Clone,
{
    for (key, operations) in parts {
        check.examined += operations.len() as u64;
        match explain(model, operations) {
            Verdict::Linearizable => {}
            Verdict::Undecided => check.undecided.push(key.to_string()),
            Verdict::Violation(evidence) => {
                let last = history.get(evidence.last);
                let (words, others) = last.map(|last| more(key, last)).unwrap_or_default();
                let before = evidence.before.join(" or ");
                let what = format!(
                    "{key}: these calls are not linearizable; the previous state was {before}{words}"
                );
                let events = evidence.operations.iter().filter_map(|index| history.get(*index));
                check.violate_at(what, events.chain(others), last);
            }
        }
    }
}
