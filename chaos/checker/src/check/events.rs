//! Compares what each reader saw in a seller's feed with the calls. The events must be:
//! - **Unique.** No id comes twice, and no line has two events of one type.
//! - **Complete.** A read that reaches the end leaves out no event of a call that was acknowledged before it began.
//!   Each event has a call that may have happened, and the seller, quantity and price of its line.
//! - **Ordered.** All readers see one sequence. A line is paid first, and then changes only as it may. If a call was
//!   acknowledged before another began, its event comes first.
//!
//! No cursor may be refused, because no plan loses acknowledged data or lasts until events expire. Only the final state
//! shows whether a call in doubt must have an event, and which: see [`super::feeds`].

use std::collections::{BTreeMap, HashMap, HashSet};

use agora_clients::model::{EventKind, PurchaseLine};

use super::Check;
use crate::history::feed::{self, Entry, PageSeen};
use crate::history::{Action, Answer, Event, LineChange, LineId, Units};

/// One client's reads of one feed, in order. The page is `None` if the read returned none.
pub(super) type Reader<'a> = Vec<(&'a Event, Option<PageSeen>)>;

/// The readers of each seller's feed, beginning with the one that saw the most.
pub(super) fn readers(history: &[Event]) -> BTreeMap<u64, Vec<Reader<'_>>> {
    let mut by_client: BTreeMap<(u64, u32), Reader<'_>> = BTreeMap::new();
    for read in history {
        if let Some(seller) = feed::seller_of(read) {
            by_client.entry((seller, read.client)).or_default().push((read, PageSeen::of(&read.answer)));
        }
    }
    let mut by_seller: BTreeMap<u64, Vec<Reader<'_>>> = BTreeMap::new();
    for ((seller, _), mut reader) in by_client {
        reader.sort_by_key(|(read, _)| read.start_ns);
        by_seller.entry(seller).or_default().push(reader);
    }
    for readers in by_seller.values_mut() {
        readers.sort_by_cached_key(|reader| std::cmp::Reverse(entries(reader).count()));
    }
    by_seller
}

/// All that a reader saw, each with the read that returned it.
pub(super) fn entries<'a>(reader: &'a Reader<'a>) -> impl Iterator<Item = (&'a Entry, &'a Event)> {
    let pages = reader.iter().filter_map(|(read, page)| Some((*read, page.as_ref()?)));
    pages.flat_map(|(read, page)| page.entries.iter().map(move |entry| (entry, read)))
}

/// `None` if nobody read a feed, as in the histories of older releases and clusters.
pub(super) fn check(history: &[Event]) -> Option<Check> {
    let feeds = readers(history);
    if feeds.is_empty() {
        return None;
    }
    let mut check = Check::new("events", "every reader sees a seller's events ordered, complete and unique");
    let calls = Calls::of(history);
    for (seller, readers) in &feeds {
        for reader in readers {
            answered(&mut check, reader);
            unique_and_legal(&mut check, reader);
            caused_in_order(&mut check, *seller, reader, &calls);
            complete(&mut check, reader, calls.owed.get(seller).map_or(&[], Vec::as_slice));
        }
        if let [longest, others @ ..] = readers.as_slice() {
            others.iter().for_each(|other| same_sequence(&mut check, longest, other));
        }
    }
    check.note = Some(coverage(history, &feeds));
    Some(check)
}

/// The calls that may have written events.
#[derive(Default)]
struct Calls<'a> {
    /// The lines of acknowledged purchases.
    lines: HashMap<LineId, &'a PurchaseLine>,
    /// The acknowledged call for an event, or else the first one in doubt.
    causes: HashMap<(LineId, EventKind), &'a Event>,
    /// The purchases in doubt, whose ids are unknown, with their carts.
    in_doubt: Vec<(&'a [Units], &'a Event)>,
    /// The events of acknowledged calls by seller, in the order of the acknowledgements.
    owed: HashMap<u64, Vec<Owed<'a>>>,
}

type Owed<'a> = (LineId, EventKind, &'a Event);

