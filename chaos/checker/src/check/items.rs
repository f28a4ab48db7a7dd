//! Checks the final items against the history: every acknowledged item exists, with its last price and the
//! expected stock.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use agora_clients::{Cents, ItemId};

use super::Check;
use super::range::Range;
use crate::history::{Action, Answer, Event, ItemSeen};
use crate::people::People;
use crate::readings::Readings;

/// An item's expected state.
#[derive(Debug, Default)]
struct Expected<'a> {
    seller: u32,
    name: &'a str,
    units: Range,
    prices: Vec<(&'a Event, Cents)>,
    removed: Removed,
    events: Vec<&'a Event>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Removed {
    #[default]
    No,
    Perhaps,
    Yes,
}

#[derive(Debug, Default)]
struct Expectations<'a> {
    items: BTreeMap<ItemId, Expected<'a>>,
    /// Units and price of registrations with unknown outcome, by seller and name.
    in_doubt: HashMap<(u32, &'a str), Vec<(u64, Cents)>>,
    /// All possibly applied registrations by seller, as evidence for an unexpected item.
    registrations: HashMap<u32, Vec<&'a Event>>,
}

pub(super) fn check(history: &[Event], readings: &Readings, people: &People) -> Check {
    let mut check =
        Check::new("items", "no acknowledged item, unit or price is lost, and none takes effect twice");
    let expectations = expectations(&mut check, history);
    let bought = bought(readings);
    let sellers: HashMap<u64, u32> =
        people.sellers.iter().map(|seller| (seller.user_id, seller.client)).collect();
    let mut found = BTreeMap::new();
    for (user_id, reading) in &readings.sellers {
        let seller = sellers.get(user_id).copied().unwrap_or(u32::MAX);
        for item in &reading.items {
            let expected = expectations.items.get(&item.item_id);
            let evidence = expected.into_iter().flat_map(|expected| expected.events.iter().copied());
            let twice = || format!("{} is listed twice", item.item_id);
            check.require(found.insert(item.item_id, item).is_none(), twice, evidence);
            if expected.is_none() {
                unexpected(&mut check, &expectations, seller, item);
            }
        }
    }
    for (id, expected) in &expectations.items {
        let sold = bought.get(id).copied().unwrap_or(0);
        compare(&mut check, *id, expected, found.get(id).copied(), sold, &expectations);
    }
    check
}

fn bought(readings: &Readings) -> HashMap<ItemId, u64> {
    let mut bought = HashMap::new();
    for line in readings.purchases.values().flatten().flat_map(|purchase| &purchase.lines) {
        *bought.entry(line.item_id).or_default() += u64::from(line.quantity);
    }
    bought
}

fn expectations<'a>(check: &mut Check, history: &'a [Event]) -> Expectations<'a> {
    let mut expectations = Expectations::default();
    for event in history.iter().filter(|event| event.is_possible()) {
        if matches!(event.action, Action::AddItem(_)) {
            expectations.registrations.entry(event.client).or_default().push(event);
        }
        match (&event.action, &event.answer) {
            (Action::AddItem(offer), Answer::Registered(registered)) if event.is_ok() => {
                let id = registered.item_id;
                let known = expectations.items.contains_key(&id);
                let expected = expectations.items.entry(id).or_insert_with(|| Expected {
                    seller: event.client,
                    name: &offer.name,
                    prices: vec![(event, offer.price)],
                    ..Expected::default()
                });
                expected.units.add(offer.quantity);
                expected.events.push(event);
                let same = expected.name == offer.name && expected.seller == event.client;
                let id_reused = known && !registered.merged;
                let what = || format!("the new item \"{}\" reused the id {id}", offer.name);
                check.require(same && !id_reused, what, expected.events.iter().copied());
            }
            (Action::AddItem(offer), _) => {
                let doubts = expectations.in_doubt.entry((event.client, &offer.name)).or_default();
                doubts.push((offer.quantity, offer.price));
            }
            (Action::SetPrice(_) | Action::AddUnits(_) | Action::RemoveItem, _) => {
                change(&mut expectations, event)
            }
            _ => {}
        }
    }
    expectations
}

