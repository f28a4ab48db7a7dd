//! Checks the final state of orders: each line's status and address agree with the history, and the ledger has
//! paid back exactly the cancelled and refunded lines.

use std::collections::HashSet;

use agora_clients::model::{LineStatus, Restock};

use super::{Check, orders};
use crate::history::{Action, Event, LineChange, LineId, Outcome};
use crate::readings::{OrderReadings, Part, Readings, Sum};

/// `sold` is [`without_restocked`] of `readings`.
pub(super) fn check(
    history: &[Event],
    readings: &Readings,
    sold: &Readings,
    orders: &OrderReadings,
) -> Check {
    let mut check = Check::new(
        "refunds",
        "no acknowledged status or address is lost; refunds add up to the cancelled and refunded lines",
    );
    let mut calls: Vec<Event> = history.iter().filter(|event| LineId::of(event).is_some()).cloned().collect();
    let end_ns = history.iter().map(|event| event.end_ns.unwrap_or(event.start_ns)).max().unwrap_or(0);
    calls.extend(final_reads(orders, end_ns.saturating_add(1)));
    orders::check_lines(&mut check, history, &calls);

    let about = |line: &LineId| {
        let key = line.key();
        calls.iter().filter(move |event| event.key == key)
    };
    for line in &orders.pending {
        check.violate(format!("the refund of {} is still pending", line.key()), about(line));
    }
    if readings.has(Part::Books) && orders.pending.is_empty() {
        let (paid, due) = (orders.refunded, due(readings, orders));
        let what = || {
            format!(
                "the ledger has {} refunds of {} cents, but {} lines of {} cents are cancelled or refunded",
                paid.count, paid.cents, due.count, due.cents
            )
        };
        check.require(paid == due, what, calls.iter().filter(|event| event.outcome == Outcome::Info));
    }
    for (buyer, counted) in &orders.items_purchased {
        let lines = sold.purchases.get(buyer).into_iter().flatten().flat_map(|purchase| &purchase.lines);
        let kept: u64 = lines.map(|line| u64::from(line.quantity)).sum();
        let what =
            || format!("buyer {buyer} is counted with {counted} units, but has bought and kept {kept}");
        check.require(*counted == kept, what, []);
    }
    check
}

/// The final state of each line, as a read by no client.
fn final_reads(orders: &OrderReadings, at_ns: u64) -> impl Iterator<Item = Event> {
    orders.lines.iter().map(move |(line, seen)| Event {
        client: u32::MAX,
        session: None,
        action: Action::GetKeyword,
        key: line.key(),
        answer: seen.answer(),
        outcome: Outcome::Ok,
        start_ns: at_ns,
        end_ns: Some(at_ns.saturating_add(1)),
    })
}

/// The cancelled and refunded lines.
fn due(readings: &Readings, orders: &OrderReadings) -> Sum {
    let mut due = Sum::default();
    for purchase in readings.purchases.values().flatten() {
        for line in &purchase.lines {
            let status = orders.status(&LineId::new(&purchase.purchase_id, line.item_id));
            if matches!(status, Some(LineStatus::Cancelled | LineStatus::Refunded)) {
                due.count += 1;
                due.cents += u128::from(line.price.0) * u128::from(line.quantity);
            }
        }
    }
    due
}

/// The readings without the lines whose units went back on sale. A purchase keeps its total, as its charge does.
pub(super) fn without_restocked(history: &[Event], readings: &Readings, orders: &OrderReadings) -> Readings {
    let restocked = |event: &Event| {
        let (line, change) = LineChange::of(event).filter(|_| event.is_possible())?;
        let after = match change {
            LineChange::Cancel => LineStatus::Cancelled,
            LineChange::Refund(Restock::Yes) => LineStatus::Refunded,
            _ => return None,
        };
        // The final status decides a call in doubt.
        (event.is_ok() || orders.status(&line) == Some(after)).then_some(line)
    };
    let restocked: HashSet<LineId> = history.iter().filter_map(restocked).collect();
    let mut sold = readings.clone();
    for purchase in sold.purchases.values_mut().flatten() {
        purchase.lines.retain(|line| !restocked.contains(&LineId::new(&purchase.purchase_id, line.item_id)));
    }
    sold
}

