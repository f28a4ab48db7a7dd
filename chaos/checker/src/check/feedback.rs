//! Checks the final counters: each buyer's last vote counts once for the item and its seller, and sellers'
//! units sold match the purchases.

use std::collections::{BTreeSet, HashMap};

use agora_clients::ItemId;
use agora_clients::model::Vote;

use super::Check;
use super::range::Range;
use crate::history::{Action, Event};
use crate::readings::{Readings, SellerReading};

/// One buyer's possible final votes on one item.
#[derive(Debug, Default)]
struct FinalVote<'a> {
    last: Option<Vote>,
    in_doubt: Vec<Vote>,
    events: Vec<&'a Event>,
}

pub(super) fn check(history: &[Event], readings: &Readings) -> Check {
    let mut check =
        Check::new("feedback", "each buyer's last vote counts once; sellers' units sold match purchases");
    let votes = votes(history);
    for (seller, reading) in &readings.sellers {
        for item in &reading.items {
            let (mut up, mut down) = (Range::default(), Range::default());
            let mut events: Vec<&Event> = Vec::new();
            for final_vote in votes.get(&item.item_id).into_iter().flat_map(HashMap::values) {
                count(&mut up, final_vote, Vote::Up);
                count(&mut down, final_vote, Vote::Down);
                events.extend(&final_vote.events);
            }
            let valid = up.contains(item.thumbs_up) && down.contains(item.thumbs_down);
            let what = || {
                format!(
                    "{} has +{} -{}, expected +{up} -{down}",
                    item.item_id, item.thumbs_up, item.thumbs_down
                )
            };
            check.require(valid, what, events);
        }
        rating(&mut check, history, *seller, reading, readings);
    }
    check
}

fn votes(history: &[Event]) -> HashMap<ItemId, HashMap<u32, FinalVote<'_>>> {
    let mut votes: HashMap<ItemId, HashMap<u32, FinalVote<'_>>> = HashMap::new();
    for event in history.iter().filter(|event| event.is_possible()) {
        let (Action::GiveFeedback(vote), Ok(item)) = (&event.action, event.key.parse()) else { continue };
        let final_vote = votes.entry(item).or_default().entry(event.client).or_default();
        final_vote.events.push(event);
        if event.is_ok() {
            final_vote.last = Some(*vote);
        } else {
            final_vote.in_doubt.push(*vote);
        }
    }
    votes
}

fn count(range: &mut Range, final_vote: &FinalVote<'_>, vote: Vote) {
    let is_last = final_vote.last == Some(vote);
    if is_last && final_vote.in_doubt.iter().all(|doubt| *doubt == vote) {
        range.add(1);
    } else if is_last || final_vote.in_doubt.contains(&vote) {
        range.add_optional(1);
    }
}

fn rating(check: &mut Check, history: &[Event], seller: u64, reading: &SellerReading, readings: &Readings) {
    let own: BTreeSet<ItemId> = reading.items.iter().map(|item| item.item_id).collect();
    let voted = |event: &&Event| {
        matches!(event.action, Action::GiveFeedback(_))
            && event.key.parse().is_ok_and(|item| own.contains(&item))
    };
    let purchased = |event: &&Event| match &event.action {
        Action::MakePurchase(cart) => cart.iter().any(|line| own.contains(&line.item_id)),
        _ => false,
    };
    let rating = &reading.rating;
    let up: u64 = reading.items.iter().map(|item| item.thumbs_up).sum();
    let down: u64 = reading.items.iter().map(|item| item.thumbs_down).sum();
    let votes = || {
        format!(
            "seller {seller} has +{} -{}, but its items +{up} -{down}",
            rating.thumbs_up, rating.thumbs_down
        )
    };
    check.require((rating.thumbs_up, rating.thumbs_down) == (up, down), votes, history.iter().filter(voted));

    let lines = readings.purchases.values().flatten().flat_map(|purchase| &purchase.lines);
    let bought: u64 =
        lines.filter(|line| own.contains(&line.item_id)).map(|line| u64::from(line.quantity)).sum();
    let sold = || {
        format!(
            "seller {seller} has sold {} units, but buyers have bought {bought} of its items",
            rating.items_sold
        )
    };
    check.require(rating.items_sold == bought, sold, history.iter().filter(purchased));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{History, item, purchase, seen, seller};

    /// One up vote, one vote changed from up to down, and a purchase of two units.
    fn valid_run() -> (History, Readings) {
        let mut history = History::default();
        history.vote(1, item(1), Vote::Up).ok();
        history.vote(2, item(1), Vote::Up).ok();
        history.vote(2, item(1), Vote::Down).ok();
        history.vote(2, item(1), Vote::Up).fail();
        let mut lamp = seen(item(1), "lamp", 200, 8);
        (lamp.thumbs_up, lamp.thumbs_down) = (1, 1);
        let mut reading = seller(100, vec![lamp]);
        (reading.rating.thumbs_up, reading.rating.thumbs_down, reading.rating.items_sold) = (1, 1, 2);
        let readings = Readings {
            sellers: [(100, reading)].into(),
            purchases: [(200, vec![purchase("p1", &[(item(1), 200, 2)])])].into(),
            ..Readings::default()
        };
        (history, readings)
    }

    fn violations(change: impl FnOnce(&mut History, &mut SellerReading)) -> usize {
        let (mut history, mut readings) = valid_run();
        change(&mut history, readings.sellers.get_mut(&100).unwrap());
        check(&history.events(), &readings).violations.len()
    }

    #[test]
    fn accepts_matching_counters() {
        assert_eq!(violations(|_, _| {}), 0);
    }

    #[test]
    fn detects_a_vote_that_counts_twice_or_not_at_all() {
        let with = |up: u64| {
            violations(|_, reading| {
                reading.items[0].thumbs_up = up;
                reading.rating.thumbs_up = up;
            })
        };
        assert_eq!((with(0), with(2)), (1, 1));
    }

    #[test]
    fn vote_in_doubt_may_count_or_not() {
        let with = |up: u64, down: u64| {
            violations(|history, reading| {
                history.vote(2, item(1), Vote::Up).info();
                (reading.items[0].thumbs_up, reading.items[0].thumbs_down) = (up, down);
                (reading.rating.thumbs_up, reading.rating.thumbs_down) = (up, down);
            })
        };
        assert_eq!((with(1, 1), with(2, 0), with(3, 0)), (0, 0, 1));
    }

    #[test]
    fn evidence_is_limited_to_the_sellers_items() {
        let (mut history, mut readings) = valid_run();
        history.vote(1, item(2), Vote::Up).ok();
        history.buy(1, &[(item(1), 2)], &purchase("p1", &[(item(1), 200, 2)])).ok();
        history.buy(1, &[(item(2), 2)], &purchase("p2", &[(item(2), 200, 2)])).ok();
        let events = history.events();
        let rating = &mut readings.sellers.get_mut(&100).unwrap().rating;
        (rating.thumbs_up, rating.items_sold) = (7, 1);
        let wrong = check(&events, &readings).violations;
        let evidence: Vec<&[Event]> = wrong.iter().map(|wrong| wrong.evidence.as_slice()).collect();
        assert_eq!(evidence, [&events[..4], &events[5..6]]);
    }

    #[test]
    fn detects_seller_counters_that_differ_from_the_items() {
        assert_eq!(violations(|_, reading| reading.rating.thumbs_up += 1), 1);
        assert_eq!(violations(|_, reading| reading.rating.items_sold -= 1), 1);
    }
}
