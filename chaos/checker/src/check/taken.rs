//! Bounds on the units that purchases have reserved or bought, less those that were restocked.
//!
//! A purchase reserves its units during its call, and may release and reserve them again. After a success
//! they are sold, and after a business-rule refusal they are released. After any other outcome, recovery may
//! sell or release them at any later time.
//!
//! So each read may or may not count the units of a purchase in flight, whatever earlier reads saw. Bounds
//! are enough to check it, and purchases stay out of the linearizability search.

use std::collections::{BTreeMap, HashMap};

use agora_clients::ItemId;

use super::restocks::Restocks;
use super::tally::{Sums, Tally};
use crate::history::{Action, Answer, Event};

/// Refusals that imply that no reservation remains.
const SETTLED: [&str; 6] = [
    "insufficient_stock",
    "payment_declined",
    "cart_empty",
    "purchase_conflict",
    "purchase_failed",
    "price_changed",
];

/// What purchases took, by item.
#[derive(Debug, Default)]
pub(super) struct Taken {
    items: HashMap<ItemId, Item>,
    restocks: Restocks<ItemId>,
}

#[derive(Debug, Default)]
struct Item {
    /// Units possibly reserved, by call time.
    begun: Sums,
    /// Those units, by the time when their outcome was known.
    decided: Sums,
    /// Units bought, by response time.
    bought: Sums,
}

/// Bounds on an item's units taken during an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Gone {
    /// Units bought before the interval, and not restocked by its end.
    pub certainly: u64,
    /// Further units that purchases or restocks in flight or in doubt may hold.
    pub perhaps: u64,
}

impl Taken {
    pub fn of(history: &[Event], added: &Added<'_>) -> Self {
        let mut tallies: HashMap<ItemId, [Tally; 3]> = HashMap::new();
        for event in history {
            let Action::MakePurchase(cart) = &event.action else { continue };
            let bought = bought(event);
            let mut units = bought.clone();
            if cart.is_empty() {
                // The cart's contents are unknown, so assume everything ever added to it.
                for (item, most) in added.until(&event.key, decided_ns(event).unwrap_or(u64::MAX)) {
                    let units = units.entry(item).or_default();
                    *units = most.max(*units);
                }
            }
            units.extend(cart.iter().map(|line| (line.item_id, u64::from(line.quantity))));
            for (item, units) in units {
                let [begun, decided, sold] = tallies.entry(item).or_default();
                begun.add(event.start_ns, units);
                if let Some(decided_ns) = decided_ns(event) {
                    decided.add(decided_ns, units);
                    sold.add(decided_ns, bought.get(&item).copied().unwrap_or(0));
                }
            }
        }
        let item = |[begun, decided, bought]: [Tally; 3]| Item {
            begun: begun.sums(),
            decided: decided.sums(),
            bought: bought.sums(),
        };
        let items = tallies.into_iter().map(|(id, tallies)| (id, item(tallies))).collect();
        Taken { items, restocks: Restocks::by(history, |line| line.item_id) }
    }

    pub fn during(&self, event: &Event, id: ItemId) -> Gone {
        let Some(item) = self.items.get(&id) else { return Gone::default() };
        let begun = item.begun.until(event.end_ns.unwrap_or(u64::MAX));
        let held = begun.saturating_sub(item.decided.before(event.start_ns));
        let bought = item.bought.before(event.start_ns);
        let certainly = bought.saturating_sub(self.restocks.most(event, &id));
        let most = bought.saturating_add(held).saturating_sub(self.restocks.fewest(event, &id));
        Gone { certainly, perhaps: most.saturating_sub(certainly) }
    }
}

/// When the outcome of a purchase's reservation became known.
fn decided_ns(event: &Event) -> Option<u64> {
    let is_settled = event.is_ok() || event.refusal().is_some_and(|code| SETTLED.contains(&code));
    event.end_ns.filter(|_| is_settled)
}

fn bought(event: &Event) -> BTreeMap<ItemId, u64> {
    match &event.answer {
        Answer::Purchase(purchase) if event.is_ok() => {
            purchase.lines.iter().map(|line| (line.item_id, line.quantity.into())).collect()
        }
        _ => BTreeMap::new(),
    }
}

/// The units that each buyer ever added to a cart. This bounds any of the buyer's carts, because saving and
/// logging in only copy carts.
#[derive(Debug, Default)]
pub(super) struct Added<'a>(HashMap<&'a str, BTreeMap<ItemId, Sums>>);

impl<'a> Added<'a> {
    pub fn of(history: &'a [Event]) -> Self {
        let mut tallies: HashMap<&str, BTreeMap<ItemId, Tally>> = HashMap::new();
        for event in history.iter().filter(|event| event.is_possible()) {
            if let Action::AddToCart(units) = event.action {
                let items = tallies.entry(&event.key).or_default();
                items.entry(units.item_id).or_default().add(event.start_ns, units.quantity);
            }
        }
        let sums = |items: BTreeMap<ItemId, Tally>| {
            items.into_iter().map(|(item, tally)| (item, tally.sums())).collect()
        };
        Added(tallies.into_iter().map(|(cart, items)| (cart, sums(items))).collect())
    }

    fn until(&self, cart: &str, at_ns: u64) -> impl Iterator<Item = (ItemId, u64)> {
        let items = self.0.get(cart).into_iter().flatten();
        items.map(move |(item, sums)| (*item, sums.until(at_ns)))
    }

    pub(crate) fn units_until(&self, cart: &str, item: ItemId, at_ns: u64) -> u64 {
        self.0.get(cart).and_then(|items| items.get(&item)).map_or(0, |sums| sums.until(at_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{End, History, item, purchase};

    /// The bounds during and after a purchase of two units.
    fn gone(end: impl FnOnce(&mut History)) -> (Gone, Gone) {
        let mut history = History::default();
        history.add_to_cart(1, item(1), 2, &[(1, 2)]).ok();
        end(&mut history);
        history.see_units(2, item(1), 1).during(150, 160).ok();
        history.see_units(2, item(1), 1).during(300, 310).ok();
        let events = history.events();
        let taken = Taken::of(&events, &Added::of(&events));
        (taken.during(&events[2], item(1)), taken.during(&events[3], item(1)))
    }

    #[test]
    fn units_are_in_doubt_until_the_purchase_settles() {
        let bought = purchase("p", &[(item(1), 100, 2)]);
        let doubt = Gone { certainly: 0, perhaps: 2 };
        let buy = |end: End| gone(|h| h.buy(1, &[(item(1), 2)], &bought).during(100, 200).end(end));
        assert_eq!(buy(End::Ok), (doubt, Gone { certainly: 2, perhaps: 0 }));
        assert_eq!(buy(End::Refused("payment_declined")), (doubt, Gone::default()));
        assert_eq!(buy(End::Refused("unavailable")), (doubt, doubt));
        assert_eq!(buy(End::Info), (doubt, doubt));
        let unclear = |h: &mut History| h.buy(1, &[], &bought).during(100, 200).info();
        assert_eq!(gone(unclear), (doubt, doubt), "no more than was put into the cart");
    }
}
