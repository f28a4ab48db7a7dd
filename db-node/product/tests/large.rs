//! Search against a full scan, with short, sparse and dense posting lists.
//!
//! A bulk-loaded index may differ in representation from one built by commands, so both are checked.

use std::cmp::Reverse;

use agora_machine::StateMachine;
use agora_proto::v1::product::command::Body as Do;
use agora_proto::v1::product::*;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use crate::common::{Shop, shoe};

const ITEMS: usize = 70_000;
/// Each word with its inverse frequency.
const WORDS: [(&str, u32); 7] =
    [("most", 2), ("many", 14), ("some", 40), ("few", 120), ("scarce", 450), ("rare", 700), ("odd", 5000)];
/// Each category with its weight.
const CATEGORIES: [(u32, u32); 5] = [(1, 700), (2, 100), (1 + (1 << 15), 100), (1 + (1 << 16), 97), (9, 3)];
const SEARCHES: usize = 150;

/// A shop, a reloaded copy, and their items in creation order.
struct Shops {
    both: [Shop; 2],
    items: Vec<Item>,
    random: StdRng,
}

impl Shops {
    fn filled(mut random: StdRng) -> Shops {
        let mut grown = Shop::default();
        let register = |number| {
            let words = WORDS.iter().filter(|(_, one_of)| random.random_ratio(1, *one_of));
            let keywords = words.map(|(word, _)| (*word).to_string()).take(5).collect();
            let category = any_category(&mut random);
            let id =
                grown.register(RegisterItem { name: format!("{number}"), category, keywords, ..shoe() }).id;
            grown.item(id.expect("an id")).expect("an item")
        };
        let items = (0..ITEMS).map(register).collect();
        Shops { both: [grown, Shop::default()], items, random }
    }

    fn reload(&mut self) {
        let grown = &self.both[0];
        self.both[1] = Shop { db: StateMachine::load(grown.db.records()).expect("a state"), ..*grown };
    }

    /// Sells out this share of the items and restocks the others.
    fn sell_out(&mut self, percent: u32) {
        for item in &mut self.items {
            let quantity = u64::from(!self.random.random_ratio(percent, 100)) * shoe().quantity;
            let delta = quantity as i64 - std::mem::replace(&mut item.quantity, quantity) as i64;
            if delta != 0 {
                for shop in &mut self.both {
                    shop.run(Do::UpdateUnits(UpdateUnits { seller_id: 1, item: item.id, delta }));
                }
            }
        }
    }

    /// All results, each with its cursor.
    fn expected(&self, search: &Search) -> Vec<(SearchCursor, &Item)> {
        let mut expected = Vec::new();
        for (item, created) in self.items.iter().zip(1..) {
            let is_in_category = search.category.is_none_or(|it| item.id.is_some_and(|id| id.category == it));
            if item.quantity > 0 && is_in_category {
                let matched =
                    search.keywords.iter().filter(|word| item.keywords.contains(word)).count() as u32;
                if matched > 0 || search.keywords.is_empty() {
                    expected.push((SearchCursor { matched, created }, item));
                }
            }
        }
        expected.sort_by_key(|(place, _)| Reverse((place.matched, place.created)));
        expected
    }

    /// Checks the first page, the last, a random one, and those where the number of matches drops.
    fn check(&mut self) {
        assert!(self.both[0].db.indexes().eq(self.both[1].db.indexes()));
        for _ in 0..SEARCHES {
            let mut keywords = WORDS.map(|(word, _)| word.to_string()).to_vec();
            keywords.shuffle(&mut self.random);
            keywords.truncate([0, 1, 1, 2, 2, 2, 3, 5][self.random.random_range(0..8)]);
            let category = self.random.random_bool(0.6).then(|| CATEGORIES[self.random.random_range(0..5)].0);
            let (limit, anywhere) = (self.random.random_range(1..=100), self.random.random_range(0..ITEMS));
            let search = Search { category, keywords, limit: limit as u32, after: None };
            let expected = self.expected(&search);
            let tiers =
                (1..expected.len()).filter(|at| expected[at - 1].0.matched != expected[*at].0.matched);
            for around in tiers.chain([0, expected.len(), anywhere % (expected.len() + 1)]) {
                let from = around.saturating_sub(limit / 2);
                let to = expected.len().min(from + limit);
                let search =
                    Search { after: expected[..from].last().map(|(place, _)| *place), ..search.clone() };
                for shop in &self.both {
                    let page = shop.page(search.clone());
                    assert!(
                        page.items.iter().eq(expected[from..to].iter().map(|(_, item)| *item)),
                        "{search:?}"
                    );
                    assert_eq!(
                        page.next_search,
                        (to < expected.len()).then(|| expected[to - 1].0),
                        "{search:?}"
                    );
                }
            }
        }
    }
}

fn any_category(random: &mut StdRng) -> u32 {
    CATEGORIES.choose_weighted(random, |(_, share)| *share).expect("a category").0
}

#[test]
#[ignore = "slow"]
fn search_agrees_with_a_scan_as_items_sell_out_and_restock() {
    let seed =
        std::env::var("AGORA_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().expect("a seed"));
    println!("AGORA_SEED={seed}");
    let mut shops = Shops::filled(StdRng::seed_from_u64(seed));
    for sold_out in [45, 95, 0] {
        shops.reload();
        shops.check();
        shops.sell_out(sold_out);
        shops.check();
    }
}
