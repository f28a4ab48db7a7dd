//! The items that a product client works on: a few of its own, or a large preloaded catalog.

use std::sync::Arc;

use agora_proto::common::ItemId;
use agora_proto::product::Search;
use rand::random_range;
use rand::seq::IndexedRandom;

pub const PAGE: u32 = 20;
const OWN_CATEGORY: u32 = 77;
const OWN_WORDS: [&str; 8] = ["lamp", "desk", "tea", "book", "chair", "cup", "pen", "clock"];
const CATEGORIES: u32 = 1_000;
const WORDS: usize = 5_000;
const KEYWORDS_PER_ITEM: usize = 3;
/// From this size on, a word matches 120 items on average, and so in practice at least a page.
const FILLS_A_PAGE: usize = 120 * WORDS / KEYWORDS_PER_ITEM;

/// The items of one seller.
#[derive(Clone)]
pub struct Market {
    pub seller_id: u64,
    pub items: Arc<[ItemId]>,
    /// The keywords of a client's own items. Empty for a preloaded catalog.
    pub own_keywords: Vec<String>,
}

impl Market {
    pub fn item(&self) -> Option<ItemId> {
        self.items.choose(&mut rand::rng()).copied()
    }

    /// A random search, and the number of results that it must at least have.
    pub fn search(&self) -> (Search, usize) {
        let search = |category, keywords| Search { category, keywords, limit: PAGE, after: None };
        if let Some(keyword) = self.own_keywords.choose(&mut rand::rng()) {
            return (search(Some(OWN_CATEGORY), vec![keyword.clone()]), 1);
        }
        let category = rand::random_bool(0.5).then(|| random_range(0..CATEGORIES));
        let least = if category.is_none() && self.items.len() >= FILLS_A_PAGE { PAGE as usize } else { 0 };
        (search(category, words(2)), least)
    }
}

/// A category and keywords.
pub type Tags = (u32, Vec<String>);

pub fn own_tags() -> Tags {
    (OWN_CATEGORY, (0..2).map(|_| OWN_WORDS[random_range(0..OWN_WORDS.len())].to_owned()).collect())
}

pub fn preloaded_tags() -> Tags {
    (random_range(0..CATEGORIES), words(KEYWORDS_PER_ITEM))
}

fn words(count: usize) -> Vec<String> {
    (0..count).map(|_| format!("word{}", random_range(0..WORDS))).collect()
}
