//! Checks that each line's status is linearizable under the allowed transitions, so that of racing changes only
//! one wins, and that its address is the one that the buyer gave.
//!
//! `status_conflict` counts as a read. The address of an unacknowledged purchase need only be that of some
//! purchase in doubt.

use std::collections::{HashMap, HashSet};

use agora_clients::model::LineStatus;

use super::Check;
use super::linear::Model;
use super::registers::{Parts, check_parts, operation};
use crate::history::{Action, Answer, Event, LineChange, LineId, LineSeen, address_for, address_text};

struct Line;

/// The status, and the tracking note. A refund keeps the note, which shows that the shipment was not lost.
type State = (LineStatus, String);

#[derive(Clone, Debug)]
enum Op {
    Changed(LineChange),
    Conflicted(LineChange),
    Seen(LineSeen),
}

/// The state after an allowed change.
fn transition((status, note): &State, change: &LineChange) -> Option<State> {
    use LineStatus::{Cancelled, Paid, Refunded, Shipped};
    match (status, change) {
        (Paid, LineChange::Ship(tracking)) => Some((Shipped, tracking.clone())),
        (Paid, LineChange::Cancel) => Some((Cancelled, String::new())),
        (Paid | Shipped, LineChange::Refund(_)) => Some((Refunded, note.clone())),
        _ => None,
    }
}

impl Model for Line {
    type State = State;
    type Op = Op;

    fn initial(&self) -> State {
        (LineStatus::Paid, String::new())
    }

    fn step(&self, state: &State, op: &Op) -> Option<State> {
        let (status, tracking) = state;
        let is_possible = match op {
            Op::Changed(change) => return transition(state, change),
            Op::Conflicted(change) => transition(state, change).is_none(),
            Op::Seen(seen) => seen.status == *status && seen.tracking == *tracking,
        };
        is_possible.then(|| state.clone())
    }

    fn is_read(&self, op: &Op) -> bool {
        !matches!(op, Op::Changed(_))
    }

    fn describe(&self, (status, tracking): &State) -> String {
        format!("{} {tracking}", status.as_str()).trim_end().into()
    }
}

pub(super) fn check(history: &[Event]) -> Check {
    let mut check = Check::new(
        "orders",
        "a line's status is linearizable: one of racing changes wins; its address is as given",
    );
    // Lines that nobody touches count too, or a short run would be inconclusive by chance.
    check.examined =
        history.iter().filter(|event| matches!(event.answer, Answer::Purchase(_))).count() as u64;
    check_lines(&mut check, history, history);
    check.note = Some(coverage(history));
    check
}

/// Checks the `calls` on lines against the purchases in `history`.
pub(super) fn check_lines(check: &mut Check, history: &[Event], calls: &[Event]) {
    let addresses = Addresses::of(history);
    let mut parts: Parts<String, Op> = Parts::new();
    for (index, event) in calls.iter().enumerate() {
        let op = if let Some((line, seen)) = LineSeen::of(event) {
            addresses.check(check, &line, &seen, event);
            Op::Seen(seen)
        } else if let Some((_, change)) = LineChange::of(event) {
            match event.refusal() {
                _ if event.is_possible() => Op::Changed(change),
                Some("status_conflict") => Op::Conflicted(change),
                // Clients change only their own lines, of acknowledged purchases.
                Some("purchase_not_found") => {
                    check.violate(format!("{} was bought, and then not found", event.key), [event]);
                    continue;
                }
                _ => continue,
            }
        } else {
            continue;
        };
        parts.entry(event.key.clone()).or_default().push(operation(index, event, op));
    }
    check_parts(check, &Line, calls, &parts);
}

/// The addresses that buyers gave.
#[derive(Default)]
struct Addresses<'a> {
    acknowledged: HashMap<&'a str, (String, &'a Event)>,
    in_doubt: HashSet<String>,
}

impl<'a> Addresses<'a> {
    fn of(history: &'a [Event]) -> Self {
        let mut addresses = Addresses::default();
        for event in history.iter().filter(|event| event.is_possible()) {
            let Action::MakePurchase(cart) = &event.action else { continue };
            let given = address_text(address_for(event.client, cart).as_ref());
            if let Answer::Purchase(purchase) = &event.answer {
                addresses.acknowledged.insert(&purchase.purchase_id, (given, event));
            } else {
                addresses.in_doubt.insert(given);
            }
        }
        addresses
    }

