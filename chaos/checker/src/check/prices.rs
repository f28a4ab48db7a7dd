//! Checks that each price is a linearizable register. `item_not_found` counts as a read.
//!
//! A registration writes the first price. A merged registration is a read, since it merges only at an equal
//! price. A purchase reads the price at its reservation, which lies within the call. Items whose registration
//! is in doubt have unknown ids and are skipped.

use agora_clients::{Cents, ItemId};

use super::Check;
use super::linear::Model;
use super::registers::{by_item, check_parts};
use crate::history::{Action, Answer, Event, Outcome};

struct Price;

#[derive(Clone, Copy, Debug)]
enum Op {
    Listed(Cents),
    /// The new price, and the one returned.
    Set(Cents, Option<Cents>),
    Seen(Cents),
    NotFound,
    Removed,
}

impl Model for Price {
    /// `None` while the item is not on sale.
    type State = Option<Cents>;
    type Op = Op;

    fn initial(&self) -> Option<Cents> {
        None
    }

    fn step(&self, state: &Option<Cents>, op: &Op) -> Option<Option<Cents>> {
        let valid = match op {
            Op::Listed(_) | Op::NotFound => state.is_none(),
            Op::Set(price, returned) => state.is_some() && returned.is_none_or(|returned| returned == *price),
            Op::Seen(price) => *state == Some(*price),
            Op::Removed => state.is_some(),
        };
        valid.then_some(match op {
            Op::Listed(price) | Op::Set(price, _) => Some(*price),
            Op::Seen(_) | Op::NotFound => *state,
            Op::Removed => None,
        })
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(op, Op::Seen(_) | Op::NotFound)
    }

    fn describe(&self, state: &Option<Cents>) -> String {
        state.map_or_else(|| "not on sale".into(), |price| price.to_string())
    }
}

pub(super) fn check(history: &[Event]) -> Check {
    let mut check = Check::new("prices", "prices are linearizable: every read returns the latest price");
    check_parts(&mut check, &Price, history, &by_item(history, operations));
    check
}