impl<'a> Calls<'a> {
    fn of(history: &'a [Event]) -> Self {
        let mut calls = Calls::default();
        for call in history.iter().filter(|call| call.is_possible()) {
            if let Answer::Purchase(purchase) = &call.answer {
                for line in &purchase.lines {
                    let id = LineId::new(&purchase.purchase_id, line.item_id);
                    calls.lines.insert(id.clone(), line);
                    calls.causes.insert((id, EventKind::Paid), call);
                }
            } else if let Action::MakePurchase(cart) = &call.action {
                calls.in_doubt.push((cart, call));
            } else if let Some((line, change)) = LineChange::of(call) {
                let kind = match change {
                    LineChange::Ship(_) => EventKind::Shipped,
                    LineChange::Cancel => EventKind::Cancelled,
                    LineChange::Refund(_) => EventKind::Refunded,
                };
                let cause = calls.causes.entry((line, kind)).or_insert(call);
                *cause = std::cmp::min_by_key(*cause, call, |it| (!it.is_ok(), it.start_ns));
            }
        }
        calls.in_doubt.sort_by_key(|(_, call)| call.start_ns);
        for ((line, kind), call) in calls.causes.iter().filter(|(_, call)| call.is_ok()) {
            if let Some(bought) = calls.lines.get(line) {
                calls.owed.entry(bought.seller_id).or_default().push((line.clone(), *kind, call));
            }
        }
        for owed in calls.owed.values_mut() {
            owed.sort_by_key(|(line, _, call)| (call.end_ns, line.item));
        }
        calls
    }

    /// Of several calls in doubt it picks the first, which rules out the least.
    fn cause(&self, entry: &Entry) -> Option<&'a Event> {
        let known = self.causes.get(&(entry.line.clone(), entry.kind));
        if known.is_some() || entry.kind != EventKind::Paid {
            return known.copied();
        }
        let units = Units { item_id: entry.line.item, quantity: entry.quantity };
        // An empty cart is one whose contents were unknown.
        let fitting = self.in_doubt.iter().find(|(cart, _)| cart.is_empty() || cart.contains(&units));
        fitting.map(|(_, call)| *call)
    }
}

fn answered(check: &mut Check, reader: &Reader<'_>) {
    for (read, page) in reader {
        let is_refused = matches!(read.refusal(), Some("cursor_expired" | "invalid_field"));
        check.require(!is_refused, || format!("{} refused a cursor that it gave out", read.key), [*read]);
        if read.is_ok() && page.is_none() {
            check.violate(format!("{} returned a malformed page", read.key), [*read]);
        }
    }
}

fn unique_and_legal(check: &mut Check, reader: &Reader<'_>) {
    use EventKind::{Cancelled, Paid, Refunded, Shipped};
    let (mut ids, mut kinds, mut latest) = (HashMap::new(), HashMap::new(), HashMap::new());
    for (entry, read) in entries(reader) {
        let earlier = ids.insert(&entry.id, read).or(kinds.insert((&entry.line, entry.kind), read));
        if let Some(earlier) = earlier {
            check.violate(format!("{} repeats an event or its id: {entry}", read.key), [earlier, read]);
            continue;
        }
        let (before, earlier) = latest.insert(&entry.line, (entry.kind, read)).unzip();
        let is_legal = matches!(
            (before, entry.kind),
            (None, Paid) | (Some(Paid), Shipped | Cancelled | Refunded) | (Some(Shipped), Refunded)
        );
        let what = || {
            let before = before.map_or("no event", |kind| kind.as_str());
            format!("{} has {entry} after {before} of that line", read.key)
        };
        check.require(is_legal, what, earlier.into_iter().chain([read]));
    }
}

fn caused_in_order(check: &mut Check, seller: u64, reader: &Reader<'_>, calls: &Calls<'_>) {
    // Of the events so far, the one whose call began last.
    let mut newest: Option<(&Entry, &Event)> = None;
    for (entry, read) in entries(reader) {
        let Some(call) = calls.cause(entry).filter(|call| !precedes(read, call)) else {
            check.violate(format!("{} has {entry}, which no call explains", read.key), [read]);
            continue;
        };
        let is_as_bought = calls.lines.get(&entry.line).is_none_or(|line| {
            (line.seller_id, line.quantity, line.price) == (seller, entry.quantity, entry.price)
        });
        let what = || format!("{} has {entry}, but the line has another seller, quantity or price", read.key);
        check.require(is_as_bought, what, [call, read]);
        if let Some((earlier, its_call)) = newest {
            let what = || format!("{} has {entry} after {earlier}, against the order of the calls", read.key);
            check.require(!precedes(call, its_call), what, [call, its_call, read]);
        }
        if newest.is_none_or(|(_, its_call)| its_call.start_ns < call.start_ns) {
            newest = Some((entry, call));
        }
    }
}

fn complete(check: &mut Check, reader: &Reader<'_>, owed: &[Owed<'_>]) {
    let (mut seen, mut owed) = (HashSet::new(), owed.iter().peekable());
    for (read, page) in reader {
        let Some(page) = page else { continue };
        seen.extend(page.entries.iter().map(|entry| (&entry.line, entry.kind)));
        while let Some((line, kind, call)) = owed.next_if(|(.., call)| page.is_end && precedes(call, read)) {
            let what = || format!("{} lacks the acknowledged {} of {}", read.key, kind.as_str(), line.key());
            check.require(seen.contains(&(line, *kind)), what, [*call, *read]);
        }
    }
}

