//! The description of a workload, and the random values that its clients send.

use std::sync::Arc;

use agora_proto::common::ItemId;
use agora_proto::v1::product::Search;
use anyhow::Result;
use clap::ValueEnum;
use futures::{StreamExt, TryStreamExt, stream};
use rand::random_range;
use rand::seq::IndexedRandom;

/// The default size of an item name: the longest allowed, in ASCII.
pub const NAME_BYTES: usize = agora_proto::limits::ITEM_NAME_CHARS;
pub const NAME_BYTES_MAX: usize = 4 * NAME_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Target {
    /// The customer database nodes, bypassing the frontends.
    Customer,
    /// The product database nodes, bypassing the frontends.
    Product,
    /// The frontends, over REST.
    Rest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Op {
    /// Cart updates (customer, rest) or price updates (product), each durable on a majority before it is
    /// acknowledged.
    Write,
    /// Linearizable reads: of a cart (customer), of an item (product, rest).
    Read,
    /// Four reads for each write.
    Mixed,
    /// Searches by keyword (product, rest).
    Search,
    /// Browsing: search, and read items, seller ratings and the cart (rest).
    Browse,
    /// Buying: add a unit to the cart, read the cart, pay (rest).
    Checkout,
    /// Selling: list items, change prices, read own items (rest; product, without the reads).
    Listing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Keys {
    /// Client sessions, as Agora's own clients use: each call frees the record of the one before.
    Sessions,
    /// A random key for each call, as other clients send: the database keeps it for a day.
    Chosen,
}

impl Target {
    pub fn offers(self, op: Op) -> bool {
        match op {
            Op::Write | Op::Read | Op::Mixed => true,
            Op::Search | Op::Listing => self != Target::Customer,
            Op::Browse | Op::Checkout => self == Target::Rest,
        }
    }
}

impl Op {
    /// The kind of the next call: `Mixed` becomes a read or a write.
    pub fn draw(self) -> Op {
        match self {
            Op::Mixed if random_range(0..5) == 0 => Op::Write,
            Op::Mixed => Op::Read,
            op => op,
        }
    }
}

#[derive(Clone)]
pub struct Workload {
    pub target: Target,
    /// One that the target [offers](Target::offers).
    pub op: Op,
    pub keys: Keys,
    pub clients: usize,
    /// Connections to each database node, shared by the clients.
    pub connections: usize,
    /// The index of the only database node to call.
    pub only_node: Option<usize>,
    pub name_bytes: usize,
    /// Items shared by all product clients. Without it, each lists a few of its own.
    pub market: Option<Market>,
    /// Whether all buyers buy the same item.
    pub has_hot_item: bool,
}

impl Workload {
    pub fn writes(target: Target, clients: usize, connections: usize) -> Self {
        let (keys, only_node, market) = (Keys::Sessions, None, None);
        Workload {
            target,
            op: Op::Write,
            keys,
            clients,
            connections,
            only_node,
            name_bytes: NAME_BYTES,
            market,
            has_hot_item: false,
        }
    }
}

/// Runs setup calls, at most `limit` at a time.
pub async fn concurrently<T>(
    limit: usize,
    calls: impl Iterator<Item: Future<Output = Result<T>>>,
) -> Result<Vec<T>> {
    stream::iter(calls).buffer_unordered(limit).try_collect().await
}

/// A random name of this size. Beyond [`NAME_BYTES`] it uses multi-byte characters.
pub fn item_name(bytes: usize) -> String {
    const FIRST_OF_WIDTH: [char; 4] = ['a', 'à', '一', '𠀀'];
    let bytes = bytes.clamp(1, NAME_BYTES_MAX);
    let characters = bytes.min(NAME_BYTES);
    let character = |index| {
        let first = FIRST_OF_WIDTH[(bytes + index) / characters - 1];
        (first..).nth(random_range(0..16)).unwrap_or(first)
    };
    (0..characters).map(character).collect()
}

pub fn price_cents() -> u64 {
    random_range(100..10_000)
}

pub const PAGE: u32 = 20;
const OWN_CATEGORY: u32 = 77;
const OWN_WORDS: [&str; 8] = ["lamp", "desk", "tea", "book", "chair", "cup", "pen", "clock"];
const CATEGORIES: u32 = 1_000;
const WORDS: usize = 5_000;
const KEYWORDS_PER_ITEM: usize = 3;
/// From this size on, a word matches 120 items on average, and so in practice at least a page.
const FILLS_A_PAGE: usize = 120 * WORDS / KEYWORDS_PER_ITEM;

/// The items that a product client works on, all of one seller: a few of its own, or a large preloaded catalog.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_the_requested_size_within_the_character_limit() {
        for name_bytes in 1..=NAME_BYTES_MAX {
            let name = item_name(name_bytes);
            assert_eq!((name.len(), name.chars().count()), (name_bytes, name_bytes.min(32)), "{name}");
        }
    }
}
