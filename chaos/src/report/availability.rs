//! Availability during faults: success rates, latencies, and the longest gaps between successes.

use std::collections::BTreeMap;

use agora_checker::history::{Action, Answer, Event, Outcome};
use agora_workload::gaps::Gaps;
use serde::Serialize;

use crate::faults::{Bar, Fault};

const MILLISECOND_NS: u64 = 1_000_000;

/// A run's availability statistics.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Availability {
    /// All operations.
    pub operations: u64,
    /// Operations that succeeded.
    pub ok: u64,
    /// Operations refused by a business rule.
    pub refused: u64,
    /// Operations without a response and without effect.
    pub failed: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
    /// The fraction that succeeded within 100 ms.
    pub succeeded_within_100_ms: f64,
    /// The fraction that succeeded within 1 s.
    pub succeeded_within_1_s: f64,
    /// The fraction that succeeded.
    pub succeeded: f64,
    /// The fraction that succeeded or was refused within 100 ms.
    pub answered_within_100_ms: f64,
    /// The fraction that succeeded or was refused within 1 s.
    pub answered_within_1_s: f64,
    /// The fraction that succeeded or was refused.
    pub answered: f64,
    /// The longest gap for each kind of operation.
    pub longest_gaps: Vec<Gap>,
    /// The longest gaps during or just after each kind of fault.
    pub gaps_by_fault: Vec<FaultGap>,
    /// Counts of refusals by code, and of failures by message.
    pub errors: BTreeMap<String, u64>,
}

/// An interval without a success.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Gap {
    /// The kind of operation.
    pub of: &'static str,
    /// The length in milliseconds.
    pub ms: f64,
    /// The start, in seconds into the run.
    pub at_s: f64,
}

/// The longest gaps for one kind of fault. A gap counts for every fault that overlaps it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct FaultGap {
    /// The fault.
    pub fault: Fault,
    /// The kind of victim. The financial service is reported separately, because only purchases need it.
    pub whom: &'static str,
    /// The number of injections.
    pub times: usize,
    /// The first injection, in seconds into the run.
    pub first_s: f64,
    /// The last injection, in seconds into the run.
    pub last_s: f64,
    /// The longest time from reverting the fault to readiness, in seconds.
    pub longest_recovery_s: f64,
    /// The longest gap for each kind of operation that occurred.
    pub ms: BTreeMap<&'static str, f64>,
    /// Like `ms`, for gaps that overlap no other kind of fault.
    pub alone_ms: BTreeMap<&'static str, f64>,
}

impl FaultGap {
    /// Formats a table cell as `ms (alone_ms)`.
    pub(super) fn cell(&self, operations: &str) -> String {
        let alone = self.alone_ms.get(operations).map(|ms| format!(" ({ms:.0})")).unwrap_or_default();
        self.ms.get(operations).map(|ms| format!("{ms:.0}{alone}")).unwrap_or_default()
    }
}

#[derive(Clone, Copy)]
pub(super) struct OperationKind {
    pub name: &'static str,
    holds: fn(&Action) -> bool,
}

/// Gaps are split by kind, because successful reads would hide stalled writes.
pub(super) const KINDS: &[OperationKind] = &[
    OperationKind { name: "any operation", holds: |_| true },
    OperationKind { name: "reads", holds: |action| !action.is_change() },
    OperationKind { name: "product writes", holds: is_product_write },
    OperationKind { name: "customer writes", holds: is_customer_write },
    OperationKind { name: "purchases", holds: |action| matches!(action, Action::MakePurchase(_)) },
];

/// How the names of the financial service's members start.
const FINANCIAL: &str = "financial";
/// A gap up to this long after recovery is still attributed to the fault.
const AFTERMATH_NS: u64 = 2_000 * MILLISECOND_NS;

impl Availability {
    /// Computes statistics for the operations that began in `from_ns..to_ns`.
    #[must_use]
    pub fn of(history: &[Event], bars: &[Bar], from_ns: u64, to_ns: u64) -> Self {
        let within = |event: &&Event| (from_ns..to_ns).contains(&event.start_ns);
        let events: Vec<&Event> = history.iter().filter(within).collect();
        let mut figures = Availability { operations: events.len() as u64, ..Availability::default() };
        events.iter().for_each(|event| figures.count(event));
        let share = |counts: fn(&Event) -> bool, within_ms: u64| {
            let took_ns =
                |event: &Event| event.end_ns.map_or(u64::MAX, |end| end.saturating_sub(event.start_ns));
            let in_time = events.iter().filter(|it| took_ns(it) <= within_ms.saturating_mul(MILLISECOND_NS));
            in_time.filter(|event| counts(event)).count() as f64 / events.len().max(1) as f64
        };
        let shares = |counts| [100, 1_000, u64::MAX].map(|within_ms| share(counts, within_ms));
        [figures.succeeded_within_100_ms, figures.succeeded_within_1_s, figures.succeeded] =
            shares(Event::is_ok);
        [figures.answered_within_100_ms, figures.answered_within_1_s, figures.answered] = shares(is_answered);
        figures.longest_gaps =
            KINDS.iter().map(|kind| gap(kind.name, &successes(&events, *kind, from_ns, to_ns))).collect();
        figures.gaps_by_fault = gaps_by_fault(&events, bars, from_ns, to_ns);
        figures
    }

