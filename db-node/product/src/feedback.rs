//! Feedback: one vote per buyer and item, counted for the item and for its seller.

use agora_proto::common::Refusal;
use agora_proto::v1::product::{self as proto, response::Body};

use crate::bounds::VOTES_MAX;
use crate::items::not_found;
use crate::rows::item::ItemKey;
use crate::rows::rating::{Rating, Vote};
use crate::state::ProductDb;
use crate::validate;

impl ProductDb {
    /// Records the buyer's vote, replacing any earlier one.
    pub(crate) fn give_feedback(&mut self, buyer: u64, key: ItemKey, vote: i32) -> Result<Body, Refusal> {
        let vote = match proto::Vote::try_from(vote) {
            Ok(proto::Vote::Up) => Vote::Up,
            Ok(proto::Vote::Down) => Vote::Down,
            Ok(proto::Vote::Unspecified) | Err(_) => {
                return Err(Refusal::field("vote", "must be up or down"));
            }
        };
        self.shown(key).ok_or_else(|| not_found(key))?;
        if self.votes.len() >= VOTES_MAX && !self.votes.contains_key(&(key, buyer)) {
            return Err(validate::full("votes"));
        }
        self.set_vote(buyer, key, Some(vote));
        let item = self.shown(key).ok_or_else(|| not_found(key))?;
        Ok(Body::Feedback(proto::Feedback { thumbs_up: item.thumbs_up, thumbs_down: item.thumbs_down }))
    }

    pub(crate) fn set_vote(&mut self, buyer: u64, key: ItemKey, vote: Option<Vote>) {
        let previous = self.votes.get(&(key, buyer)).copied();
        let Some(seller) = self.items.get(&key).map(|item| item.seller).filter(|_| previous != vote) else {
            return;
        };
        let recount = |up: &mut u64, down: &mut u64| {
            if let Some(previous) = previous {
                let count = previous.count(up, down);
                *count = count.saturating_sub(1);
            }
            if let Some(vote) = vote {
                *vote.count(up, down) += 1;
            }
        };
        match vote {
            Some(vote) => _ = self.votes.insert((key, buyer), vote),
            None => _ = self.votes.remove(&(key, buyer)),
        }
        self.items.update(&key, |item| recount(&mut item.thumbs_up, &mut item.thumbs_down));
        self.update_rating(seller, |rating| recount(&mut rating.thumbs_up, &mut rating.thumbs_down));
    }

    pub(crate) fn update_rating(&mut self, seller: u64, change: impl FnOnce(&mut Rating)) {
        let mut rating = self.sellers.get(&seller).copied().unwrap_or_default();
        change(&mut rating);
        self.sellers.insert(seller, rating);
    }

    /// All zero for an unknown seller.
    pub(crate) fn seller_rating(&self, seller: u64) -> Body {
        let Rating { thumbs_up, thumbs_down, items_sold } =
            self.sellers.get(&seller).copied().unwrap_or_default();
        Body::SellerRating(proto::SellerRating { seller_id: seller, thumbs_up, thumbs_down, items_sold })
    }

    /// Deletes up to `most` rows of removed items without reserved units, and of their votes. Ratings are
    /// kept.
    pub(crate) fn sweep_removed(&mut self, most: usize) {
        let mut left = most;
        while left > 0 {
            let Some(key) = self.removed.get_min().copied() else { return };
            let votes = self.votes.range((key, u64::MIN)..=(key, u64::MAX)).take(left);
            let votes: Vec<_> = votes.map(|(vote, _)| *vote).collect();
            left -= votes.len();
            votes.iter().for_each(|vote| {
                self.votes.remove(vote);
            });
            if left > 0 {
                self.items.remove(&key);
                self.removed.remove(&key);
                left -= 1;
            }
        }
    }
}
