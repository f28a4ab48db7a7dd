//! Bounds on the units that cancellations and refunds have put back on sale.
//!
//! A line is restocked at most once, however many calls ask for it: not before the first of them began, and by the
//! time one is acknowledged.

use std::collections::HashMap;
use std::hash::Hash;

use agora_clients::model::PurchaseLine;

use super::tally::{Sums, Tally};
use crate::history::{Answer, Event, LineChange, LineId};

/// Restocked units, by item or by seller.
#[derive(Debug, Default)]
pub(super) struct Restocks<K>(HashMap<K, Returned>);

#[derive(Debug)]
struct Returned {
    /// By call time.
    begun: Sums,
    /// By response time.
    done: Sums,
}

impl<K: Eq + Hash> Restocks<K> {
    pub fn by(history: &[Event], key: impl Fn(&PurchaseLine) -> K) -> Self {
        let mut times: HashMap<LineId, (u64, Option<u64>)> = HashMap::new();
        for event in history.iter().filter(|event| event.is_possible()) {
            if let Some((line, _)) = LineChange::of(event).filter(|(_, change)| change.restocks()) {
                let (begun_ns, done_ns) = times.entry(line).or_insert((u64::MAX, None));
                *begun_ns = event.start_ns.min(*begun_ns);
                *done_ns = done_ns.or(event.end_ns);
            }
        }
        let mut tallies: HashMap<K, [Tally; 2]> = HashMap::new();
        for event in history {
            let Answer::Purchase(purchase) = &event.answer else { continue };
            for line in &purchase.lines {
                let id = LineId::new(&purchase.purchase_id, line.item_id);
                let Some((begun_ns, done_ns)) = times.remove(&id) else { continue };
                let [begun, done] = tallies.entry(key(line)).or_default();
                begun.add(begun_ns, line.quantity);
                if let Some(done_ns) = done_ns {
                    done.add(done_ns, line.quantity);
                }
            }
        }
        let sums = |[begun, done]: [Tally; 2]| Returned { begun: begun.sums(), done: done.sums() };
        Restocks(tallies.into_iter().map(|(key, tallies)| (key, sums(tallies))).collect())
    }

    /// The units certainly back before the event began.
    pub(crate) fn fewest(&self, event: &Event, key: &K) -> u64 {
        self.0.get(key).map_or(0, |returned| returned.done.before(event.start_ns))
    }

    /// The units possibly back when it ended.
    pub fn most(&self, event: &Event, key: &K) -> u64 {
        self.0.get(key).map_or(0, |returned| returned.begun.until(event.end_ns.unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use LineChange::{Cancel, Refund};
    use agora_clients::model::Restock;

    use super::*;
    use crate::check::testing::{End, History, item};
    use crate::check::{sellers, units};

    /// Whether a read may show that none, one or two lots of the line's two units are back. The stock and the
    /// seller's count must agree.
    fn may_show(changes: &[(LineChange, End)]) -> [bool; 3] {
        [0, 2, 4].map(|back| {
            let mut history = History::with_order();
            history.see_sold(2, 100, 9).ok();
            changes.iter().for_each(|(change, end)| history.change_line(change).end(*end));
            history.see_units(2, item(1), 8 + back).ok();
            history.see_sold(2, 100, 9 - back).ok();
            let events = history.events();
            let (stock, sold) = (units::check(&events).held(), sellers::check(&events).held());
            // More sales can hide a missing restock from the seller's count.
            assert!(stock == sold || (back == 0 && sold), "{back}");
            stock
        })
    }

    #[test]
    fn an_acknowledged_restock_counts_exactly_once() {
        assert_eq!(may_show(&[(Cancel, End::Ok)]), [false, true, false]);
        assert_eq!(may_show(&[(Refund(Restock::Yes), End::Ok)]), [false, true, false]);
    }

    #[test]
    fn a_plain_refund_or_a_refused_cancel_restocks_nothing() {
        let changes = [(Refund(Restock::No), End::Ok), (Cancel, End::Refused("status_conflict"))];
        assert_eq!(may_show(&changes), [true, false, false]);
    }

    #[test]
    fn restocks_in_doubt_count_at_most_once_for_a_line() {
        assert_eq!(may_show(&[(Cancel, End::Info), (Refund(Restock::Yes), End::Info)]), [true, true, false]);
    }
}
