//! Units are linearizable counters. What is searched for is an order of what sellers do: of the units that they have listed. Each
//! answer tells how many are on sale then, so a change that is lost, or that took effect twice, contradicts the next. What buyers took
//! by then is known, but for purchases that were under way or are in doubt (`taken`): an answer may count their units or not.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use agora_clients::ItemId;

use super::linear::Model;
use super::prices::registered;
use super::registers::{Parts, check_parts_with, operation, refusal};
use super::taken::{Added, Gone, Taken};
use super::{Check, shortage};
use crate::history::{Action, Answer, Event, Outcome};

struct Units;

#[derive(Clone, Copy, Debug)]
enum Op {
    Listed(u64),
    /// With what was told.
    Added(i64, Option<OnSale>),
    Seen(OnSale),
    /// There were fewer on sale than this.
    Fewer(OnSale),
    Removed,
}

/// Units on sale, and those that were not any more.
#[derive(Clone, Copy, Debug)]
struct OnSale {
    units: u64,
    gone: Gone,
}

impl OnSale {
    /// The fewest that sellers must have listed for this.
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
    /// Units that were listed, also those that are sold; `None` while the item is not on sale.
    type State = Option<u64>;
    type Op = Op;

    fn initial(&self) -> Option<u64> {
        None
    }

    fn step(&self, state: &Option<u64>, op: &Op) -> Option<Option<u64>> {
        match *op {
            Op::Listed(units) => state.is_none().then_some(Some(units)),
            Op::Added(delta, told) => {
                let sum = (*state)?.checked_add_signed(delta)?;
                told.is_none_or(|told| told.fits(sum)).then_some(Some(sum))
            }
            Op::Seen(seen) => seen.fits((*state)?).then_some(*state),
            Op::Fewer(than) => ((*state)? < than.most()).then_some(*state),
            Op::Removed => state.map(|_| None),
        }
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(op, Op::Seen(_) | Op::Fewer(_))
    }

    fn tell(&self, state: &Option<u64>) -> String {
        state.map_or_else(|| "not on sale".into(), |units| format!("{units} units listed"))
    }
}

pub(super) fn check(history: &[Event]) -> Check {
    let mut check = Check::new(
        "units",
        "units on sale are linearizable: each update applies once, and reads see the latest",
    );
    let (registered, by_name, added) = (registered(history), by_name(history), Added::of(history));
    let taken = Taken::of(history, &added);
    let mut parts: Parts<ItemId, Op> = Parts::new();
    for (index, event) in history.iter().enumerate() {
        let make = if event.outcome == Outcome::Fail { refusal } else { operation };
        for (item, op) in operations(event, &taken, &by_name) {
            if registered.contains(&item) {
                parts.entry(item).or_default().push(make(index, event, op));
            }
        }
    }
    check_parts_with(&mut check, &Units, history, &parts, |item, last| buyers(history, &taken, *item, last));
    shortage::check(&mut check, history, &taken, &added);
    check
}

/// What an event is to the units of items.
fn operations(event: &Event, taken: &Taken, by_name: &ByName<'_>) -> Vec<(ItemId, Op)> {
    let on_sale = |item: ItemId, units: u64| OnSale { units, gone: taken.during(event, item) };
    let of_item = |op: &dyn Fn(ItemId) -> Op| event.item().map(|item| (item, op(item))).into_iter().collect();
    match (&event.action, &event.answer, event.outcome) {
        (Action::AddItem(offer), Answer::Registered(told), Outcome::Ok) if told.merged => {
            let op = Op::Added(signed(offer.quantity), Some(on_sale(told.item_id, told.quantity)));
            vec![(told.item_id, op)]
        }
        (Action::AddItem(offer), Answer::Registered(told), Outcome::Ok) => {
            vec![(told.item_id, Op::Listed(offer.quantity))]
        }
        (Action::AddItem(offer), _, Outcome::Info) => {
            // It may have been added to an item of that name; which one, the price decides.
            let same = by_name.get(offer.name.as_str()).into_iter().flatten();
            same.map(|item| (*item, Op::Added(signed(offer.quantity), None))).collect()
        }
        (Action::AddUnits(delta), answer, Outcome::Ok | Outcome::Info) => {
            let told = if let Answer::Units(units) = answer { Some(units.quantity) } else { None };
            of_item(&|item| Op::Added(*delta, told.map(|units| on_sale(item, units))))
        }
        (Action::AddUnits(delta), Answer::Refused { code }, Outcome::Fail)
            if code == "insufficient_stock" =>
        {
            of_item(&|item| Op::Fewer(on_sale(item, delta.unsigned_abs())))
        }
        (Action::RemoveItem, _, Outcome::Ok | Outcome::Info) => of_item(&|_| Op::Removed),
        (_, _, Outcome::Ok) => {
            let mut seen = HashSet::new();
            let once = event.items_seen().iter().filter(|item| seen.insert(item.item_id));
            once.map(|item| (item.item_id, Op::Seen(on_sale(item.item_id, item.quantity)))).collect()
        }
        _ => Vec::new(),
    }
}