fn change<'a>(expectations: &mut Expectations<'a>, event: &'a Event) {
    let expected = event.key.parse().ok().and_then(|id: ItemId| expectations.items.get_mut(&id));
    // Sellers only change what they have registered.
    let Some(expected) = expected else { return };
    expected.events.push(event);
    match (&event.action, event.is_ok()) {
        (Action::SetPrice(price), _) => expected.prices.push((event, *price)),
        (Action::AddUnits(delta), _) => expected.units.add_for(event, *delta),
        (Action::RemoveItem, true) => expected.removed = Removed::Yes,
        (Action::RemoveItem, false) => expected.removed = Removed::Perhaps,
        _ => {}
    }
}

/// An item without an acknowledged registration needs a matching one in doubt.
fn unexpected(check: &mut Check, expectations: &Expectations<'_>, seller: u32, item: &ItemSeen) {
    let doubts = expectations.in_doubt.get(&(seller, item.name.as_str()));
    let explained = doubts.is_some_and(|doubts| {
        let most: u64 = doubts.iter().map(|(quantity, _)| quantity).sum();
        item.quantity <= most && doubts.iter().any(|(_, price)| *price == item.price)
    });
    check.require(
        explained,
        || format!("{} \"{}\" exists, but was never put on sale", item.item_id, item.name),
        same_name_or_in_doubt(expectations, seller, &item.name),
    );
}

/// Evidence for an unexpected item.
fn same_name_or_in_doubt<'a>(expectations: &Expectations<'a>, seller: u32, name: &str) -> Vec<&'a Event> {
    let is_close = |event: &&&Event| {
        let same = matches!(&event.action, Action::AddItem(offer) if offer.name == name);
        same || !event.is_ok()
    };
    expectations.registrations.get(&seller).into_iter().flatten().filter(is_close).copied().collect()
}

fn compare(
    check: &mut Check,
    id: ItemId,
    expected: &Expected<'_>,
    found: Option<&ItemSeen>,
    sold: u64,
    expectations: &Expectations<'_>,
) {
    let evidence = || expected.events.iter().copied();
    let Some(item) = found else {
        let what = || format!("{id} \"{}\" was put on sale, and is gone", expected.name);
        return check.require(expected.removed != Removed::No, what, evidence());
    };
    check.require(
        expected.removed != Removed::Yes,
        || format!("{id} was removed, but still exists"),
        evidence(),
    );
    check.require(item.name == expected.name, || format!("{id} is called \"{}\" now", item.name), evidence());
    let last = last_prices(expected);
    let price = || {
        let last: Vec<String> = last.iter().map(Cents::to_string).collect();
        format!("{id} costs {}, but its seller last set {}", item.price, last.join(" or "))
    };
    check.require(last.contains(&item.price), price, evidence());
    let mut units = expected.units;
    units.add(-i128::from(sold));
    for (quantity, _) in expectations.in_doubt.get(&(expected.seller, expected.name)).into_iter().flatten() {
        units.add_optional(*quantity);
    }
    let quantity = || format!("{id} has {} units on sale, expected {units} ({sold} sold)", item.quantity);
    check.require(units.contains(item.quantity), quantity, evidence());
}

