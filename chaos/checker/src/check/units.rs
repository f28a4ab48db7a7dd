//! Checks that each item's stock is a linearizable counter.
//!
//! Only sellers' changes are linearized. Every response reports the stock, so a lost or duplicated change
//! contradicts the next one. Purchases and restocks enter as bounds, from `taken`.

use std::collections::{BTreeMap, BTreeSet};

use agora_clients::ItemId;

use super::linear::Model;
use super::registers::{by_item, check_parts_with};
use super::taken::{Added, Gone, Taken};
use super::{Check, shortage};
use crate::history::{Action, Answer, Event, LineChange, Outcome};

struct Units;

#[derive(Clone, Copy, Debug)]
enum Op {
    Listed(u64),
    /// The delta, and the returned stock.
    Added(i64, Option<OnSale>),
    Seen(OnSale),
    /// A refusal: the stock was below this.
    Fewer(OnSale),
    Removed,
}

/// An observed stock, with bounds on the units that purchases had taken.
#[derive(Clone, Copy, Debug)]
struct OnSale {
    units: u64,
    gone: Gone,
}

impl OnSale {
    /// The lowest number of listed units consistent with this observation.
    fn fewest(self) -> u64 {
        self.units.saturating_add(self.gone.certainly)
    }

    fn most(self) -> u64 {
        self.fewest().saturating_add(self.gone.perhaps)
    }

    fn fits(self, listed: u64) -> bool {
        (self.fewest()..=self.most()).contains(&listed)
    }
}

impl Model for Units {
    /// Units listed, including sold ones; `None` while the item is not on sale.
    type State = Option<u64>;
    type Op = Op;

    fn initial(&self) -> Option<u64> {
        None
    }

    fn step(&self, state: &Option<u64>, op: &Op) -> Option<Option<u64>> {
        match *op {
            Op::Listed(units) => state.is_none().then_some(Some(units)),
            Op::Added(delta, returned) => {
                let sum = (*state)?.checked_add_signed(delta)?;
                returned.is_none_or(|returned| returned.fits(sum)).then_some(Some(sum))
            }
            Op::Seen(seen) => seen.fits((*state)?).then_some(*state),
            Op::Fewer(than) => ((*state)? < than.most()).then_some(*state),
            Op::Removed => state.map(|_| None),
        }
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(op, Op::Seen(_) | Op::Fewer(_))
    }

    fn describe(&self, state: &Option<u64>) -> String {
        state.map_or_else(|| "not on sale".into(), |units| format!("{units} units listed"))
    }
}

pub(super) fn check(history: &[Event]) -> Check {
    let mut check = Check::new(
        "units",
        "units on sale are linearizable: each update applies once, and reads see the latest",
    );
    let (by_name, added) = (by_name(history), Added::of(history));
    let taken = Taken::of(history, &added);
    let parts = by_item(history, |event| operations(event, &taken, &by_name));
    check_parts_with(&mut check, &Units, history, &parts, |item, last| {
        purchase_context(history, &taken, *item, last)
    });
    shortage::check(&mut check, history, &taken, &added);
    check
}

/// Maps an event to operations on stock.
fn operations(event: &Event, taken: &Taken, by_name: &ByName<'_>) -> Vec<(ItemId, Op)> {
    let on_sale = |item: ItemId, units: u64| OnSale { units, gone: taken.during(event, item) };
    let of_item = |op: &dyn Fn(ItemId) -> Op| event.item().map(|item| (item, op(item))).into_iter().collect();
    match (&event.action, &event.answer, event.outcome) {
        (Action::AddItem(offer), Answer::Registered(returned), Outcome::Ok) if returned.merged => {
            let op = Op::Added(signed(offer.quantity), Some(on_sale(returned.item_id, returned.quantity)));
            vec![(returned.item_id, op)]
        }
        (Action::AddItem(offer), Answer::Registered(returned), Outcome::Ok) => {
            vec![(returned.item_id, Op::Listed(offer.quantity))]
        }
        (Action::AddItem(offer), _, Outcome::Info) => {
            // It may have merged into any item of that name, depending on the price.
            let same = by_name.get(offer.name.as_str()).into_iter().flatten();
            same.map(|item| (*item, Op::Added(signed(offer.quantity), None))).collect()
        }
        (Action::AddUnits(delta), answer, Outcome::Ok | Outcome::Info) => {
            let returned = if let Answer::Units(units) = answer { Some(units.quantity) } else { None };
            of_item(&|item| Op::Added(*delta, returned.map(|units| on_sale(item, units))))
        }
        (Action::AddUnits(delta), ..) if event.refusal() == Some("insufficient_stock") => {
            of_item(&|item| Op::Fewer(on_sale(item, delta.unsigned_abs())))
        }
        (Action::RemoveItem, _, Outcome::Ok | Outcome::Info) => of_item(&|_| Op::Removed),
        (_, _, Outcome::Ok) => {
            let once = event.distinct_items();
            once.map(|item| (item.item_id, Op::Seen(on_sale(item.item_id, item.quantity)))).collect()
        }
        _ => Vec::new(),
    }
}

