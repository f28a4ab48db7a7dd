//! The checkers: pure functions of a history and the final readings, one per guarantee.
//!
//! Every checker allows an operation of unknown outcome to take effect at any later time, or never. None
//! reports false positives, and each module documents what it can miss.

mod books;
mod carts;
mod edits;
mod events;
mod feedback;
mod feeds;
mod items;
mod linear;
mod orders;
mod prices;
mod purchases;
mod range;
mod refunds;
mod registers;
mod replicas;
mod restocks;
#[cfg(test)]
mod scale;
mod sellers;
mod sessions;
mod shortage;
mod taken;
mod tally;
#[cfg(test)]
mod testing;
mod units;
mod votes;

use serde::Serialize;

use crate::history::Event;
use crate::people::People;
use crate::readings::{OrderReadings, Part, Readings};

/// Further violations of a check are only counted.
const VIOLATIONS_MAX: usize = 20;
/// The maximum number of operations shown with a violation.
pub(crate) const EVIDENCE_MAX: usize = 40;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Check {
    /// The check's name.
    pub name: &'static str,
    /// The guarantee checked.
    pub promise: &'static str,
    /// The number of operations or conditions examined.
    pub examined: u64,
    /// The first violations found.
    pub violations: Vec<Violation>,
    /// The number of further violations.
    pub more: u64,
    /// What could not be decided, usually because the search reached its limit.
    pub undecided: Vec<String>,
    /// A remark for the report, such as on coverage.
    pub note: Option<String>,
}

/// A violated guarantee, with evidence.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Violation {
    /// A description of the violation.
    pub what: String,
    /// A small set of operations that demonstrates it.
    pub evidence: Vec<Event>,
    /// The number of operations cut from the middle of the evidence.
    pub omitted: usize,
}

impl Check {
    /// Creates an empty result.
    #[must_use]
    pub fn new(name: &'static str, promise: &'static str) -> Self {
        Check {
            name,
            promise,
            examined: 0,
            violations: Vec::new(),
            more: 0,
            undecided: Vec::new(),
            note: None,
        }
    }

    /// Whether there are no violations and nothing is undecided.
    #[must_use]
    pub fn held(&self) -> bool {
        !self.broken() && self.undecided.is_empty()
    }

    /// Whether a violation was found.
    #[must_use]
    pub fn broken(&self) -> bool {
        !self.violations.is_empty()
    }

    /// A short verdict for reports.
    #[must_use]
    pub fn result(&self) -> String {
        let found = self.violations.len() as u64 + self.more;
        match (self.broken(), self.undecided.len()) {
            (true, _) => format!("VIOLATED {found} times"),
            (false, 0) if self.examined == 0 => "nothing to check".to_owned(),
            (false, 0) => "held".to_owned(),
            (false, undecided) => format!("UNDECIDED about {undecided}"),
        }
    }

    /// Counts one examined condition, and records a violation if it is false.
    fn require<'a>(
        &mut self,
        valid: bool,
        what: impl FnOnce() -> String,
        evidence: impl IntoIterator<Item = &'a Event>,
    ) {
        self.examined += 1;
        if !valid {
            self.violate(what(), evidence);
        }
    }

    fn violate<'a>(&mut self, what: String, evidence: impl IntoIterator<Item = &'a Event>) {
        self.violate_at(what, evidence, None);
    }

    /// Records a violation whose evidence keeps the `failing` operation even when truncated.
    fn violate_at<'a>(
        &mut self,
        what: String,
        evidence: impl IntoIterator<Item = &'a Event>,
        failing: Option<&'a Event>,
    ) {
        if self.violations.len() == VIOLATIONS_MAX {
            self.more += 1;
            return;
        }
        let (evidence, omitted) = shortened(evidence.into_iter().collect(), failing);
        self.violations.push(Violation { what, evidence: evidence.into_iter().cloned().collect(), omitted });
    }

    /// Builds a result from violations observed outside the history.
    #[must_use]
    pub fn told(name: &'static str, promise: &'static str, examined: u64, wrong: &[String]) -> Self {
        let mut check = Check::new(name, promise);
        check.examined = examined;
        for what in wrong {
            check.violate(what.clone(), []);
        }
        check
    }
}