    fn count(&mut self, event: &Event) {
        let text = match &event.answer {
            Answer::Refused { code } => Some(code.clone()),
            // Strip the attempts and the duration, which vary.
            Answer::None { error } => Some(error.split(" (").next().unwrap_or_default().to_owned()),
            _ => None,
        };
        if let Some(text) = text {
            *self.errors.entry(text).or_default() += 1;
        }
        match (event.outcome, &event.answer) {
            (Outcome::Ok, _) => self.ok += 1,
            (Outcome::Fail, Answer::Refused { .. }) => self.refused += 1,
            (Outcome::Fail, _) => self.failed += 1,
            (Outcome::Info, _) => self.unknown += 1,
        }
    }
}

fn is_answered(event: &Event) -> bool {
    matches!((event.outcome, &event.answer), (Outcome::Ok, _) | (Outcome::Fail, Answer::Refused { .. }))
}

pub(crate) fn is_product_write(action: &Action) -> bool {
    use Action::{AddItem, AddUnits, GiveFeedback, RemoveItem, SetPrice};
    matches!(action, AddItem(_) | SetPrice(_) | AddUnits(_) | RemoveItem | GiveFeedback(_))
}

pub(crate) fn is_customer_write(action: &Action) -> bool {
    use Action::{
        AddToCart, ClearCart, LoginBuyer, LoginSeller, LogoutBuyer, LogoutSeller, RemoveFromCart, SaveCart,
    };
    matches!(
        action,
        AddToCart(_)
            | RemoveFromCart(_)
            | SaveCart(_)
            | ClearCart
            | LoginBuyer
            | LogoutBuyer
            | LoginSeller
            | LogoutSeller
    )
}

/// The gaps between successes of one kind, including those at both ends of the interval.
fn successes(events: &[&Event], kind: OperationKind, from_ns: u64, to_ns: u64) -> Gaps<u64> {
    let successes = events.iter().filter(|event| event.is_ok() && (kind.holds)(&event.action));
    Gaps::new(successes.filter_map(|event| event.end_ns), from_ns, to_ns)
}

fn gaps_by_fault(events: &[&Event], bars: &[Bar], from_ns: u64, to_ns: u64) -> Vec<FaultGap> {
    let occurs = |kind: &&OperationKind| events.iter().any(|event| (kind.holds)(&event.action));
    let mut ends: Vec<(&str, AttributedGaps)> = KINDS
        .iter()
        .filter(occurs)
        .map(|kind| (kind.name, AttributedGaps::new(successes(events, *kind, from_ns, to_ns))))
        .collect();
    let mut gaps: BTreeMap<Kind, FaultGap> = BTreeMap::new();
    // Faults after the workload has stopped delay no client.
    for bar in bars.iter().filter(|bar| bar.from_ns < to_ns) {
        let whom = if bar.process.starts_with(FINANCIAL) { "the financial service" } else { "a process" };
        let from_s = bar.from_ns as f64 / 1e9;
        let none = || FaultGap {
            fault: bar.fault,
            whom,
            times: 0,
            first_s: from_s,
            last_s: from_s,
            longest_recovery_s: 0.0,
            ms: BTreeMap::new(),
            alone_ms: BTreeMap::new(),
        };
        let gap = gaps.entry((bar.fault, whom)).or_insert_with(none);
        gap.times += 1;
        gap.last_s = from_s;
        let recovery_s = bar.ready_ns.saturating_sub(bar.undone_ns) as f64 / 1e9;
        gap.longest_recovery_s = gap.longest_recovery_s.max(recovery_s);
        let until = bar.ready_ns.saturating_add(AFTERMATH_NS);
        for (kind, ends) in &mut ends {
            let longest = ends.touch(bar.from_ns, until, (bar.fault, whom));
            let most = gap.ms.entry(kind).or_default();
            *most = most.max(longest as f64 / 1e6);
        }
    }
    for (kind, ends) in &ends {
        for (fault, longest) in ends.longest_alone() {
            if let Some(gap) = gaps.get_mut(&fault) {
                gap.alone_ms.insert(kind, longest as f64 / 1e6);
            }
        }
    }
    gaps.into_values().collect()
}