    fn check(&self, check: &mut Check, line: &LineId, seen: &LineSeen, read: &Event) {
        let bought = self.acknowledged.get(line.purchase_id.as_str());
        let is_given = match bought {
            Some((given, _)) => *given == seen.address,
            None => self.in_doubt.contains(&seen.address),
        };
        let what =
            || format!("{} has the address {:?}, which its buyer did not give", read.key, seen.address);
        check.require(is_given, what, bought.map(|(_, event)| *event).into_iter().chain([read]));
    }
}

fn coverage(history: &[Event]) -> String {
    let (mut shipped, mut cancelled, mut refunded, mut conflicts) = (0, 0, 0, 0);
    for event in history {
        match LineChange::of(event) {
            Some(_) if !event.is_ok() => conflicts += u64::from(event.refusal() == Some("status_conflict")),
            Some((_, LineChange::Ship(_))) => shipped += 1,
            Some((_, LineChange::Cancel)) => cancelled += 1,
            Some((_, LineChange::Refund(_))) => refunded += 1,
            None => {}
        }
    }
    format!(
        "{shipped} lines were shipped, {cancelled} cancelled and {refunded} refunded; {conflicts} changes conflicted"
    )
}

#[cfg(test)]
mod tests {
    use LineChange::{Cancel, Refund};
    use LineStatus::{Cancelled, Paid, Refunded, Shipped};
    use agora_clients::model::Restock;

    use super::*;
    use crate::check::testing::{End, History, line_seen};

    const CONFLICT: End = End::Refused("status_conflict");

    fn ship() -> LineChange {
        LineChange::Ship("T1".into())
    }

    fn violations(build: impl FnOnce(&mut History)) -> Vec<String> {
        let mut history = History::with_order();
        build(&mut history);
        check(&history.events()).violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn only_a_refund_may_follow_a_change_and_only_after_shipping() {
        let changes = [Cancel, ship(), Refund(Restock::No)];
        for (first, second) in changes.iter().flat_map(|first| changes.iter().map(move |it| (first, it))) {
            let holds = |end| {
                let wrong = violations(|h| {
                    h.change_line(first).ok();
                    h.change_line(second).end(end);
                });
                wrong.is_empty()
            };
            let is_allowed = *first == ship() && matches!(second, Refund(_));
            assert_eq!((holds(End::Ok), holds(CONFLICT)), (is_allowed, !is_allowed), "{first:?}, {second:?}");
        }
    }

    #[test]
    fn exactly_one_of_a_racing_cancel_and_ship_wins() {
        let race = |(cancelled, shipped)| {
            let wrong = violations(|h| {
                h.change_line(&Cancel).during(0, 20).end(cancelled);
                h.change_line(&ship()).during(10, 30).end(shipped);
            });
            wrong.len()
        };
        let ends = [(End::Ok, CONFLICT), (CONFLICT, End::Ok), (End::Ok, End::Ok), (CONFLICT, CONFLICT)];
        assert_eq!(ends.map(race), [0, 0, 1, 1]);
    }

    #[test]
    fn a_read_shows_the_last_change_or_one_in_doubt() {
        let reads = |end| {
            [(Paid, ""), (Shipped, "T1"), (Shipped, "T2"), (Cancelled, ""), (Refunded, "")].map(
                |(status, note)| {
                    let wrong = violations(|h| {
                        h.change_line(&ship()).end(end);
                        h.see_line(&line_seen(status, note)).ok();
                    });
                    wrong.is_empty()
                },
            )
        };
        assert_eq!(reads(End::Ok), [false, true, false, false, false]);
        assert_eq!(reads(End::Info), [true, true, false, false, false]);
    }

    #[test]
    fn a_refund_does_not_hide_a_lost_shipment() {
        let count = |note| {
            let wrong = violations(|h| {
                h.change_line(&ship()).ok();
                h.change_line(&Refund(Restock::No)).ok();
                h.see_line(&line_seen(Refunded, note)).ok();
            });
            wrong.len()
        };
        assert_eq!(["T1", ""].map(count), [0, 1]);
    }

    #[test]
    fn detects_a_line_that_is_not_found() {
        let wrong = violations(|h| h.change_line(&Cancel).fail_with("purchase_not_found"));
        assert_eq!(wrong, ["line:p1/1-1 was bought, and then not found"]);
    }

    #[test]
    fn detects_a_lost_or_altered_address() {
        let given = line_seen(Paid, "");
        for address in [String::new(), given.address.replace("Buyer 1", "Buyer 2")] {
            let wrong = violations(|h| h.see_line(&LineSeen { address, ..given.clone() }).ok());
            assert!(wrong.len() == 1 && wrong[0].contains("its buyer did not give"), "{wrong:?}");
        }
    }
}
