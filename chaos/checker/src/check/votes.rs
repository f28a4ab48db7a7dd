//! Checks that votes are linearizable: a read counts each buyer's last vote once.

use std::collections::BTreeMap;

use agora_clients::ItemId;
use agora_clients::model::{Feedback, Vote};

use super::Check;
use super::linear::Model;
use super::registers::{Parts, check_parts, operation};
use crate::history::{Action, Answer, Event};

struct Votes;

#[derive(Clone, Copy, Debug)]
enum Op {
    /// The client, its vote, and the returned counts.
    Given(u32, Vote, Option<(u64, u64)>),
    Seen(u64, u64),
}

fn count(votes: &BTreeMap<u32, Vote>) -> (u64, u64) {
    let up = votes.values().filter(|vote| **vote == Vote::Up).count() as u64;
    (up, votes.len() as u64 - up)
}

impl Model for Votes {
    /// Each client's current vote.
    type State = BTreeMap<u32, Vote>;
    type Op = Op;

    fn initial(&self) -> Self::State {
        BTreeMap::new()
    }

    fn step(&self, state: &Self::State, op: &Op) -> Option<Self::State> {
        match *op {
            Op::Given(client, vote, returned) => {
                let mut votes = state.clone();
                votes.insert(client, vote);
                returned.is_none_or(|returned| returned == count(&votes)).then_some(votes)
            }
            Op::Seen(..) => self.reads(state, op).then(|| state.clone()),
        }
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(op, Op::Seen(..))
    }

    fn reads(&self, state: &Self::State, op: &Op) -> bool {
        matches!(*op, Op::Seen(up, down) if count(state) == (up, down))
    }

    fn describe(&self, state: &Self::State) -> String {
        let (up, down) = count(state);
        format!("+{up} -{down}")
    }
}

pub(super) fn check(history: &[Event]) -> Check {
    let mut check =
        Check::new("votes", "votes are linearizable: reads see each buyer's last vote, counted once");
    let mut parts: Parts<ItemId, Op> = Parts::new();
    for (index, event) in history.iter().enumerate().filter(|(_, event)| event.is_possible()) {
        if let Action::GiveFeedback(vote) = event.action {
            let Ok(item) = event.key.parse() else { continue };
            let returned = match event.answer {
                Answer::Feedback(Feedback { thumbs_up, thumbs_down }) => Some((thumbs_up, thumbs_down)),
                _ => None,
            };
            let op = Op::Given(event.client, vote, returned);
            parts.entry(item).or_default().push(operation(index, event, op));
            continue;
        }
        for item in event.distinct_items() {
            let op = Op::Seen(item.thumbs_up, item.thumbs_down);
            parts.entry(item.item_id).or_default().push(operation(index, event, op));
        }
    }
    check_parts(&mut check, &Votes, history, &parts);
    check
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{History, item};

    fn violations(build: impl FnOnce(&mut History)) -> usize {
        let mut history = History::default();
        build(&mut history);
        check(&history.events()).violations.len()
    }

    #[test]
    fn accepts_counts_of_last_votes() {
        let wrong = violations(|h| {
            h.vote(1, item(1), Vote::Up).returning_thumbs(1, 0).ok();
            h.vote(2, item(1), Vote::Down).returning_thumbs(1, 1).ok();
            h.vote(1, item(1), Vote::Down).returning_thumbs(0, 2).ok();
            h.see_thumbs(3, item(1), 0, 2).ok();
        });
        assert_eq!(wrong, 0);
    }

    #[test]
    fn detects_a_duplicated_lost_or_stale_vote() {
        for (up, down) in [(2, 0), (0, 0), (0, 1)] {
            let wrong = violations(|h| {
                h.vote(1, item(1), Vote::Up).returning_thumbs(1, 0).ok();
                h.see_thumbs(2, item(1), up, down).ok();
            });
            assert_eq!(wrong, 1);
        }
    }

    #[test]
    fn vote_in_doubt_cannot_be_undone() {
        let with = |first: u64, then: u64| {
            violations(|h| {
                h.vote(1, item(1), Vote::Up).info();
                h.see_thumbs(2, item(1), first, 0).ok();
                h.see_thumbs(2, item(1), then, 0).ok();
            })
        };
        assert_eq!((with(0, 0), with(0, 1), with(1, 1), with(1, 0)), (0, 0, 0, 1));
    }
}