fn same_sequence(check: &mut Check, longest: &Reader<'_>, other: &Reader<'_>) {
    let mut pairs = entries(longest).zip(entries(other));
    if let Some(((one, read), (another, other_read))) = pairs.find(|((one, _), (another, _))| one != another)
    {
        let what = format!("one reader of {} saw {one} where another saw {another}", read.key);
        check.violate(what, [read, other_read]);
    }
}

fn precedes(first: &Event, second: &Event) -> bool {
    first.end_ns.is_some_and(|end_ns| end_ns < second.start_ns)
}

fn coverage(history: &[Event], feeds: &BTreeMap<u64, Vec<Reader<'_>>>) -> String {
    let purchases = history.iter().filter(|call| matches!(call.action, Action::MakePurchase(_)));
    let last = purchases.max_by_key(|call| call.start_ns);
    let seen = feeds.values().flatten().flat_map(entries);
    let live = seen.filter(|(_, read)| last.is_some_and(|last| precedes(read, last))).count();
    let all: usize = feeds.values().flat_map(|readers| readers.first()).map(|it| entries(it).count()).sum();
    format!("followers saw {live} events while buyers were buying; the feeds have {all}")
}

#[cfg(test)]
mod tests {
    use LineChange::{Cancel, Refund};
    use agora_clients::model::Restock;

    use super::*;
    use crate::check::testing::{CANCELLED, End, History, PAID, REFUNDED, SHIPPED, item, purchase};

    /// The event of [`buy_again`].
    const PAID_AGAIN: &str = "e sale.paid p2/1-1 3 1.00";

    fn buy_again(history: &mut History, during: (u64, u64), end: End) {
        let bought = purchase("p2", &[(item(1), 100, 3)]);
        history.buy(2, &[(item(1), 3)], &bought).during(during.0, during.1).end(end);
    }

    fn ship() -> LineChange {
        LineChange::Ship("T1".into())
    }

    /// Expects one violation for each of these texts.
    #[track_caller]
    fn assert_finds(expected: &[&str], build: impl FnOnce(&mut History)) {
        let mut history = History::with_order();
        build(&mut history);
        let found = check(&history.events()).unwrap().violations;
        let found: Vec<String> = found.into_iter().map(|violation| violation.what).collect();
        let fits = found.iter().zip(expected).all(|(what, text)| what.contains(text));
        assert!(fits && found.len() == expected.len(), "{found:#?}");
    }

    #[test]
    fn a_history_without_reads_of_feeds_has_no_such_check() {
        assert_eq!(check(&History::with_order().events()), None);
    }

    #[test]
    fn readers_may_page_differently_lag_and_fail() {
        let mut history = History::with_order();
        history.read_feed(5, &[PAID, "end"]).ok();
        history.change_line(&ship()).ok();
        history.read_feed(5, &[]).end(End::Unanswered);
        history.read_feed(5, &[]).fail_with("invalid_session");
        history.change_line(&Refund(Restock::No)).ok();
        history.read_feed(5, &[SHIPPED]).ok();
        history.read_feed(6, &[PAID, SHIPPED, REFUNDED, "end"]).ok();
        buy_again(&mut history, (0, 10), End::Ok);
        // The check must also work on a history from a file.
        let file = serde_json::to_string(&history.events()).unwrap();
        let check = check(&serde_json::from_str::<Vec<Event>>(&file).unwrap()).unwrap();
        assert!(check.held(), "{check:#?}");
        assert_eq!(check.note.unwrap(), "followers saw 5 events while buyers were buying; the feeds have 3");
    }

    #[test]
    fn detects_a_repeated_event_or_id() {
        for again in [PAID, "z sale.paid p1/1-1 2 1.00", "a sale.shipped p1/1-1 2 1.00"] {
            assert_finds(&["repeats"], |h| {
                h.change_line(&ship()).info();
                h.read_feed(5, &[PAID]).ok();
                h.read_feed(5, &[again]).ok();
            });
        }
    }

