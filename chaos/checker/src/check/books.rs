//! Checks that stock and money are conserved.

use std::collections::{HashMap, HashSet};

use agora_clients::ItemId;

use super::Check;
use super::range::Range;
use crate::history::{Action, Answer, Event};
use crate::readings::Readings;

pub(super) fn check(history: &[Event], readings: &Readings) -> Check {
    let mut check =
        Check::new("books", "listed units are on sale, reserved or sold; charges match purchases");
    units(&mut check, history, readings);
    money(&mut check, history, readings);
    check
}

fn units(check: &mut Check, history: &[Event], readings: &Readings) {
    let totals = readings.totals;
    let suspects =
        || unbalanced_item(history, readings).unwrap_or_else(|| unrecorded_purchases(history, readings));
    let sum =
        i128::from(totals.units_on_sale) + i128::from(totals.units_reserved) + i128::from(totals.units_sold);
    let parts = || {
        format!(
            "{} units are listed, but {} are on sale, {} reserved and {} sold",
            totals.units_listed, totals.units_on_sale, totals.units_reserved, totals.units_sold
        )
    };
    check.require(sum == i128::from(totals.units_listed), parts, suspects());
    let held =
        || format!("{} reservations still hold {} units", totals.reservations_held, totals.units_reserved);
    check.require(totals.reservations_held == 0 && totals.units_reserved == 0, held, suspects());

    let lines = readings.purchases.values().flatten().flat_map(|purchase| &purchase.lines);
    let bought: u64 = lines.map(|line| u64::from(line.quantity)).sum();
    let sold = || format!("{} units are sold, but buyers have bought {bought}", totals.units_sold);
    check.require(bought == totals.units_sold, sold, suspects());

    let listed = listed(history);
    let should = || format!("{} units are listed, but sellers have listed {listed}", totals.units_listed);
    check.require(listed.contains(totals.units_listed), should, suspects());
}

/// Evidence for an imbalance: the stock changes and purchases of an item whose final stock is wrong. Picks
/// the item with the fewest events.
fn unbalanced_item<'a>(history: &'a [Event], readings: &Readings) -> Option<Vec<&'a Event>> {
    let mut accounts: HashMap<ItemId, (Range, Vec<&Event>)> = HashMap::new();
    for event in history {
        match (&event.action, &event.answer) {
            (Action::AddItem(offer), Answer::Registered(item)) if event.is_ok() => {
                let (units, events) = accounts.entry(item.item_id).or_default();
                units.add(offer.quantity);
                events.push(event);
            }
            (Action::AddUnits(delta), _) if event.is_possible() => {
                let Ok(item) = event.key.parse() else { continue };
                let (units, events) = accounts.entry(item).or_default();
                units.add_for(event, *delta);
                events.push(event);
            }
            (Action::MakePurchase(cart), _) => {
                for line in cart {
                    accounts.entry(line.item_id).or_default().1.push(event);
                }
            }
            _ => {}
        }
    }
    for line in readings.purchases.values().flatten().flat_map(|purchase| &purchase.lines) {
        accounts.entry(line.item_id).or_default().0.add(-i128::from(line.quantity));
    }
    let found = readings.sellers.values().flat_map(|seller| &seller.items);
    let wrong = found.filter_map(|item| {
        let (units, events) = accounts.get(&item.item_id)?;
        (!units.contains(item.quantity)).then_some(events)
    });
    wrong.min_by_key(|events| events.len()).cloned()
}

/// Purchase calls without a recorded purchase.
fn unrecorded_purchases<'a>(history: &'a [Event], readings: &Readings) -> Vec<&'a Event> {
    let present: HashSet<&str> =
        readings.purchases.values().flatten().map(|purchase| purchase.purchase_id.as_str()).collect();
    let is_missing = |event: &&Event| match (&event.action, &event.answer) {
        (Action::MakePurchase(_), Answer::Purchase(purchase)) => {
            !present.contains(purchase.purchase_id.as_str())
        }
        (Action::MakePurchase(_), _) => true,
        _ => false,
    };
    history.iter().filter(is_missing).collect()
}

/// Net units listed by sellers. The workload removes only items that were never bought.
fn listed(history: &[Event]) -> Range {
    let mut listed = Range::default();
    let mut registered = HashMap::new();
    for event in history.iter().filter(|event| event.is_possible()) {
        match (&event.action, &event.answer) {
            (Action::AddItem(offer), Answer::Registered(item)) if event.is_ok() => {
                listed.add(offer.quantity);
                *registered.entry(item.item_id.to_string()).or_insert(0_u64) += offer.quantity;
            }
            (Action::AddItem(offer), _) => listed.add_optional(offer.quantity),
            (Action::AddUnits(delta), _) => listed.add_for(event, *delta),
            (Action::RemoveItem, _) => {
                listed.add_for(event, -i128::from(registered.get(&event.key).copied().unwrap_or(0)));
            }
            _ => {}
        }
    }
    listed
}