/// Maps an event to operations on prices.
fn operations(event: &Event) -> Vec<(ItemId, Op)> {
    let of_item = |op: Op| event.item().map(|item| (item, op)).into_iter().collect();
    match (&event.action, &event.answer, event.outcome) {
        (_, Answer::Refused { code }, Outcome::Fail) if code == "item_not_found" => of_item(Op::NotFound),
        (_, _, Outcome::Fail) => Vec::new(),
        (Action::AddItem(offer), Answer::Registered(item), Outcome::Ok) => {
            let op = if item.merged { Op::Seen(offer.price) } else { Op::Listed(offer.price) };
            vec![(item.item_id, op)]
        }
        (Action::SetPrice(price), answer, _) => {
            let returned = if let Answer::Item(item) = answer { Some(item.price) } else { None };
            of_item(Op::Set(*price, returned))
        }
        (Action::RemoveItem, ..) => of_item(Op::Removed),
        (Action::MakePurchase(_), Answer::Purchase(purchase), Outcome::Ok) => {
            purchase.lines.iter().map(|line| (line.item_id, Op::Seen(line.price))).collect()
        }
        (_, _, Outcome::Ok) => {
            event.distinct_items().map(|item| (item.item_id, Op::Seen(item.price))).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{End, History, Open, item, purchase};

    fn violations(build: impl FnOnce(&mut History)) -> Vec<String> {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 100, 10).ok();
        build(&mut history);
        check(&history.events()).violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn accepts_the_last_acknowledged_price() {
        let wrong = violations(|h| {
            h.get_item(1, item(1), 100).ok();
            h.set_price(0, item(1), 200).ok();
            h.set_price(0, item(1), 300).fail();
            h.get_item(1, item(1), 200).ok();
        });
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn detects_a_stale_read() {
        let wrong = violations(|h| {
            h.set_price(0, item(1), 200).ok();
            h.get_item(1, item(1), 100).ok();
        });
        assert_eq!(wrong, ["1-1: these calls are not linearizable; the previous state was 2.00"]);
    }

    #[test]
    fn detects_a_price_from_the_future() {
        let wrong = violations(|h| {
            h.get_item(1, item(1), 200).ok();
            h.set_price(0, item(1), 200).ok();
        });
        assert_eq!(wrong.len(), 1);
    }

    #[test]
    fn reads_concurrent_with_a_write_are_monotonic() {
        for (first, second, expected) in [(100, 100, 0), (100, 200, 0), (200, 200, 0), (200, 100, 1)] {
            let wrong = violations(|h| {
                h.set_price(0, item(1), 200).during(100, 200).ok();
                h.get_item(1, item(1), first).during(120, 130).ok();
                h.get_item(2, item(1), second).during(150, 160).ok();
            });
            assert_eq!(wrong.len(), expected, "{first} {second}");
        }
    }

    #[test]
    fn change_in_doubt_applies_at_most_once_after_its_call() {
        let wrong = |last| {
            violations(|h| {
                h.set_price(0, item(1), 200).info();
                h.set_price(0, item(1), 300).ok();
                h.get_item(1, item(1), 300).ok();
                h.get_item(1, item(1), 200).ok();
                h.get_item(1, item(1), last).ok();
            })
        };
        assert_eq!((wrong(200).len(), wrong(300).len()), (0, 1));
        let before = violations(|h| {
            h.get_item(1, item(1), 200).ok();
            h.set_price(0, item(1), 200).info();
        });
        assert_eq!(before.len(), 1);
    }

    #[test]
    fn detects_a_merge_at_another_price() {
        let wrong = |cents| {
            violations(|h| {
                h.set_price(0, item(1), 200).ok();
                h.add_equal_item(0, item(1), "lamp", cents, 1).ok();
            })
        };
        assert_eq!((wrong(200).len(), wrong(100).len()), (0, 1));
    }

    #[test]
    fn detects_a_false_item_not_found() {
        type Call = fn(&mut History) -> Open<'_>;
        let calls: [Call; 5] = [
            |h| h.get_item(1, item(1), 100),
            |h| h.set_price(0, item(1), 200),
            |h| h.add_units(0, item(1), 2),
            |h| h.remove_item(0, item(1)),
            |h| h.add_to_cart(1, item(1), 2, &[]),
        ];
        for call in calls {
            let missing = |h: &mut History| call(h).fail_with("item_not_found");
            assert_eq!(violations(missing).len(), 1);
            let after_removal = |h: &mut History| {
                h.remove_item(0, item(1)).info();
                missing(h);
            };
            assert_eq!(violations(after_removal), [""; 0]);
        }
    }

    #[test]
    fn detects_a_price_that_is_set_after_the_removal() {
        let set = |end: End| {
            violations(|h| {
                h.remove_item(0, item(1)).ok();
                h.set_price(0, item(1), 200).end(end);
            })
        };
        assert_eq!(set(End::Ok).len(), 1);
        assert_eq!(set(End::Info), [""; 0]);
    }

    #[test]
    fn detects_a_change_that_is_answered_with_another_price() {
        let returned = |cents| violations(|h| h.set_price(0, item(1), 200).showing(cents, 10).ok()).len();
        assert_eq!((returned(200), returned(100)), (0, 1));
    }

    #[test]
    fn a_purchase_pays_a_price_of_the_time_of_its_call() {
        let paid = |cents| {
            violations(|h| {
                h.set_price(0, item(1), 200).ok();
                let bought = purchase("p", &[(item(1), cents, 1)]);
                h.buy(1, &[(item(1), 1)], &bought).during(100, 200).ok();
                h.set_price(0, item(1), 300).during(110, 120).ok();
                h.set_price(0, item(1), 400).during(130, 140).ok();
                h.set_price(0, item(1), 500).during(201, 210).ok();
            })
            .len()
        };
        assert_eq!([100, 200, 300, 400, 500].map(paid), [1, 0, 0, 0, 1]);
    }
}