    #[test]
    fn detects_a_missing_event_of_each_acknowledged_call() {
        assert_finds(&["lacks the acknowledged sale.paid of line:p1/1-1"], |h| h.read_feed(5, &["end"]).ok());
        let changes =
            [(ship(), "sale.shipped"), (Cancel, "sale.cancelled"), (Refund(Restock::Yes), "sale.refunded")];
        for (change, kind) in changes {
            for (end, expected) in [(End::Ok, &[kind][..]), (End::Info, &[])] {
                assert_finds(expected, |h| {
                    h.change_line(&change).end(end);
                    h.read_feed(5, &[PAID, "end"]).ok();
                });
            }
        }
    }

    #[test]
    fn only_a_read_that_began_after_the_acknowledgement_must_have_the_event() {
        for (start_ns, expected) in [(5, &[][..]), (15, &["lacks"])] {
            assert_finds(expected, |h| {
                buy_again(h, (0, 10), End::Ok);
                h.read_feed(5, &[PAID, "end"]).during(start_ns, 20).ok();
                h.read_feed(5, &[PAID_AGAIN, "end"]).during(30, 40).ok();
            });
        }
    }

    #[test]
    fn detects_a_wrong_quantity_price_or_seller() {
        for wrong in ["a sale.paid p1/1-1 3 1.00", "a sale.paid p1/1-1 2 2.00"] {
            assert_finds(&["another seller, quantity or price"], |h| h.read_feed(5, &[wrong, "end"]).ok());
        }
        assert_finds(&["feed:101 has"], |h| h.read_feed_of(101, 5, &[PAID, "end"]).ok());
        assert_finds(&[], |h| h.read_feed_of(101, 5, &["end"]).ok());
    }

    #[test]
    fn an_event_needs_a_call_that_may_have_happened_by_then() {
        let unexplained = &["no call explains"][..];
        for (end, expected) in [(End::Info, &[][..]), (End::Refused("unavailable"), unexplained)] {
            assert_finds(expected, |h| {
                h.change_line(&Cancel).end(end);
                h.read_feed(5, &[PAID, CANCELLED]).ok();
            });
            assert_finds(expected, |h| {
                buy_again(h, (0, 10), end);
                h.read_feed(5, &[PAID, PAID_AGAIN]).during(20, 30).ok();
            });
        }
        assert_finds(unexplained, |h| {
            buy_again(h, (0, 10), End::Info);
            h.read_feed(5, &[PAID, "e sale.paid p2/1-1 4 1.00"]).during(20, 30).ok();
        });
        assert_finds(unexplained, |h| {
            h.read_feed(5, &[PAID, CANCELLED]).ok();
            h.change_line(&Cancel).ok();
        });
    }

    #[test]
    fn a_line_is_paid_first_and_changes_only_as_it_may() {
        let cases: [(&[&str], &[&str]); 5] = [
            (&[PAID, REFUNDED], &[]),
            (&[SHIPPED], &["after no event"]),
            (&[PAID, CANCELLED, SHIPPED], &["after sale.cancelled"]),
            (&[PAID, SHIPPED, CANCELLED], &["after sale.shipped"]),
            (&[PAID, REFUNDED, SHIPPED], &["after sale.refunded"]),
        ];
        for (page, expected) in cases {
            assert_finds(expected, |h| {
                [ship(), Cancel, Refund(Restock::No)].iter().for_each(|change| h.change_line(change).info());
                h.read_feed(5, page).ok();
            });
        }
    }

    #[test]
    fn events_follow_the_order_of_calls_that_do_not_overlap() {
        let reordered = &["against the order of the calls"][..];
        for (start_ns, end, expected) in
            [(5, End::Ok, &[][..]), (15, End::Info, &[]), (15, End::Ok, reordered)]
        {
            assert_finds(expected, |h| {
                buy_again(h, (0, 10), end);
                h.change_line(&ship()).during(start_ns, 20).ok();
                h.read_feed(5, &[PAID, SHIPPED, PAID_AGAIN, "end"]).during(30, 40).ok();
            });
        }
    }

    #[test]
    fn detects_readers_that_disagree_on_concurrent_calls() {
        assert_finds(&["where another saw"], |h| {
            buy_again(h, (0, 10), End::Ok);
            h.change_line(&ship()).during(0, 10).ok();
            h.read_feed(5, &[PAID, SHIPPED, PAID_AGAIN]).during(20, 30).ok();
            h.read_feed(6, &[PAID, PAID_AGAIN]).during(20, 30).ok();
        });
    }

    #[test]
    fn detects_a_refused_cursor_and_a_malformed_page() {
        for code in ["cursor_expired", "invalid_field"] {
            assert_finds(&["refused a cursor"], |h| h.read_feed(5, &[]).fail_with(code));
        }
        assert_finds(&["malformed"], |h| h.read_feed(5, &["a sale.paid p1/1-1"]).ok());
    }
}