/// Sorts evidence by time and cuts its middle to fit [`EVIDENCE_MAX`], keeping `failing`. Also returns the
/// number cut.
fn shortened<'a>(mut evidence: Vec<&'a Event>, failing: Option<&Event>) -> (Vec<&'a Event>, usize) {
    evidence.sort_by_key(|event| event.start_ns);
    let omitted = evidence.len().saturating_sub(EVIDENCE_MAX);
    if omitted > 0 {
        let cut = EVIDENCE_MAX / 2;
        let pinned = evidence.drain(cut..cut + omitted).find(|it| failing == Some(*it));
        if let (Some(pinned), Some(first_after_cut)) = (pinned, evidence.get_mut(cut)) {
            // Replace the first event after the cut.
            *first_after_cut = pinned;
        }
    }
    (evidence, omitted)
}

/// Runs the checks of the final state, skipping those whose readings are missing.
#[must_use]
pub fn check_final_state(
    history: &[Event],
    readings: &Readings,
    orders: &OrderReadings,
    people: &People,
) -> Vec<Check> {
    let sold = refunds::without_restocked(history, readings, orders);
    let mut checks = check_accounts(history, readings, &sold, people);
    checks.extend(readings.has(Part::Accounts).then(|| refunds::check(history, readings, &sold, orders)));
    checks
}

/// Compares the sellers' feeds with the final state, if that has the accounts. Each feed must have been read to its end
/// after the last call took effect.
#[must_use]
pub fn check_final_feeds(history: &[Event], readings: &Readings, orders: &OrderReadings) -> Option<Check> {
    readings.has(Part::Accounts).then(|| feeds::check(history, readings, orders))
}

/// The checks that count units get `sold`, which lacks the restocked lines.
fn check_accounts(history: &[Event], readings: &Readings, sold: &Readings, people: &People) -> Vec<Check> {
    let mut checks = Vec::new();
    if readings.has(Part::Books) && readings.has(Part::Accounts) {
        checks.push(books::check(history, sold));
    }
    if readings.has(Part::Accounts) {
        checks.push(items::check(history, sold, people));
        checks.push(purchases::check(history, readings, people));
        checks.push(feedback::check(history, sold));
    }
    checks.push(replicas::check(readings));
    checks
}

/// Runs the checks that need only the history.
#[must_use]
pub fn check_history(history: &[Event]) -> Vec<Check> {
    let mut checks = vec![
        prices::check(history),
        units::check(history),
        votes::check(history),
        carts::check(history),
        sellers::check(history),
        sessions::check(history),
        edits::check(history),
        orders::check(history),
    ];
    checks.extend(events::check(history));
    checks
}

#[cfg(test)]
mod tests {
    use super::testing::{History, item};
    use super::*;

    #[test]
    fn truncated_evidence_keeps_the_failing_operation() {
        let mut history = History::default();
        (0..100).for_each(|cents| history.set_price(0, item(1), cents).ok());
        let events = history.events();
        for failing in [None, Some(&events[3]), Some(&events[50]), Some(&events[99])] {
            let mut check = Check::new("a", "");
            check.violate_at("wrong".into(), events.iter().rev(), failing);
            let violation = &check.violations[0];
            assert_eq!((violation.evidence.len(), violation.omitted), (EVIDENCE_MAX, 100 - EVIDENCE_MAX));
            assert!(violation.evidence.is_sorted_by_key(|event| event.start_ns));
            assert_eq!((&violation.evidence[0], violation.evidence.last()), (&events[0], events.last()));
            assert!(failing.is_none_or(|failing| violation.evidence.contains(failing)));
        }
        let mut check = Check::new("a", "");
        check.violate("wrong".into(), &events[..EVIDENCE_MAX]);
        assert_eq!((check.violations[0].evidence.len(), check.violations[0].omitted), (EVIDENCE_MAX, 0));
    }
}