/// What buyers have to do with an answer about an item, and the purchases of it that were under way then.
fn buyers<'a>(history: &'a [Event], taken: &Taken, item: ItemId, last: &Event) -> (String, Vec<&'a Event>) {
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
        _ => false,
    };
    let what =
        format!("; by the last of them {} were bought, and perhaps {} more", gone.certainly, gone.perhaps);
    (what, history.iter().filter(takes).filter(overlaps).collect())
}

fn signed(quantity: u64) -> i64 {
    i64::try_from(quantity).unwrap_or(i64::MAX)
}

/// Items that were registered by a name.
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

    fn found(build: impl FnOnce(&mut History)) -> Vec<String> {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 100, 10).ok();
        build(&mut history);
        check(&history.events()).violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn changes_that_add_up_are_right() {
        let wrong = found(|h| {
            h.add_units_telling(0, item(1), 5, 15).ok();
            h.add_units_telling(0, item(1), -20, 0).fail_with("insufficient_stock");
            h.add_equal_item(0, item(1), "lamp", 100, 3).telling(18).ok();
            h.see_units(1, item(1), 18).ok();
        });
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn a_change_that_took_effect_twice_or_not_at_all_is_found_when_the_next_is_told() {
        for told in [11, 21] {
            let wrong = found(|h| {
                h.add_units_telling(0, item(1), 5, 15).ok();
                h.add_units_telling(0, item(1), 1, told).ok();
            });
            assert_eq!(
                wrong,
                ["1-1: these calls are not linearizable; the previous state was 15 units listed"]
            );
        }
    }

    #[test]
    fn a_refusal_that_was_not_due_is_found() {
        let wrong = found(|h| h.add_units_telling(0, item(1), -10, 0).fail_with("insufficient_stock"));
        assert_eq!(wrong.len(), 1);
    }

    #[test]
    fn a_change_in_doubt_may_take_effect_once() {
        let with = |told| {
            found(|h| {
                h.add_units_telling(0, item(1), 5, 0).info();
                h.add_units_telling(0, item(1), 1, told).ok();
            })
        };
        assert!(with(11).is_empty() && with(16).is_empty());
        assert_eq!(with(21).len(), 1);
    }

    #[test]
    fn a_new_price_shows_the_units_too() {
        let shown = |units| found(|h| h.set_price(0, item(1), 200).showing(200, units).ok()).len();
        assert_eq!((shown(10), shown(9)), (0, 1));
    }

    /// What is seen after somebody has tried to buy two of ten units, and the seller has added five.
    fn seen_after(end: End, units: u64) -> Vec<String> {
        found(|h| {
            h.buy(1, &[(item(1), 2)], &purchase("p", &[(item(1), 100, 2)])).end(end);
            h.add_units(0, item(1), 5).ok();
            h.see_units(2, item(1), units).ok();
        })
    }

    #[test]
    fn what_was_bought_is_gone_and_what_was_refused_is_back() {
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
    fn units_of_a_purchase_in_doubt_are_gone_or_there_and_may_come_and_go() {
        for end in [End::Info, End::Refused("unavailable")] {
            assert_eq!([15, 13, 10, 8].map(|units| seen_after(end, units).len()), [0, 0, 1, 1]);
        }
        let wrong = found(|h| {
            h.buy(1, &[(item(1), 2)], &purchase("p", &[(item(1), 100, 2)])).during(0, 90).ok();
            for (at, units) in [(10, 10), (20, 8), (30, 10), (40, 8), (100, 8)] {
                h.see_units(2, item(1), units).during(at, at + 1).ok();
            }
        });
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn a_seller_may_not_take_away_what_is_being_bought() {
        let refused = |units: i64| {
            found(|h| {
                h.buy(1, &[(item(1), 2)], &purchase("p", &[(item(1), 100, 2)])).ok();
                h.add_units(0, item(1), -units).fail_with("insufficient_stock");
            })
            .len()
        };
        assert_eq!((refused(8), refused(9)), (1, 0));
    }
}
