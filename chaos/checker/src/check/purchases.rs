//! Checks that each acknowledged purchase is recorded once and unchanged, as its cart was quoted and at valid
//! prices, and that no unrequested purchase exists.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use agora_clients::{Cents, ItemId};

use super::Check;
use crate::history::{Action, Answer, Event, PurchaseSeen, Units};
use crate::people::People;
use crate::readings::Readings;

pub(super) fn check(history: &[Event], readings: &Readings, people: &People) -> Check {
    let mut check = Check::new(
        "purchases",
        "an acknowledged purchase is recorded once, with what was in the cart, at the items' prices",
    );
    let prices = prices(history);
    let (of_client, of_purchase) = (of_client(history), of_purchase(history));
    let none = Vec::new();
    let mut ids = HashSet::new();
    for buyer in &people.buyers {
        let recorded = readings.purchases.get(&buyer.user_id).unwrap_or(&none);
        let events = of_client.get(&buyer.client).map(Vec::as_slice).unwrap_or_default();
        for purchase in recorded {
            let twice = || format!("purchase {} is recorded twice", purchase.purchase_id);
            let id = purchase.purchase_id.as_str();
            let calls = of_purchase.get(id).map(Vec::as_slice).unwrap_or_default();
            check.require(ids.insert(id), twice, purchase_evidence(calls, events));
            consistent(&mut check, purchase, &prices, &purchase_evidence(calls, events));
        }
        acknowledged(&mut check, &buyer.username, events, recorded);
        newest_is_listed(&mut check, events);
    }
    as_quoted(&mut check, history);
    check
}

/// A purchase has the lines and the total of the cart that its client last saw in that session.
fn as_quoted(check: &mut Check, history: &[Event]) {
    let mut shown = HashMap::new();
    for event in history.iter().filter(|event| event.is_ok()) {
        let session = (event.client, event.session);
        match (&event.answer, shown.get(&session).copied()) {
            (Answer::Cart(cart), _) => drop(shown.insert(session, (event, cart))),
            (Answer::Purchase(purchase), Some((seen, cart))) => {
                let bought = purchase.lines.iter().map(|line| (line.item_id, line.quantity));
                check.require(
                    cart.total_cents
                        .is_none_or(|total| total == purchase.total.0 && cart.lines == bought.collect()),
                    || format!("purchase {} differs from its quote", purchase.purchase_id),
                    [seen, event],
                );
            }
            _ => {}
        }
    }
}

fn of_client(history: &[Event]) -> HashMap<u32, Vec<&Event>> {
    let mut of_client: HashMap<u32, Vec<&Event>> = HashMap::new();
    let about = |event: &&Event| matches!(event.action, Action::MakePurchase(_) | Action::ListPurchases);
    for event in history.iter().filter(about) {
        of_client.entry(event.client).or_default().push(event);
    }
    of_client
}

/// The calls that returned or listed each purchase.
fn of_purchase(history: &[Event]) -> HashMap<&str, Vec<&Event>> {
    let mut of_purchase: HashMap<&str, Vec<&Event>> = HashMap::new();
    for event in history {
        match &event.answer {
            Answer::Purchase(purchase) => of_purchase.entry(&purchase.purchase_id).or_default().push(event),
            Answer::Purchases(listed) => {
                for id in listed {
                    let calls = of_purchase.entry(id).or_default();
                    // One listing per client is enough evidence.
                    if !calls.iter().any(|call| call.client == event.client && call.action == event.action) {
                        calls.push(event);
                    }
                }
            }
            _ => {}
        }
    }
    of_purchase
}

/// A purchase's calls. If none acknowledged it, adds the buyer's purchases in doubt.
fn purchase_evidence<'a>(calls: &[&'a Event], of_buyer: &[&'a Event]) -> Vec<&'a Event> {
    let bought = |event: &&&Event| matches!(event.action, Action::MakePurchase(_));
    let doubts = of_buyer.iter().filter(bought).filter(|event| event.is_possible() && !event.is_ok());
    match calls.iter().any(|call| matches!(call.answer, Answer::Purchase(_))) {
        true => calls.to_vec(),
        false => calls.iter().chain(doubts).copied().collect(),
    }
}

/// All prices that each item may ever have had, and the calls that set them.
type Prices<'a> = HashMap<ItemId, (BTreeSet<Cents>, Vec<&'a Event>)>;

fn prices(history: &[Event]) -> Prices<'_> {
    let mut prices = Prices::new();
    for event in history.iter().filter(|event| event.is_possible()) {
        let priced = match (&event.action, &event.answer) {
            (Action::AddItem(offer), Answer::Registered(item)) => Some((item.item_id, offer.price)),
            (Action::SetPrice(price), _) => event.key.parse().ok().map(|id| (id, *price)),
            _ => None,
        };
        if let Some((id, price)) = priced {
            let (known, setters) = prices.entry(id).or_default();
            known.insert(price);
            setters.push(event);
        }
    }
    prices
}

