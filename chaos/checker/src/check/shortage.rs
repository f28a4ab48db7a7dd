//! Nobody is told that there is too little of what there is plenty of. What is certainly on sale is what its sellers have listed for
//! sure, less all that may have been taken away or bought by then; a refusal is wrong if that was enough of every item that it may
//! be about.

use std::collections::HashMap;

use agora_clients::ItemId;

use super::Check;
use super::taken::{Added, Taken};
use super::tally::{Sums, Tally};
use crate::history::{Action, Answer, Event, Units};

/// What sellers have done to the stock of an item.
#[derive(Debug, Default)]
struct Stock {
    /// Units that were certainly listed, when that was answered.
    listed: Sums,
    /// Units that may have been taken away, when that began.
    taken_away: Sums,
}

pub(super) fn check(check: &mut Check, history: &[Event], taken: &Taken, added: &Added<'_>) {
    let stocks = stocks(history);
    let is_refused =
        |event: &&Event| matches!(&event.answer, Answer::Refused { code } if code == "insufficient_stock");
    for event in history.iter().filter(is_refused) {
        let end_ns = event.end_ns.unwrap_or(u64::MAX);
        // Whether so many units were certainly left for it.
        let is_plenty = |item: ItemId, units: u64| {
            let gone = taken.during(event, item);
            let on_sale = stocks.get(&item).map_or(0, |stock| {
                stock.listed.before(event.start_ns).saturating_sub(stock.taken_away.until(end_ns))
            });
            on_sale >= units.saturating_add(gone.certainly).saturating_add(gone.perhaps)
        };
        let is_wrong = match &event.action {
            Action::AddToCart(Units { item_id, quantity }) => {
                let there = added.units_until(&event.key, *item_id, end_ns);
                is_plenty(*item_id, there.saturating_add((*quantity).into()))
            }
            // Its own units are among those that may be taken.
            Action::MakePurchase(cart) if !cart.is_empty() => {
                cart.iter().all(|line| is_plenty(line.item_id, 0))
            }
            _ => continue,
        };
        check.require(
            !is_wrong,
            || "a buyer was refused for insufficient stock although there was enough".into(),
            [event],
        );
    }
}

fn stocks(history: &[Event]) -> HashMap<ItemId, Stock> {
    let mut tallies: HashMap<ItemId, [Tally; 2]> = HashMap::new();
    for event in history.iter().filter(|event| event.is_possible()) {
        match (&event.action, &event.answer, event.end_ns) {
            (Action::AddItem(offer), Answer::Registered(item), Some(end_ns)) => {
                tallies.entry(item.item_id).or_default()[0].add(end_ns, offer.quantity);
            }
            (Action::AddUnits(delta), _, end_ns) => {
                let Some(item) = event.item() else { continue };
                let [listed, taken_away] = tallies.entry(item).or_default();
                match end_ns {
                    _ if *delta < 0 => taken_away.add(event.start_ns, delta.unsigned_abs()),
                    Some(end_ns) => listed.add(end_ns, delta.unsigned_abs()),
                    None => {}
                }
            }
            (Action::RemoveItem, ..) => {
                let Some(item) = event.item() else { continue };
                tallies.entry(item).or_default()[1].add(event.start_ns, u64::MAX);
            }
            _ => {}
        }
    }
    let stock =
        |[listed, taken_away]: [Tally; 2]| Stock { listed: listed.sums(), taken_away: taken_away.sums() };
    tallies.into_iter().map(|(item, tallies)| (item, stock(tallies))).collect()
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{History, item, purchase};

    /// Whether a refusal is found to be wrong after ten cups and ten lamps were put on sale.
    fn is_found(build: impl FnOnce(&mut History)) -> bool {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 100, 10).ok();
        history.add_item(0, item(2), "cup", 100, 10).ok();
        build(&mut history);
        crate::check::units::check(&history.events()).broken()
    }

    #[test]
    fn too_few_for_a_cart_are_fewer_than_would_be_in_it() {
        let refused = |units| {
            is_found(|h| {
                h.add_to_cart(1, item(1), 4, &[(1, 4)]).ok();
                h.add_to_cart(2, item(1), 4, &[(1, 4)]).ok();
                h.add_to_cart(1, item(1), units, &[]).fail_with("insufficient_stock");
            })
        };
        assert!(refused(6) && !refused(7));
    }

    #[test]
    fn a_purchase_fails_of_one_item_that_there_may_be_too_few_of() {
        let refused = |cart: &[(u64, u32)]| {
            let cart: Vec<_> = cart.iter().map(|(number, units)| (item(*number), *units)).collect();
            is_found(|h| h.buy(1, &cart, &purchase("p", &[])).fail_with("insufficient_stock"))
        };
        assert!(refused(&[(1, 10)]) && refused(&[(1, 1), (2, 10)]));
        assert!(!refused(&[(1, 11)]) && !refused(&[(1, 1), (2, 11)]) && !refused(&[(1, 1), (3, 1)]));
    }

    #[test]
    fn what_others_hold_or_the_seller_may_have_taken_is_not_there_for_sure() {
        let refused = |before: fn(&mut History)| {
            is_found(|h| {
                before(h);
                h.buy(1, &[(item(1), 8)], &purchase("p", &[])).fail_with("insufficient_stock");
            })
        };
        assert!(refused(|_| {}));
        assert!(refused(|h| h.buy(2, &[(item(1), 3)], &purchase("q", &[])).fail_with("payment_declined")));
        assert!(!refused(|h| h.buy(2, &[(item(1), 3)], &purchase("q", &[])).info()));
        assert!(!refused(|h| h.add_units(0, item(1), -3).info()));
        assert!(!refused(|h| h.remove_item(0, item(1)).info()));
    }
}
