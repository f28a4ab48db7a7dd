//! Prices are linearizable registers: whoever reads one sees the last that was set, and no two readers disagree on the order.
//! Whoever is told that there is no such item has read it, too.
//!
//! An item's first price comes with its registration. Units that are added to an equal item leave the price, but show it: they
//! are only added while the price is the same. What a purchase has paid is the price at its reservation, which is made during the
//! call. Items whose registration is in doubt have ids that nobody was told, and are left out.

use std::collections::{BTreeSet, HashSet};

use agora_clients::{Cents, ItemId};

use super::Check;
use super::linear::Model;
use super::registers::{Parts, check_parts, operation, refusal};
use crate::history::{Action, Answer, Event, Outcome};

struct Price;

#[derive(Clone, Copy, Debug)]
enum Op {
    Listed(Cents),
    /// With the price that was told.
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
        let so = match op {
            Op::Listed(_) | Op::NotFound => state.is_none(),
            Op::Set(price, told) => state.is_some() && told.is_none_or(|told| told == *price),
            Op::Seen(price) => *state == Some(*price),
            Op::Removed => state.is_some(),
        };
        so.then_some(match op {
            Op::Listed(price) | Op::Set(price, _) => Some(*price),
            Op::Seen(_) | Op::NotFound => *state,
            Op::Removed => None,
        })
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(op, Op::Seen(_) | Op::NotFound)
    }

    fn tell(&self, state: &Option<Cents>) -> String {
        state.map_or_else(|| "not on sale".into(), |price| price.to_string())
    }
}

pub(super) fn check(history: &[Event]) -> Check {
    let mut check = Check::new("prices", "prices are linearizable: every read returns the latest price");
    let registered = registered(history);
    let mut parts: Parts<ItemId, Op> = Parts::new();
    for (index, event) in history.iter().enumerate() {
        let make = if event.outcome == Outcome::Fail { refusal } else { operation };
        for (item, op) in operations(event) {
            if registered.contains(&item) {
                parts.entry(item).or_default().push(make(index, event, op));
            }
        }
    }
    check_parts(&mut check, &Price, history, &parts);
    check
}

/// What an event is to the prices of items.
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
            let told = if let Answer::Item(item) = answer { Some(item.price) } else { None };
            of_item(Op::Set(*price, told))
        }
        (Action::RemoveItem, ..) => of_item(Op::Removed),
        (Action::MakePurchase(_), Answer::Purchase(purchase), Outcome::Ok) => {
            purchase.lines.iter().map(|line| (line.item_id, Op::Seen(line.price))).collect()
        }
        (_, _, Outcome::Ok) => {
            // An item that changes its place may stand on two pages, but not twice on one.
            let mut seen = HashSet::new();
            let once = event.items_seen().iter().filter(|item| seen.insert(item.item_id));
            once.map(|item| (item.item_id, Op::Seen(item.price))).collect()
        }
        _ => Vec::new(),
    }
}

/// Items whose registration was acknowledged.
pub(super) fn registered(history: &[Event]) -> BTreeSet<ItemId> {
    let new = |event: &Event| match &event.answer {
        Answer::Registered(item) if event.is_ok() && !item.merged => Some(item.item_id),
        _ => None,
    };
    history.iter().filter_map(new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{End, History, Open, item, purchase};

    fn found(build: impl FnOnce(&mut History)) -> Vec<String> {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 100, 10).ok();
        build(&mut history);
        check(&history.events()).violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn the_last_acknowledged_price_is_right() {
        let wrong = found(|h| {
            h.get_item(1, item(1), 100).ok();
            h.set_price(0, item(1), 200).ok();
            h.set_price(0, item(1), 300).fail();
            h.get_item(1, item(1), 200).ok();
        });
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn a_stale_read_is_found() {
        let wrong = found(|h| {
            h.set_price(0, item(1), 200).ok();
            h.get_item(1, item(1), 100).ok();
        });
        assert_eq!(wrong, ["1-1: these calls are not linearizable; the previous state was 2.00"]);
    }

    #[test]
    fn a_price_from_the_future_is_found() {
        let wrong = found(|h| {
            h.get_item(1, item(1), 200).ok();
            h.set_price(0, item(1), 200).ok();
        });
        assert_eq!(wrong.len(), 1);
    }

    #[test]
    fn while_a_change_is_under_way_both_prices_are_right_but_nobody_sees_the_old_one_after_the_new_one() {
        for (first, second, expected) in [(100, 100, 0), (100, 200, 0), (200, 200, 0), (200, 100, 1)] {
            let wrong = found(|h| {
                h.set_price(0, item(1), 200).during(100, 200).ok();
                h.get_item(1, item(1), first).during(120, 130).ok();
                h.get_item(2, item(1), second).during(150, 160).ok();
            });
            assert_eq!(wrong.len(), expected, "{first} {second}");
        }
    }

    #[test]
    fn a_change_in_doubt_may_be_seen_at_any_later_time_but_not_before_and_not_twice() {
        let wrong = |last| {
            found(|h| {
                h.set_price(0, item(1), 200).info();
                h.set_price(0, item(1), 300).ok();
                h.get_item(1, item(1), 300).ok();
                h.get_item(1, item(1), 200).ok();
                h.get_item(1, item(1), last).ok();
            })
        };
        assert_eq!((wrong(200).len(), wrong(300).len()), (0, 1));
        let before = found(|h| {
            h.get_item(1, item(1), 200).ok();
            h.set_price(0, item(1), 200).info();
        });
        assert_eq!(before.len(), 1);
    }

    #[test]
    fn units_that_were_added_to_an_item_of_another_price_are_found() {
        let wrong = |cents| {
            found(|h| {
                h.set_price(0, item(1), 200).ok();
                h.add_equal_item(0, item(1), "lamp", cents, 1).ok();
            })
        };
        assert_eq!((wrong(200).len(), wrong(100).len()), (0, 1));
    }

    #[test]
    fn an_item_that_is_said_to_be_missing_and_was_never_removed_is_found() {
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
            assert_eq!(found(missing).len(), 1);
            let after_removal = |h: &mut History| {
                h.remove_item(0, item(1)).info();
                missing(h);
            };
            assert_eq!(found(after_removal), [""; 0]);
        }
    }

    #[test]
    fn a_price_that_is_set_after_the_removal_is_found() {
        let set = |end: End| {
            found(|h| {
                h.remove_item(0, item(1)).ok();
                h.set_price(0, item(1), 200).end(end);
            })
        };
        assert_eq!(set(End::Ok).len(), 1);
        assert_eq!(set(End::Info), [""; 0]);
    }

    #[test]
    fn a_change_that_is_answered_with_another_price_is_found() {
        let told = |cents| found(|h| h.set_price(0, item(1), 200).showing(cents, 10).ok()).len();
        assert_eq!((told(200), told(100)), (0, 1));
    }

    #[test]
    fn a_purchase_pays_a_price_of_the_time_of_its_call() {
        let paid = |cents| {
            found(|h| {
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