/// The prices that may be final: no acknowledged change strictly follows them.
fn last_prices(expected: &Expected<'_>) -> BTreeSet<Cents> {
    let last_begun =
        expected.prices.iter().filter(|(event, _)| event.is_ok()).map(|(event, _)| event.start_ns).max();
    let may_be_last = |event: &Event| match event.end_ns {
        Some(end) if event.is_ok() => Some(end) >= last_begun,
        _ => true,
    };
    expected.prices.iter().filter(|(event, _)| may_be_last(event)).map(|(_, price)| *price).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{History, item, people, purchase, seen, seller};

    /// Two items: one with its price changed, units added and some bought, and one that was removed.
    fn valid_run() -> (History, Readings) {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 200, 10).ok();
        history.set_price(0, item(1), 300).ok();
        history.set_price(0, item(1), 999).fail();
        history.add_units(0, item(1), 5).ok();
        history.add_item(0, item(2), "attic", 100, 7).ok();
        history.remove_item(0, item(2)).ok();
        let readings = Readings {
            sellers: [(100, seller(100, vec![seen(item(1), "lamp", 300, 12)]))].into(),
            purchases: [(200, vec![purchase("p1", &[(item(1), 300, 3)])])].into(),
            ..Readings::default()
        };
        (history, readings)
    }

    fn violations(change: impl FnOnce(&mut History, &mut Vec<ItemSeen>)) -> Vec<String> {
        let (mut history, mut readings) = valid_run();
        change(&mut history, &mut readings.sellers.get_mut(&100).unwrap().items);
        let check = check(&history.events(), &readings, &people());
        check.violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn accepts_matching_items() {
        assert_eq!(violations(|_, _| {}), [""; 0]);
    }

    #[test]
    fn detects_an_acknowledged_item_that_is_gone() {
        assert_eq!(violations(|_, items| items.clear()), ["1-1 \"lamp\" was put on sale, and is gone"]);
    }

    #[test]
    fn detects_an_acknowledged_price_that_is_lost() {
        assert_eq!(
            violations(|_, items| items[0].price = Cents(200)),
            ["1-1 costs 2.00, but its seller last set 3.00"]
        );
        assert_eq!(
            violations(|_, items| items[0].price = Cents(999)).len(),
            1,
            "a refused change took effect"
        );
    }

    #[test]
    fn a_price_change_in_doubt_may_have_happened_or_not() {
        let with = |cents| {
            violations(|history, items| {
                history.set_price(0, item(1), 400).info();
                items[0].price = Cents(cents);
            })
        };
        assert!(with(300).is_empty() && with(400).is_empty());
        assert_eq!(with(200).len(), 1);
    }

    #[test]
    fn detects_units_added_twice_or_lost() {
        assert_eq!(
            violations(|_, items| items[0].quantity += 5),
            ["1-1 has 17 units on sale, expected 12 (3 sold)"]
        );
        assert_eq!(violations(|_, items| items[0].quantity -= 5).len(), 1);
    }

    #[test]
    fn detects_a_removed_item_that_came_back() {
        assert_eq!(violations(|_, items| items.push(seen(item(2), "attic", 100, 7))).len(), 1);
    }

    #[test]
    fn detects_an_unregistered_item_unless_in_doubt() {
        let wrong = violations(|_, items| items.push(seen(item(3), "cup", 50, 4)));
        assert_eq!(wrong, ["1-3 \"cup\" exists, but was never put on sale"]);
        let explained = violations(|history, items| {
            history.add_item(0, item(3), "cup", 50, 4).info();
            items.push(seen(item(3), "cup", 50, 4));
        });
        assert_eq!(explained, [""; 0]);
    }

    #[test]
    fn duplicate_item_has_its_operations_as_evidence() {
        let (history, mut readings) = valid_run();
        let items = &mut readings.sellers.get_mut(&100).unwrap().items;
        items.push(items[0].clone());
        let check = check(&history.events(), &readings, &people());
        let twice = check.violations.iter().find(|it| it.what.contains("listed twice")).unwrap();
        assert_eq!(twice.evidence.len(), 3, "{twice:#?}");
    }

    #[test]
    fn detects_one_id_for_two_items() {
        assert!(!violations(|history, _| history.add_item(0, item(1), "cup", 50, 0).ok()).is_empty());
    }
}