fn consistent(check: &mut Check, purchase: &PurchaseSeen, prices: &Prices<'_>, calls: &[&Event]) {
    let id = &purchase.purchase_id;
    let sum: u64 = purchase.lines.iter().map(|line| line.price.0 * u64::from(line.quantity)).sum();
    check.require(
        sum == purchase.total.0,
        || format!("purchase {id} cost {}, but its lines total {}", purchase.total, Cents(sum)),
        calls.iter().copied(),
    );
    for line in &purchase.lines {
        // The prices of an item whose registration is in doubt are unknown.
        let item = prices.get(&line.item_id);
        check.require(
            item.is_none_or(|(known, _)| known.contains(&line.price)),
            || format!("purchase {id} paid {} for {}, which it never cost", line.price, line.item_id),
            item.into_iter().flat_map(|(_, setters)| setters).chain(calls).copied(),
        );
    }
}

fn acknowledged(check: &mut Check, buyer: &str, events: &[&Event], recorded: &[PurchaseSeen]) {
    let mut unexplained: BTreeMap<&str, &PurchaseSeen> =
        recorded.iter().map(|p| (p.purchase_id.as_str(), p)).collect();
    let mut in_doubt = 0;
    for event in events {
        let Action::MakePurchase(cart) = &event.action else { continue };
        match &event.answer {
            Answer::Purchase(purchase) if event.is_ok() => {
                let id = purchase.purchase_id.as_str();
                match unexplained.remove(id) {
                    Some(present) => {
                        check.require(
                            same(present, purchase),
                            || format!("purchase {id} of {buyer} has changed"),
                            [*event],
                        );
                    }
                    None => check.violate(
                        format!(
                            "purchase {id} of {buyer} was acknowledged and is lost, or answered two calls"
                        ),
                        [*event],
                    ),
                }
                check.require(
                    bought_the_cart(cart, purchase),
                    || format!("purchase {id} of {buyer} does not match the cart"),
                    [*event],
                );
            }
            _ if event.is_possible() => in_doubt += 1,
            _ => {}
        }
    }
    // Not counted as examined, or a run without purchases would not be reported as vacuous.
    if unexplained.len() > in_doubt {
        let ids: Vec<&str> = unexplained.keys().copied().collect();
        let extra = format!(
            "{buyer} has {} purchases that no call explains (calls in doubt: {in_doubt}): {}",
            ids.len(),
            ids.join(", ")
        );
        check.violate(extra, events.iter().copied());
    }
}

/// Ignores the order of lines.
fn same(a: &PurchaseSeen, b: &PurchaseSeen) -> bool {
    let lines = |purchase: &PurchaseSeen| -> BTreeSet<(ItemId, Cents, u32)> {
        purchase.lines.iter().map(|line| (line.item_id, line.price, line.quantity)).collect()
    };
    a.total == b.total && lines(a) == lines(b)
}

/// An empty `cart` means that its contents were unknown.
fn bought_the_cart(cart: &[Units], purchase: &PurchaseSeen) -> bool {
    let bought: BTreeMap<ItemId, u32> =
        purchase.lines.iter().map(|line| (line.item_id, line.quantity)).collect();
    cart.is_empty() || bought == cart.iter().map(|units| (units.item_id, units.quantity)).collect()
}