fn money(check: &mut Check, history: &[Event], readings: &Readings) {
    let ledger = readings.ledger;
    let purchases = || readings.purchases.values().flatten();
    let bought: u128 = purchases().map(|purchase| u128::from(purchase.total.0)).sum();
    let charged = ledger.approved.cents.checked_sub(ledger.voided.cents);
    let amounts = || {
        format!(
            "{} cents were approved and {} of them voided, but purchases total {bought}",
            ledger.approved.cents, ledger.voided.cents
        )
    };
    check.require(charged == Some(bought), amounts, unrecorded_purchases(history, readings));
    let net_count = ledger.approved.count.checked_sub(ledger.voided.count);
    let count = purchases().count() as u64;
    let charges = || {
        let (approved, voided) = (ledger.approved.count, ledger.voided.count);
        format!(
            "{approved} charges were approved and {voided} of them voided, but there are {count} purchases"
        )
    };
    check.require(net_count == Some(count), charges, unrecorded_purchases(history, readings));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{History, item, purchase, seen, seller};
    use crate::readings::{Ledger, Sum, Totals};

    /// One item with 10 units, of which 3 at 2.00 were bought, and 2 were taken away.
    fn valid_run() -> (Vec<Event>, Readings) {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 200, 10).ok();
        history.add_units(0, item(1), -2).ok();
        let bought = purchase("p1", &[(item(1), 200, 3)]);
        let paid = Sum { count: 1, cents: 600 };
        let voided = Sum { count: 1, cents: 50 };
        let readings = Readings {
            totals: Totals {
                items: 1,
                units_on_sale: 5,
                units_sold: 3,
                units_listed: 8,
                ..Totals::default()
            },
            ledger: Ledger { approved: Sum { count: paid.count + 1, cents: paid.cents + 50 }, voided },
            purchases: [(9, vec![bought])].into(),
            ..Readings::default()
        };
        (history.events(), readings)
    }

    fn violations(change: impl FnOnce(&mut Vec<Event>, &mut Readings)) -> Vec<String> {
        let (mut history, mut readings) = valid_run();
        change(&mut history, &mut readings);
        check(&history, &readings).violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn accepts_balanced_books() {
        assert_eq!(violations(|_, _| {}), [""; 0]);
    }

    #[test]
    fn detects_an_extra_unit() {
        let wrong = violations(|_, readings| readings.totals.units_on_sale += 1);
        assert!(wrong[0].contains("but 6 are on sale"), "{wrong:?}");
    }

    #[test]
    fn detects_a_sale_without_a_purchase() {
        let wrong = violations(|_, readings| {
            readings.totals.units_sold += 1;
            readings.totals.units_on_sale -= 1;
        });
        assert_eq!(wrong, ["4 units are sold, but buyers have bought 3"]);
    }

    #[test]
    fn detects_units_added_twice() {
        let wrong = violations(|_, readings| {
            readings.totals.units_listed -= 2;
            readings.totals.units_on_sale -= 2;
        });
        assert_eq!(wrong, ["6 units are listed, but sellers have listed 8"]);
    }

    #[test]
    fn addition_in_doubt_applies_at_most_once() {
        let with = |units: u64| {
            violations(|events, readings| {
                let mut history = History::default();
                history.add_units(0, item(1), 5).info();
                events.extend(history.events());
                readings.totals.units_listed += units;
                readings.totals.units_on_sale += units;
            })
        };
        assert!(with(0).is_empty() && with(5).is_empty());
        assert_eq!(with(6), ["14 units are listed, but sellers have listed 8 to 13"]);
    }

    #[test]
    fn detects_a_leaked_reservation() {
        let wrong = violations(|_, readings| {
            readings.totals.units_on_sale -= 1;
            readings.totals.units_reserved += 1;
            readings.totals.reservations_held += 1;
        });
        assert_eq!(wrong, ["1 reservations still hold 1 units"]);
    }

    #[test]
    fn evidence_is_the_unbalanced_item_or_the_unrecorded_purchases() {
        let (_, mut readings) = valid_run();
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 200, 10).ok();
        history.add_units(0, item(1), -2).ok();
        history.add_item(0, item(2), "attic", 100, 7).ok();
        history.buy(1, &[(item(1), 3)], &purchase("p1", &[(item(1), 200, 3)])).ok();
        history.buy(1, &[(item(1), 4)], &purchase("p2", &[(item(1), 200, 4)])).fail();
        let events = history.events();
        // A refused purchase did not release its four units.
        let items = vec![seen(item(1), "lamp", 200, 1), seen(item(2), "attic", 100, 7)];
        readings.sellers = [(100, seller(100, items))].into();
        readings.totals = Totals {
            units_on_sale: 8,
            units_reserved: 4,
            units_listed: 15,
            reservations_held: 1,
            ..readings.totals
        };
        let evidence = |readings: &Readings| {
            let wrong = check(&events, readings).violations;
            assert_eq!(wrong.len(), 1, "{wrong:#?}");
            wrong[0].evidence.clone()
        };
        let about_the_lamp: Vec<Event> = [0, 1, 3, 4].map(|at: usize| events[at].clone()).to_vec();
        assert_eq!(evidence(&readings), about_the_lamp);
        readings.sellers.clear();
        assert_eq!(evidence(&readings), [events[4].clone()], "no item is known to be wrong");
    }

    #[test]
    fn detects_a_charge_without_a_purchase() {
        let wrong = violations(|_, readings| {
            readings.ledger.approved.count += 1;
            readings.ledger.approved.cents += 600;
        });
        assert_eq!(wrong.len(), 2, "{wrong:?}");
        assert!(wrong[0].contains("1250 cents were approved"), "{wrong:?}");
    }
}
