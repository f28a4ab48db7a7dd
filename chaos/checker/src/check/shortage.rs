//! Detects false `insufficient_stock` refusals.
//!
//! A lower bound on stock is the units certainly listed, less all that may have been withdrawn or bought. A
//! refusal is false if that bound suffices for every item involved.

use std::collections::HashMap;

use agora_clients::ItemId;

use super::Check;
use super::taken::{Added, Taken};
use super::tally::{Sums, Tally};
use crate::history::{Action, Answer, Event, Units};

/// A seller's changes to an item's stock.
#[derive(Debug, Default)]
struct Stock {
    /// Units certainly listed, by response time.
    listed: Sums,
    /// Units possibly withdrawn, by call time.
    withdrawn: Sums,
}

pub(super) fn check(check: &mut Check, history: &[Event], taken: &Taken, added: &Added<'_>) {
    let stocks = stocks(history);
    let is_refused =
        |event: &&Event| matches!(&event.answer, Answer::Refused { code } if code == "insufficient_stock");
    for event in history.iter().filter(is_refused) {
        let end_ns = event.end_ns.unwrap_or(u64::MAX);
        // Whether `units` were certainly available throughout the call.
        let is_available = |item: ItemId, units: u64| {
            let gone = taken.during(event, item);
            let on_sale = stocks.get(&item).map_or(0, |stock| {
                stock.listed.before(event.start_ns).saturating_sub(stock.withdrawn.until(end_ns))
            });
            on_sale >= units.saturating_add(gone.certainly).saturating_add(gone.perhaps)
        };
        let is_wrong = match &event.action {
            Action::AddToCart(Units { item_id, quantity }) => {
                let present = added.units_until(&event.key, *item_id, end_ns);
                is_available(*item_id, present.saturating_add((*quantity).into()))
            }
            // The purchase's own units are already counted as possibly taken.
            Action::MakePurchase(cart) if !cart.is_empty() => {
                cart.iter().all(|line| is_available(line.item_id, 0))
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
                let [listed, withdrawn] = tallies.entry(item).or_default();
                match end_ns {
                    _ if *delta < 0 => withdrawn.add(event.start_ns, delta.unsigned_abs()),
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
        |[listed, withdrawn]: [Tally; 2]| Stock { listed: listed.sums(), withdrawn: withdrawn.sums() };
    tallies.into_iter().map(|(item, tallies)| (item, stock(tallies))).collect()
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{History, item, purchase};

    /// Whether a violation is found, starting from ten cups and ten lamps.
    fn is_found(build: impl FnOnce(&mut History)) -> bool {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 100, 10).ok();
        history.add_item(0, item(2), "cup", 100, 10).ok();
        build(&mut history);
        crate::check::units::check(&history.events()).broken()
    }

    #[test]
    fn refused_add_counts_units_already_in_the_cart() {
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
    fn one_short_item_justifies_refusing_a_purchase() {
        let refused = |cart: &[(u64, u32)]| {
            let cart: Vec<_> = cart.iter().map(|(number, units)| (item(*number), *units)).collect();
            is_found(|h| h.buy(1, &cart, &purchase("p", &[])).fail_with("insufficient_stock"))
        };
        assert!(refused(&[(1, 10)]) && refused(&[(1, 1), (2, 10)]));
        assert!(!refused(&[(1, 11)]) && !refused(&[(1, 1), (2, 11)]) && !refused(&[(1, 1), (3, 1)]));
    }

    #[test]
    fn operations_in_doubt_justify_a_refusal() {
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