#[cfg(test)]
mod tests {
    use LineChange::{Cancel, Refund};
    use LineStatus::{Cancelled, Paid, Refunded};

    use super::*;
    use crate::check::check_final_state;
    use crate::check::testing::{End, History, item, line_seen, people, purchase, seen, seller};
    use crate::readings::{Ledger, Totals};

    const PAID: Sum = Sum { count: 1, cents: 200 };

    /// The final state if the line of [`History::with_order`] has this status, and `back` units are on sale again.
    fn state(status: LineStatus, back: u64) -> (Readings, OrderReadings) {
        let (units_on_sale, units_sold) = (8 + back, 2_u64.saturating_sub(back));
        let mut seller = seller(100, vec![seen(item(1), "lamp", 100, units_on_sale)]);
        seller.rating.items_sold = units_sold;
        let readings = Readings {
            totals: Totals { items: 1, units_on_sale, units_sold, units_listed: 10, ..Totals::default() },
            ledger: Ledger { approved: PAID, voided: Sum::default() },
            sellers: [(100, seller)].into(),
            purchases: [(200, vec![purchase("p1", &[(item(1), 100, 2)])])].into(),
            ..Readings::default()
        };
        let orders = OrderReadings {
            refunded: if status == Paid { Sum::default() } else { PAID },
            lines: [(LineId::new("p1", item(1)), line_seen(status, ""))].into(),
            items_purchased: [(200, units_sold)].into(),
            pending: Vec::new(),
        };
        (readings, orders)
    }

    /// The names of the checks that fail.
    fn broken(
        change: &LineChange,
        end: End,
        (readings, orders): (Readings, OrderReadings),
    ) -> Vec<&'static str> {
        let mut history = History::with_order();
        history.change_line(change).end(end);
        let checks = check_final_state(&history.events(), &readings, &orders, &people());
        checks.iter().filter(|check| check.broken()).map(|check| check.name).collect()
    }

    #[test]
    fn units_are_conserved_with_each_restock_counted_once() {
        let changes =
            [(Cancel, Cancelled, 2), (Refund(Restock::Yes), Refunded, 2), (Refund(Restock::No), Refunded, 0)];
        for (change, status, due) in changes {
            for (end, back) in
                [End::Ok, End::Info].into_iter().flat_map(|end| [0, 2, 4].map(|back| (end, back)))
            {
                let broken = broken(&change, end, state(status, back));
                assert_eq!(broken.is_empty(), back == due, "{change:?}, {back}: {broken:?}");
                assert!(back == due || broken.starts_with(&["books", "items"]), "{broken:?}");
            }
        }
    }

    #[test]
    fn the_final_status_is_an_acknowledged_one_or_one_in_doubt() {
        assert_eq!(broken(&Refund(Restock::No), End::Ok, state(Paid, 0)), ["refunds"]);
        assert_eq!(
            broken(&Refund(Restock::No), End::Refused("unavailable"), state(Refunded, 0)),
            ["refunds"]
        );
        assert_eq!(broken(&Cancel, End::Info, state(Paid, 0)), [""; 0]);
    }

    #[test]
    fn detects_wrong_money_a_stuck_refund_a_wrong_count_and_a_lost_address() {
        let faults: [fn(&mut OrderReadings); 7] = [
            |orders| orders.refunded = Sum::default(),
            |orders| orders.refunded = Sum { count: 2, cents: 400 },
            |orders| orders.refunded.cents -= 1,
            |orders| orders.refunded.count += 1,
            |orders| orders.pending.push(LineId::new("p1", item(1))),
            |orders| orders.items_purchased = [(200, 2)].into(),
            |orders| orders.lines.values_mut().for_each(|line| line.address.clear()),
        ];
        for (index, fault) in faults.into_iter().enumerate() {
            let (readings, mut orders) = state(Cancelled, 2);
            fault(&mut orders);
            assert_eq!(broken(&Cancel, End::Ok, (readings, orders)), ["refunds"], "fault {index}");
        }
    }
}