/// A listing must include the last purchase acknowledged before it.
fn newest_is_listed(check: &mut Check, events: &[&Event]) {
    let mut newest: Option<(&Event, &str)> = None;
    for event in events.iter().filter(|event| event.is_ok()) {
        match (&event.answer, newest) {
            (Answer::Purchase(purchase), _) => newest = Some((event, &purchase.purchase_id)),
            (Answer::Purchases(listed), Some((bought, id))) => {
                let stale = || format!("purchase {id} was acknowledged, and then not listed");
                check.require(listed.iter().any(|listed| listed == id), stale, [bought, *event]);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{History, item, people, purchase};

    /// One purchase of two lamps, acknowledged and then listed.
    fn valid_run() -> (History, Readings) {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 200, 10).ok();
        let bought = purchase("p1", &[(item(1), 200, 2)]);
        history.buy(1, &[(item(1), 2)], &bought).ok();
        history.list_purchases(1, &["p1"]).ok();
        (history, Readings { purchases: [(200, vec![bought])].into(), ..Readings::default() })
    }

    fn violations(change: impl FnOnce(&mut History, &mut Vec<PurchaseSeen>)) -> Vec<String> {
        let (mut history, mut readings) = valid_run();
        change(&mut history, readings.purchases.get_mut(&200).unwrap());
        let check = check(&history.events(), &readings, &people());
        check.violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn accepts_recorded_purchases() {
        assert_eq!(violations(|_, _| {}), [""; 0]);
    }

    #[test]
    fn detects_a_purchase_that_differs_from_its_quote() {
        for (units, total_cents, differs) in [(2, 400, false), (2, 200, true), (1, 400, true)] {
            let mut history = History::default();
            history.display_cart(1, &[(1, units)]).ok();
            history.buy(1, &[], &purchase("p1", &[(item(1), 200, 2)])).ok();
            let (mut events, mut check) = (history.events(), Check::new("", ""));
            let Answer::Cart(cart) = &mut events[0].answer else { unreachable!() };
            cart.total_cents = Some(total_cents);
            as_quoted(&mut check, &events);
            assert_eq!(!check.held(), differs, "{units} for {total_cents}");
        }
    }

    #[test]
    fn no_purchases_means_nothing_examined() {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 200, 10).ok();
        history.list_purchases(1, &[]).ok();
        let check = check(&history.events(), &Readings::default(), &people());
        assert!(check.held() && check.examined == 0, "{check:#?}");
    }

    #[test]
    fn detects_a_lost_purchase() {
        let wrong = violations(|_, purchases| purchases.clear());
        assert!(wrong[0].contains("was acknowledged and is lost"), "{wrong:?}");
    }

    #[test]
    fn detects_a_purchase_that_was_made_twice_unless_a_call_is_in_doubt() {
        let second = purchase("p2", &[(item(1), 200, 2)]);
        let wrong = violations(|_, purchases| purchases.push(second.clone()));
        assert!(wrong[0].contains("no call explains"), "{wrong:?}");
        let explained = violations(|history, purchases| {
            history.buy(1, &[(item(1), 2)], &second).info();
            purchases.push(second.clone());
        });
        assert_eq!(explained, [""; 0]);
    }

    #[test]
    fn detects_one_purchase_for_two_calls() {
        let wrong = violations(|history, _| {
            let bought = purchase("p1", &[(item(1), 200, 2)]);
            history.buy(1, &[(item(1), 2)], &bought).ok();
        });
        assert!(wrong[0].contains("answered two calls"), "{wrong:?}");
    }

    #[test]
    fn detects_a_purchase_that_changed_later() {
        let wrong = violations(|_, purchases| purchases[0] = purchase("p1", &[(item(1), 200, 1)]));
        assert_eq!(wrong, ["purchase p1 of buyer has changed"]);
    }

    #[test]
    fn detects_a_price_that_the_item_never_had() {
        let wrong = violations(|_, purchases| purchases[0] = purchase("p1", &[(item(1), 100, 4)]));
        assert!(wrong.iter().any(|what| what.contains("which it never cost")), "{wrong:?}");
    }

    #[test]
    fn evidence_is_limited_to_the_purchase() {
        let evidence = |change: &dyn Fn(&mut Vec<PurchaseSeen>)| -> Vec<Vec<Event>> {
            let (mut history, mut readings) = valid_run();
            let other = purchase("p9", &[(item(2), 200, 2)]);
            history.buy(1, &[(item(2), 2)], &other).ok();
            let purchases = readings.purchases.get_mut(&200).unwrap();
            purchases.push(other);
            change(purchases);
            let check = check(&history.events(), &readings, &people());
            check.violations.into_iter().map(|violation| violation.evidence).collect()
        };
        let is_about_p1 = |event: &Event| match &event.answer {
            Answer::Purchase(purchase) => purchase.purchase_id == "p1",
            Answer::Purchases(listed) => listed.iter().any(|id| id == "p1"),
            Answer::Registered(registered) => registered.item_id == item(1),
            _ => false,
        };
        let twice = |purchases: &mut Vec<PurchaseSeen>| purchases.push(purchases[0].clone());
        let wrong_sum = |purchases: &mut Vec<PurchaseSeen>| purchases[0].total = Cents(1);
        let wrong_price = |purchases: &mut Vec<PurchaseSeen>| purchases[0].lines[0].price = Cents(7);
        for change in [&twice as &dyn Fn(&mut Vec<PurchaseSeen>), &wrong_sum, &wrong_price] {
            let found = evidence(change);
            assert!(!found.is_empty());
            for shown in found {
                assert!(!shown.is_empty() && shown.iter().all(is_about_p1), "{shown:#?}");
            }
        }
    }

    #[test]
    fn detects_a_purchase_that_differs_from_the_cart() {
        let wrong = violations(|history, purchases| {
            let bought = purchase("p2", &[(item(1), 200, 5)]);
            history.buy(1, &[(item(1), 4)], &bought).ok();
            purchases.push(bought);
        });
        assert_eq!(wrong, ["purchase p2 of buyer does not match the cart"]);
    }

    #[test]
    fn detects_a_stale_listing() {
        let wrong = violations(|history, _| history.list_purchases(1, &["p0"]).ok());
        assert_eq!(wrong, ["purchase p1 was acknowledged, and then not listed"]);
    }
}
