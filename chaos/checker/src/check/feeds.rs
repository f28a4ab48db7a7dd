//! Checks that the feeds end with exactly the events of the lines in the final state. That settles the calls in
//! doubt, which [`super::events`] must leave open.

use std::collections::BTreeMap;

use agora_clients::Cents;
use agora_clients::model::{EventKind, LineStatus};

use super::Check;
use super::events::{entries, readers};
use crate::history::{Event, LineId, LineSeen};
use crate::readings::{OrderReadings, Readings};

/// The type, quantity and price of each event of a line.
type Story = Vec<(EventKind, u32, Cents)>;

#[derive(Default)]
struct Line<'a> {
    due: Story,
    seen: Story,
    reads: Vec<&'a Event>,
}

pub(super) fn check(history: &[Event], readings: &Readings, orders: &OrderReadings) -> Check {
    let mut check = Check::new("feeds", "each seller's feed agrees with the final status of each line");
    let feeds = readers(history);
    let mut lines: BTreeMap<(u64, LineId), Line<'_>> = BTreeMap::new();
    for (seller, readers) in &feeds {
        for (entry, read) in readers.first().into_iter().flat_map(entries) {
            let line = lines.entry((*seller, entry.line.clone())).or_default();
            line.seen.push((entry.kind, entry.quantity, entry.price));
            line.reads.push(read);
        }
    }
    for purchase in readings.purchases.values().flatten() {
        for bought in &purchase.lines {
            let id = LineId::new(&purchase.purchase_id, bought.item_id);
            let kinds = orders.lines.get(&id).map_or(&[][..], kinds);
            let due = kinds.iter().map(|kind| (*kind, bought.quantity, bought.price)).collect();
            lines.entry((bought.seller_id, id)).or_default().due = due;
        }
    }
    for ((seller, id), Line { due, seen, reads }) in lines {
        let what = || {
            let (line, seen, due) = (id.key(), describe(&seen), describe(&due));
            format!("for {line}, the feed of seller {seller} has [{seen}], but the final state needs [{due}]")
        };
        check.require(seen == due, what, reads);
    }
    check
}

/// The events that lead to this state. Clients always ship with a tracking note, which a refund keeps.
fn kinds(line: &LineSeen) -> &'static [EventKind] {
    use EventKind::{Cancelled, Paid, Refunded, Shipped};
    match line.status {
        LineStatus::Shipped => &[Paid, Shipped],
        LineStatus::Cancelled => &[Paid, Cancelled],
        LineStatus::Refunded if line.tracking.is_empty() => &[Paid, Refunded],
        LineStatus::Refunded => &[Paid, Shipped, Refunded],
        _ => &[Paid],
    }
}

fn describe(story: &Story) -> String {
    let events =
        story.iter().map(|(kind, quantity, price)| format!("{} {quantity} × {price}", kind.as_str()));
    events.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use LineStatus::{Cancelled, Paid, Refunded, Shipped};

    use super::*;
    use crate::check::testing::{CANCELLED, History, PAID, REFUNDED, SHIPPED, item, line_seen, purchase};

    /// Whether this seller's feed agrees with the final state of the line of [`History::with_order`].
    fn agrees(seller: u64, page: &[&str], status: LineStatus, tracking: &str) -> bool {
        let mut history = History::default();
        history.read_feed_of(seller, 5, &[]).ok();
        history.read_feed_of(seller, 6, page).ok();
        let purchases = [(200, vec![purchase("p1", &[(item(1), 100, 2)])])].into();
        let lines = [(LineId::new("p1", item(1)), line_seen(status, tracking))].into();
        let orders = OrderReadings { lines, ..OrderReadings::default() };
        check(&history.events(), &Readings { purchases, ..Readings::default() }, &orders).held()
    }

    #[test]
    fn each_final_status_has_its_own_events_and_no_others() {
        let cases: [(&[&str], LineStatus, &str); 5] = [
            (&[PAID], Paid, ""),
            (&[PAID, SHIPPED], Shipped, "T1"),
            (&[PAID, CANCELLED], Cancelled, ""),
            (&[PAID, REFUNDED], Refunded, ""),
            (&[PAID, SHIPPED, REFUNDED], Refunded, "T1"),
        ];
        for (due, status, tracking) in cases {
            for (page, ..) in cases {
                assert_eq!(agrees(100, page, status, tracking), page == due, "{page:?}, {status:?}");
            }
        }
    }

    #[test]
    fn detects_a_line_that_is_missing_altered_unknown_or_in_another_feed() {
        assert!(!agrees(100, &[], Paid, ""));
        assert!(!agrees(100, &["a sale.paid p1/1-1 2 9.00"], Paid, ""));
        assert!(!agrees(100, &[PAID, "e sale.paid p2/1-1 2 1.00"], Paid, ""));
        assert!(!agrees(101, &[PAID], Paid, ""));
    }
}