/// A fault and its kind of victim.
type Kind = (Fault, &'static str);

/// Gaps, each with the faults that overlap it.
struct AttributedGaps {
    gaps: Gaps<u64>,
    touched: Vec<Touched>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Touched {
    ByNone,
    By(Kind),
    BySeveral,
}

impl AttributedGaps {
    fn new(gaps: Gaps<u64>) -> Self {
        let touched = vec![Touched::ByNone; gaps.iter().len()];
        AttributedGaps { gaps, touched }
    }

    /// Attributes overlapping gaps to a fault, and returns the longest.
    fn touch(&mut self, from_ns: u64, until_ns: u64, kind: Kind) -> u64 {
        let lengths = self.gaps.overlapping(from_ns, until_ns).map(|(index, gap)| {
            let touched = &mut self.touched[index];
            *touched = match *touched {
                Touched::ByNone => Touched::By(kind),
                Touched::By(other) if other == kind => Touched::By(kind),
                Touched::By(_) | Touched::BySeveral => Touched::BySeveral,
            };
            gap.length()
        });
        lengths.max().unwrap_or_default()
    }

    /// For each kind of fault, the longest gap that no other kind overlaps.
    fn longest_alone(&self) -> BTreeMap<Kind, u64> {
        let mut longest = BTreeMap::new();
        for (gap, touched) in self.gaps.iter().zip(&self.touched) {
            if let Touched::By(kind) = touched {
                let most = longest.entry(*kind).or_default();
                *most = gap.length().max(*most);
            }
        }
        longest
    }
}

fn gap(of: &'static str, gaps: &Gaps<u64>) -> Gap {
    let longest = gaps.longest();
    Gap { of, ms: longest.length() as f64 / 1e6, at_s: longest.from as f64 / 1e9 }
}

/// The target number of buckets, whatever the run's length.
const STEPS: u64 = 1_200;
const STEP_NS_MIN: u64 = 100_000_000;

/// Operation counts in equal time buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Course {
    /// The width of a bucket.
    pub step_ns: u64,
    /// The buckets.
    pub steps: Vec<Counts>,
}

/// The counts of one bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Successes, by response time.
    pub ok: u64,
    /// Business-rule refusals, by call time.
    pub refused: u64,
    /// Failures and unknown outcomes, by call time.
    pub failed: u64,
}

