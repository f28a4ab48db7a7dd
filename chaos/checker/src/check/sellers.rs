//! Checks that a seller's list has every acknowledged item not yet removed, including sold-out ones, and that
//! units sold decrease only by restocks.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use agora_clients::ItemId;

use super::Check;
use super::restocks::Restocks;
use crate::history::{Action, Answer, Event, LISTED_MAX};

pub(super) fn check(history: &[Event]) -> Check {
    let mut check = Check::new(
        "sellers",
        "a seller's list has every item that was put on sale and not removed; only restocks lower units sold",
    );
    lists(&mut check, history);
    ratings(&mut check, history);
    check
}

#[derive(Default)]
struct Seller<'a> {
    /// Registered items, with their registration events.
    items: Vec<(ItemId, &'a Event)>,
    lists: Vec<&'a Event>,
}

fn lists(check: &mut Check, history: &[Event]) {
    let mut sellers: BTreeMap<&str, Seller<'_>> = BTreeMap::new();
    // When each item may have been removed, at the earliest.
    let mut removed: HashMap<ItemId, u64> = HashMap::new();
    for event in history.iter().filter(|event| event.is_possible()) {
        match (&event.action, &event.answer) {
            (Action::AddItem(_), Answer::Registered(item)) => {
                sellers.entry(&event.key).or_default().items.push((item.item_id, event));
            }
            (Action::ListItems, Answer::Items(_)) => sellers.entry(&event.key).or_default().lists.push(event),
            (Action::RemoveItem, _) => {
                let Some(item) = event.item() else { continue };
                let from = removed.entry(item).or_insert(u64::MAX);
                *from = event.start_ns.min(*from);
            }
            _ => {}
        }
    }
    let removed_at = |item: &ItemId| removed.get(item).copied().unwrap_or(u64::MAX);
    for Seller { mut items, mut lists } in sellers.into_values() {
        items.sort_by_key(|(_, event)| event.end_ns);
        lists.sort_by_key(|event| event.start_ns);
        let mut items = items.into_iter().peekable();
        let mut present: BTreeMap<ItemId, &Event> = BTreeMap::new();
        for list in lists {
            present.extend(std::iter::from_fn(|| {
                items.next_if(|(_, event)| event.end_ns < Some(list.start_ns))
            }));
            present.retain(|item, _| removed_at(item) > list.start_ns);
            let missing =
                present.iter().filter(|(item, _)| list.end_ns.is_some_and(|end| removed_at(item) > end));
            let missing = first_missing(list, missing.map(|(item, event)| (*item, *event)));
            let what = || {
                let item = missing.map(|(item, _)| item.to_string()).unwrap_or_default();
                format!("{item} was put on sale and not removed, and is not on its seller's list")
            };
            check.require(missing.is_none(), what, missing.map(|(_, event)| event).into_iter().chain([list]));
        }
    }
}

/// The first item of `due` that the list lacks. Both are ordered by id.
fn first_missing<'a>(
    list: &Event,
    mut due: impl Iterator<Item = (ItemId, &'a Event)>,
) -> Option<(ItemId, &'a Event)> {
    let shown: BTreeSet<ItemId> = list.items_seen().iter().map(|item| item.item_id).collect();
    // Items beyond a full page may be on the next one.
    let is_full = shown.len() >= LISTED_MAX as usize;
    let last = shown.last().filter(|_| is_full);
    due.find(|(item, _)| !shown.contains(item) && last.is_none_or(|last| item < last))
}

fn ratings(check: &mut Check, history: &[Event]) {
    let mut sellers: BTreeMap<u64, Vec<(u64, &Event)>> = BTreeMap::new();
    for event in history.iter().filter(|event| event.is_ok()) {
        if let Answer::Rating(rating) = &event.answer {
            sellers.entry(rating.seller_id).or_default().push((rating.items_sold, event));
        }
    }
    let restocks = Restocks::by(history, |line| line.seller_id);
    for (seller, mut reads) in sellers {
        // Bounds on the units ever sold, which never decrease.
        let at_least = |(sold, event): (u64, &Event)| sold.saturating_add(restocks.fewest(event, &seller));
        let at_most = |(sold, event): (u64, &Event)| sold.saturating_add(restocks.most(event, &seller));
        let mut ended = reads.clone();
        ended.sort_by_key(|(_, event)| event.end_ns);
        reads.sort_by_key(|(_, event)| event.start_ns);
        let mut ended = ended.into_iter().peekable();
        // The read with the highest lower bound that ended before the current read began.
        let mut most: Option<(u64, &Event)> = None;
        for (sold, event) in reads {
            while let Some(before) = ended.next_if(|(_, before)| before.end_ns < Some(event.start_ns)) {
                most = most.filter(|most| at_least(*most) >= at_least(before)).or(Some(before));
            }
            let fell = most.filter(|most| at_least(*most) > at_most((sold, event)));
            let what = || {
                format!("seller {seller} had sold {} units, and then {sold}", most.unwrap_or((0, event)).0)
            };
            check.require(fell.is_none(), what, fell.map(|(_, before)| before).into_iter().chain([event]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{History, item};

    fn violations(build: impl FnOnce(&mut History)) -> Vec<String> {
        let mut history = History::default();
        build(&mut history);
        check(&history.events()).violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn detects_a_list_without_an_acknowledged_item() {
        let wrong = violations(|h| {
            h.add_item(0, item(1), "lamp", 100, 0).ok();
            h.add_item(0, item(2), "cup", 100, 5).ok();
            h.list_items(0, &[item(2)]).ok();
        });
        assert_eq!(wrong, ["1-1 was put on sale and not removed, and is not on its seller's list"]);
    }

    #[test]
    fn pending_removed_and_foreign_items_may_be_missing() {
        let wrong = violations(|h| {
            h.add_item(0, item(1), "lamp", 100, 5).ok();
            h.remove_item(0, item(1)).info();
            h.add_item(0, item(2), "cup", 100, 5).ok();
            h.add_item(7, item(3), "book", 100, 5).ok();
            h.add_item(0, item(4), "chair", 100, 5).during(0, 20).ok();
            h.remove_item(0, item(2)).during(15, 30).ok();
            h.list_items(0, &[]).during(10, 20).ok();
            h.list_items(0, &[item(4)]).during(40, 50).ok();
        });
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn a_full_page_has_all_items_up_to_its_last() {
        let listed = |skipped: u64| {
            violations(|h| {
                (1..=150).for_each(|n| h.add_item(0, item(n), "lamp", 100, 5).ok());
                let page: Vec<ItemId> = (1..=150).filter(|n| *n != skipped).map(item).take(100).collect();
                h.list_items(0, &page).ok();
            })
        };
        assert_eq!((listed(50).len(), listed(120).len()), (1, 0));
    }

    #[test]
    fn detects_decreasing_sales_unless_reads_overlap() {
        let then = |start, end| {
            violations(|h| {
                h.see_sold(1, 100, 9).during(100, 200).ok();
                h.see_sold(2, 100, 3).during(start, end).ok();
                h.see_sold(2, 101, 0).ok();
            })
        };
        assert_eq!(then(201, 210), ["seller 100 had sold 9 units, and then 3"]);
        assert_eq!(then(150, 210), [""; 0]);
    }
}