/// Context for a violation: the units bought, and the purchases and restocks concurrent with `last`.
fn purchase_context<'a>(
    history: &'a [Event],
    taken: &Taken,
    item: ItemId,
    last: &Event,
) -> (String, Vec<&'a Event>) {
    let gone = taken.during(last, item);
    if gone == Gone::default() {
        return Default::default();
    }
    let overlaps = |event: &&Event| {
        event.start_ns <= last.end_ns.unwrap_or(u64::MAX)
            && event.end_ns.is_none_or(|end| end >= last.start_ns)
    };
    let takes = |event: &&Event| match &event.action {
        Action::MakePurchase(cart) => cart.is_empty() || cart.iter().any(|line| line.item_id == item),
        _ => LineChange::of(event).is_some_and(|(line, change)| line.item == item && change.restocks()),
    };
    let what =
        format!("; by the last of them {} were bought, and perhaps {} more", gone.certainly, gone.perhaps);
    (what, history.iter().filter(takes).filter(overlaps).collect())
}

fn signed(quantity: u64) -> i64 {
    i64::try_from(quantity).unwrap_or(i64::MAX)
}

type ByName<'a> = BTreeMap<&'a str, BTreeSet<ItemId>>;

fn by_name(history: &[Event]) -> ByName<'_> {
    let mut by_name = ByName::new();
    for event in history.iter().filter(|event| event.is_ok()) {
        if let (Action::AddItem(offer), Answer::Registered(item)) = (&event.action, &event.answer) {
            by_name.entry(&offer.name).or_default().insert(item.item_id);
        }
    }
    by_name
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{End, History, item, purchase};

    fn violations(build: impl FnOnce(&mut History)) -> Vec<String> {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 100, 10).ok();
        build(&mut history);
        check(&history.events()).violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn accepts_consistent_changes() {
        let wrong = violations(|h| {
            h.add_units_returning(0, item(1), 5, 15).ok();
            h.add_units_returning(0, item(1), -20, 0).fail_with("insufficient_stock");
            h.add_equal_item(0, item(1), "lamp", 100, 3).returning(18).ok();
            h.see_units(1, item(1), 18).ok();
        });
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn detects_a_lost_or_duplicated_change() {
        for returned in [11, 21] {
            let wrong = violations(|h| {
                h.add_units_returning(0, item(1), 5, 15).ok();
                h.add_units_returning(0, item(1), 1, returned).ok();
            });
            assert_eq!(
                wrong,
                ["1-1: these calls are not linearizable; the previous state was 15 units listed"]
            );
        }
    }

    #[test]
    fn detects_a_false_refusal() {
        let wrong = violations(|h| h.add_units_returning(0, item(1), -10, 0).fail_with("insufficient_stock"));
        assert_eq!(wrong.len(), 1);
    }

    #[test]
    fn a_change_in_doubt_may_take_effect_once() {
        let with = |returned| {
            violations(|h| {
                h.add_units_returning(0, item(1), 5, 0).info();
                h.add_units_returning(0, item(1), 1, returned).ok();
            })
        };
        assert!(with(11).is_empty() && with(16).is_empty());
        assert_eq!(with(21).len(), 1);
    }

    #[test]
    fn a_new_price_shows_the_units_too() {
        let shown = |units| violations(|h| h.set_price(0, item(1), 200).showing(200, units).ok()).len();
        assert_eq!((shown(10), shown(9)), (0, 1));
    }

    /// Checks a read of `units` after an attempt to buy two of ten units and an addition of five.
    fn seen_after(end: End, units: u64) -> Vec<String> {
        violations(|h| {
            h.buy(1, &[(item(1), 2)], &purchase("p", &[(item(1), 100, 2)])).end(end);
            h.add_units(0, item(1), 5).ok();
            h.see_units(2, item(1), units).ok();
        })
    }

    #[test]
    fn purchase_takes_units_and_refusal_releases_them() {
        assert_eq!([15, 13, 8].map(|units| seen_after(End::Ok, units).len()), [1, 0, 1]);
        let declined = End::Refused("payment_declined");
        assert_eq!([15, 13].map(|units| seen_after(declined, units).len()), [0, 1]);
        assert_eq!(
            seen_after(End::Ok, 8),
            [
                "1-1: these calls are not linearizable; the previous state was 15 units listed; by the last of them 2 were bought, \
             and perhaps 0 more"
            ]
        );
    }

    #[test]
    fn reads_may_or_may_not_count_a_purchase_in_doubt() {
        for end in [End::Info, End::Refused("unavailable")] {
            assert_eq!([15, 13, 10, 8].map(|units| seen_after(end, units).len()), [0, 0, 1, 1]);
        }
        let wrong = violations(|h| {
            h.buy(1, &[(item(1), 2)], &purchase("p", &[(item(1), 100, 2)])).during(0, 90).ok();
            for (at, units) in [(10, 10), (20, 8), (30, 10), (40, 8), (100, 8)] {
                h.see_units(2, item(1), units).during(at, at + 1).ok();
            }
        });
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn sold_units_cannot_be_withdrawn() {
        let refused = |units: i64| {
            violations(|h| {
                h.buy(1, &[(item(1), 2)], &purchase("p", &[(item(1), 100, 2)])).ok();
                h.add_units(0, item(1), -units).fail_with("insufficient_stock");
            })
            .len()
        };
        assert_eq!((refused(8), refused(9)), (1, 0));
    }
}
