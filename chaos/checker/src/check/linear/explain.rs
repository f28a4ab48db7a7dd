//! Shrinks a non-linearizable history to a small counterexample.

use std::time::{Duration, Instant};

use super::configurations::Configuration;
use super::search::{CONFIGURATIONS_MAX, Moment, Outcome, search};
use super::{Evidence, Model, Operation, Verdict};

/// Limit on shrink attempts.
const SHRINK_ATTEMPTS_MAX: usize = 300;
/// Time limit for shrinking. With many concurrent operations, one attempt may take seconds.
const SHRINK_TIME_MAX: Duration = Duration::from_secs(5);
/// Configuration limit per response in a shrink attempt. If it is exceeded, the operation is kept.
const SHRINK_CONFIGURATIONS_MAX: usize = 5_000;

/// Checks linearizability, and shrinks the counterexample if there is one.
pub(in super::super) fn explain<M: Model>(model: &M, operations: &[Operation<M::Op>]) -> Verdict {
    let begin = || vec![Configuration::initial(model.initial())];
    match search(model, operations, begin(), None, CONFIGURATIONS_MAX) {
        Outcome::Linearizable => Verdict::Linearizable,
        Outcome::Stuck { at, overlapping } => {
            // Rewind to the earliest call concurrent with the failing operation. The configurations at that
            // point summarize everything before it.
            let called = |number: &u32| operations.get(*number as usize).map(|operation| operation.start_ns);
            let from = overlapping.iter().copied().chain([at]).min_by_key(called).unwrap_or(at);
            Verdict::Violation(match search(model, operations, begin(), Some(from), CONFIGURATIONS_MAX) {
                Outcome::Reached(moment) => evidence(model, operations, &moment, at),
                // The violation is certain; only the preceding states could not be recomputed.
                _ => bare_evidence(operations, overlapping, at),
            })
        }
        Outcome::Undecided | Outcome::Reached(_) => Verdict::Undecided,
    }
}

/// The failing operation and those concurrent with it, without the preceding states.
fn bare_evidence<O>(operations: &[Operation<O>], overlapping: Vec<u32>, last: u32) -> Evidence {
    let place = |number: u32| operations.get(number as usize).map(|operation| operation.index);
    let mut numbers = overlapping;
    numbers.push(last);
    numbers.sort_unstable();
    Evidence {
        before: vec!["unknown".into()],
        operations: numbers.into_iter().filter_map(place).collect(),
        last: place(last).unwrap_or_default(),
    }
}

/// A counterexample being shrunk.
#[derive(Clone)]
struct Counterexample<'a, O> {
    /// The remaining operations, with their numbers.
    kept: Vec<(u32, &'a Operation<O>)>,
    /// The removed writes.
    removed: Vec<(u32, &'a Operation<O>)>,
}

fn evidence<M: Model>(
    model: &M,
    operations: &[Operation<M::Op>],
    moment: &Moment<M::State>,
    last: u32,
) -> Evidence {
    let end = operations.get(last as usize).and_then(|last| last.end_ns).unwrap_or(u64::MAX);
    let numbered = operations.iter().zip(0_u32..).map(|(operation, number)| (number, operation));
    let within = |(number, operation): &(u32, &Operation<M::Op>)| {
        // Calls after the failing response are irrelevant.
        (moment.at_ns..=end).contains(&operation.start_ns) || moment.open.contains(number)
    };
    let mut part = Counterexample { kept: numbered.filter(within).collect(), removed: Vec::new() };
    shrink(model, &mut part, moment, last);

    let mut before: Vec<String> =
        moment.configurations.iter().map(|configuration| model.describe(&configuration.state)).collect();
    before.sort_unstable();
    before.dedup();
    let made_by = moment.configurations.iter().filter_map(|configuration| configuration.by);
    let mut numbers: Vec<u32> = made_by.chain(part.kept.iter().map(|(number, _)| *number)).collect();
    numbers.sort_unstable();
    numbers.dedup();
    let place = |number: u32| operations.get(number as usize).map(|operation| operation.index);
    Evidence {
        before,
        operations: numbers.into_iter().filter_map(place).collect(),
        last: place(last).unwrap_or_default(),
    }
}

/// Removes operations greedily. Reads go first, because a write may be needed only to explain a read.
fn shrink<M: Model>(model: &M, part: &mut Counterexample<'_, M::Op>, moment: &Moment<M::State>, last: u32) {
    let (begun, mut tries) = (Instant::now(), 0);
    for reads in [true, false] {
        let mut at = 0;
        while let Some((number, operation)) = part.kept.get(at).copied() {
            let may_try = tries < SHRINK_ATTEMPTS_MAX && begun.elapsed() < SHRINK_TIME_MAX;
            if may_try && number != last && model.is_read(&operation.op) == reads {
                tries += 1;
                let mut without = part.clone();
                without.kept.remove(at);
                if !reads {
                    without.removed.push((number, operation));
                }
                if still_fails(model, &without, moment, last) {
                    *part = without;
                    continue;
                }
            }
            at += 1;
        }
    }
}

/// Whether the search still fails exactly at `last`.
///
/// Removing a read keeps a history linearizable, but removing a write may not. So the search must also fail
/// when the removed writes may take effect at any time, or never.
fn still_fails<M: Model>(
    model: &M,
    part: &Counterexample<'_, M::Op>,
    moment: &Moment<M::State>,
    last: u32,
) -> bool {
    let Counterexample { kept, removed } = part;
    let certain = kept.iter().map(|(number, operation)| (*number, (*operation).clone()));
    let possible = removed.iter().map(|(number, operation)| {
        (*number, Operation { start_ns: 0, end_ns: None, ..(*operation).clone() })
    });
    let is_stuck = |operations: Vec<(u32, Operation<M::Op>)>| {
        let (numbers, operations): (Vec<u32>, Vec<Operation<M::Op>>) = operations.into_iter().unzip();
        let begin = renumbered(&moment.configurations, &numbers, &operations);
        let outcome = search(model, &operations, begin, None, SHRINK_CONFIGURATIONS_MAX);
        matches!(outcome, Outcome::Stuck { at, .. } if numbers.get(at as usize) == Some(&last))
    };
    let is_coherent = is_stuck(certain.clone().collect());
    is_coherent && (removed.is_empty() || is_stuck(certain.chain(possible).collect()))
}

/// Renumbers operations by their positions in the counterexample.
fn renumbered<S: Clone, O>(
    configurations: &[Configuration<S>],
    numbers: &[u32],
    operations: &[Operation<O>],
) -> Vec<Configuration<S>> {
    let indices = |old: &[u32], answered: bool| -> Vec<u32> {
        let all = numbers.iter().zip(operations).zip(0_u32..);
        let fits = all.filter(|((number, operation), _)| {
            old.contains(number) && operation.end_ns.is_some() == answered
        });
        fits.map(|(_, index)| index).collect()
    };
    let renumber = |configuration: &Configuration<S>| {
        let effective = [&configuration.done[..], &configuration.used[..]].concat();
        Configuration {
            done: indices(&effective, true),
            used: indices(&effective, false),
            ..configuration.clone()
        }
    };
    configurations.iter().map(renumber).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_evidence_is_the_failing_and_concurrent_operations() {
        let operation = |index| Operation { op: (), index, start_ns: index as u64, end_ns: Some(9) };
        let operations: Vec<Operation<()>> = (10..15).map(operation).collect();
        let evidence = bare_evidence(&operations, vec![3, 0], 2);
        assert_eq!((evidence.operations, evidence.last), (vec![10, 12, 13], 12));
    }
}
