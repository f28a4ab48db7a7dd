//! Searches the parts of a history, each about one thing, and tells what it found.

use std::collections::BTreeMap;
use std::fmt::Display;

use super::Check;
use super::linear::{Model, Operation, Verdict, explain};
use crate::history::Event;

/// The operations on each thing.
pub(super) type Parts<K, O> = BTreeMap<K, Vec<Operation<O>>>;

/// An operation that the event at this place of the history stands for.
pub(super) fn operation<O>(index: usize, event: &Event, op: O) -> Operation<O> {
    let end_ns = if event.is_ok() { event.end_ns } else { None };
    Operation { op, index, start_ns: event.start_ns, end_ns }
}

/// The same of an operation that was refused: the refusal says something of the state, too.
pub(super) fn refusal<O>(index: usize, event: &Event, op: O) -> Operation<O> {
    Operation { op, index, start_ns: event.start_ns, end_ns: event.end_ns }
}

/// Searches all parts.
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

/// The same, if there is more to tell of an answer that nothing explains: in words, and with other operations.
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
