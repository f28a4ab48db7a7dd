//! Runs the linearizability checker on each object's subhistory.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use agora_clients::ItemId;

use super::Check;
use super::linear::{Model, Operation, Verdict, explain};
use crate::history::{Answer, Event, Outcome};

/// Operations by object.
pub(super) type Parts<K, O> = BTreeMap<K, Vec<Operation<O>>>;

/// The operation for `history[index]`. A refusal has an end time too, because it observes the state.
pub(super) fn operation<O>(index: usize, event: &Event, op: O) -> Operation<O> {
    let end_ns = event.end_ns.filter(|_| event.outcome != Outcome::Info);
    Operation { op, index, start_ns: event.start_ns, end_ns }
}

/// The operations on each item whose registration was acknowledged.
pub(super) fn by_item<O>(
    history: &[Event],
    operations: impl Fn(&Event) -> Vec<(ItemId, O)>,
) -> Parts<ItemId, O> {
    let new = |event: &Event| match &event.answer {
        Answer::Registered(item) if event.is_ok() && !item.merged => Some(item.item_id),
        _ => None,
    };
    let registered: BTreeSet<ItemId> = history.iter().filter_map(new).collect();
    let mut parts = Parts::new();
    for (index, event) in history.iter().enumerate() {
        for (item, op) in operations(event).into_iter().filter(|(item, _)| registered.contains(item)) {
            parts.entry(item).or_default().push(operation(index, event, op));
        }
    }
    parts
}

pub(super) fn check_parts<K: Ord + Display, M: Model>(
    check: &mut Check,
    model: &M,
    history: &[Event],
    parts: &Parts<K, M::Op>,
) {
    check_parts_with(check, model, history, parts, |_, _| Default::default());
}

/// Like [`check_parts`], with `more` adding text and evidence to a violation.
pub(super) fn check_parts_with<'a, K: Ord + Display, M: Model>(
    check: &mut Check,
    model: &M,
    history: &'a [Event],
    parts: &Parts<K, M::Op>,
    more: impl Fn(&K, &Event) -> (String, Vec<&'a Event>),
) {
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