impl Course {
    /// Buckets a history up to `end_ns`.
    #[must_use]
    pub fn of(history: &[Event], end_ns: u64) -> Self {
        let step_ns = (end_ns / STEPS).max(STEP_NS_MIN);
        let count = usize::try_from(end_ns / step_ns + 1).unwrap_or(usize::MAX);
        let mut steps = vec![Counts::default(); count];
        for event in history {
            let at_ns = event.end_ns.filter(|_| event.is_ok()).unwrap_or(event.start_ns);
            let step = usize::try_from(at_ns / step_ns).ok().and_then(|step| steps.get_mut(step));
            let Some(step) = step else { continue };
            match (event.outcome, &event.answer) {
                (Outcome::Ok, _) => step.ok += 1,
                (Outcome::Fail, Answer::Refused { .. }) => step.refused += 1,
                (Outcome::Fail | Outcome::Info, _) => step.failed += 1,
            }
        }
        Course { step_ns, steps }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(start_ms: u64, took_ms: Option<u64>, outcome: Outcome, answer: Answer) -> Event {
        let start_ns = start_ms * MILLISECOND_NS;
        let end_ns = took_ms.map(|took| start_ns + took * MILLISECOND_NS);
        Event {
            client: 0,
            session: None,
            action: Action::GetItem,
            key: "1-1".into(),
            answer,
            outcome,
            start_ns,
            end_ns,
        }
    }

    #[test]
    fn shares_and_gaps_are_those_of_the_history() {
        let none = || Answer::None { error: "no one there (2 tries in 1.0 s)".into() };
        let history = [
            event(0, Some(10), Outcome::Ok, Answer::Nothing),
            event(20, Some(500), Outcome::Fail, Answer::Refused { code: "item_not_found".into() }),
            event(600, Some(2_000), Outcome::Ok, Answer::Nothing),
            event(2_700, None, Outcome::Info, none()),
            event(9_999, Some(1), Outcome::Ok, Answer::Nothing),
        ];
        let figures = Availability::of(&history, &[], 0, 3_000 * MILLISECOND_NS);
        assert_eq!(
            (figures.operations, figures.ok, figures.refused, figures.failed, figures.unknown),
            (4, 2, 1, 0, 1)
        );
        assert_eq!(
            (figures.answered_within_100_ms, figures.answered_within_1_s, figures.answered),
            (0.25, 0.5, 0.75)
        );
        assert_eq!(
            (figures.succeeded_within_100_ms, figures.succeeded_within_1_s, figures.succeeded),
            (0.25, 0.25, 0.5)
        );
        assert_eq!(figures.longest_gaps[0], Gap { of: "any operation", ms: 2_590.0, at_s: 0.01 });
        assert_eq!(figures.errors.keys().collect::<Vec<_>>(), ["item_not_found", "no one there"]);
    }

    fn bar(fault: Fault, process: &str, from_ms: u64, ready_ms: u64) -> Bar {
        let (from_ns, ready_ns) = (from_ms * MILLISECOND_NS, ready_ms * MILLISECOND_NS);
        Bar { fault, process: process.into(), part: "a part".into(), from_ns, undone_ns: ready_ns, ready_ns }
    }

    #[test]
    fn each_fault_gets_its_longest_gap() {
        let ok = |start_ms| event(start_ms, Some(1), Outcome::Ok, Answer::Nothing);
        let history = [0, 100, 900, 1_000, 9_000, 9_100].map(ok);
        let bars = [
            bar(Fault::Kill, "product-1", 200, 300),
            bar(Fault::Pause, "product-1", 9_050, 9_060),
            bar(Fault::Pause, "product-1", 9_070, 9_080),
            bar(Fault::KillEverything, "product-1", 9_200, 9_900),
        ];
        let figures = Availability::of(&history, &bars, 0, 9_200 * MILLISECOND_NS);
        let gaps: Vec<(Fault, usize, f64)> =
            figures.gaps_by_fault.iter().map(|gap| (gap.fault, gap.times, gap.ms["any operation"])).collect();
        assert_eq!(gaps, [(Fault::Kill, 1, 8_000.0), (Fault::Pause, 2, 100.0)]);
        let pause = &figures.gaps_by_fault[1];
        assert_eq!((pause.first_s, pause.last_s), (9.05, 9.07));
    }

    #[test]
    fn a_gap_of_several_kinds_of_faults_counts_for_each_and_for_none_alone() {
        let history =
            [0, 100, 5_000, 9_000, 9_500].map(|at| event(at, Some(0), Outcome::Ok, Answer::Nothing));
        let bars = [
            bar(Fault::Kill, "product-1", 200, 300),
            bar(Fault::Pause, "product-2", 250, 300),
            bar(Fault::Kill, "product-1", 9_100, 9_200),
        ];
        let figures = Availability::of(&history, &bars, 0, 9_500 * MILLISECOND_NS);
        let gaps: Vec<(Fault, f64, Option<f64>)> = figures
            .gaps_by_fault
            .iter()
            .map(|gap| (gap.fault, gap.ms["any operation"], gap.alone_ms.get("any operation").copied()))
            .collect();
        assert_eq!(gaps, [(Fault::Kill, 4_900.0, Some(500.0)), (Fault::Pause, 4_900.0, None)]);
    }

    #[test]
    fn gaps_are_split_by_operation_and_victim() {
        let read = |start_ms| event(start_ms, Some(1), Outcome::Ok, Answer::Nothing);
        let write = |start_ms| Event { action: Action::AddUnits(1), ..read(start_ms) };
        let mut history: Vec<Event> = (0..30).map(|at| read(at * 100)).collect();
        history.extend([write(100), write(2_500)]);
        let bars = [bar(Fault::Kill, "product-1", 500, 900), bar(Fault::Kill, "financial", 2_700, 2_800)];
        let figures = Availability::of(&history, &bars, 0, 3_000 * MILLISECOND_NS);
        let [product, financial] = figures.gaps_by_fault.as_slice() else { panic!("{figures:?}") };
        assert_eq!((product.whom, financial.whom), ("a process", "the financial service"));
        assert_eq!((product.ms["reads"], product.ms["product writes"]), (100.0, 2_400.0));
        assert_eq!(financial.ms["product writes"], 499.0);
        assert!(!product.ms.contains_key("purchases"), "there were none");
    }

    #[test]
    fn an_empty_history_has_one_gap() {
        let figures = Availability::of(&[], &[], 0, 1_000 * MILLISECOND_NS);
        assert_eq!((figures.operations, figures.longest_gaps[0].ms), (0, 1_000.0));
    }
}
