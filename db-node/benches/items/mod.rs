//! Generates listings and price changes.

use agora_proto::common::{Idempotency, ItemId};
use agora_proto::v1::product::{self, ChangePrice, Condition, RegisterItem, command, response};
use rand::Rng;
use rand::rngs::StdRng;

pub const CATEGORIES: u32 = 1_000;
const SELLERS: u64 = 10_000;
const WORDS: u32 = 50_000;

/// All items of a category have one seller, so that an item's seller is known.
fn seller(category: u32) -> u64 {
    1 + u64::from(category) % SELLERS
}

/// Lists another item; `numbers` counts the items of each category.
pub fn register(random: &mut StdRng, numbers: &mut [u64]) -> command::Body {
    let category = random.random_range(0..CATEGORIES);
    let number = &mut numbers[category as usize];
    *number += 1;
    let keywords = (0..random.random_range(1..=4)).map(|_| format!("w{}", random.random_range(0..WORDS)));
    command::Body::RegisterItem(RegisterItem {
        seller_id: seller(category),
        name: format!("An item of the market {number}"),
        category,
        keywords: keywords.collect(),
        condition: Condition::New.into(),
        price_cents: random.random_range(1..100_000),
        quantity: random.random_range(1..100),
    })
}

/// Changes the price of one of the items.
pub fn change(random: &mut StdRng, numbers: &[u64]) -> command::Body {
    let mut categories = std::iter::repeat_with(|| random.random_range(0..CATEGORIES)).take(1 << 20);
    let category = categories.find(|category| numbers[*category as usize] > 0).expect("an item");
    let number = random.random_range(1..=numbers[category as usize]);
    command::Body::ChangePrice(ChangePrice {
        seller_id: seller(category),
        item: Some(ItemId { category, number }),
        price_cents: random.random_range(1..100_000),
    })
}

/// Gives a command a unique idempotency key.
pub fn keyed(at: u64, body: command::Body) -> product::Command {
    let at = at.to_be_bytes();
    let idempotency = Some(Idempotency::new("bench", &at, &[&at]));
    product::Command { idempotency, body: Some(body) }
}

/// Panics unless the listing or price change succeeded, so that refusals do not count as writes.
pub fn check(response: product::Response) {
    let is_done = matches!(response.body, Some(response::Body::ItemRegistered(_) | response::Body::Item(_)));
    assert!(is_done, "{response:?}");
}
