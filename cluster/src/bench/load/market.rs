//! A market of many items, from which all clients of a load choose: what a database that has been used for long looks like.

use std::sync::Arc;
use std::time::Instant;

use agora_db_client::{Database, Product};
use agora_process::ClusterFile;
use agora_proto::common::ItemId;
use agora_proto::product::{Condition, RegisterItem, Search, command, response};
use anyhow::bail;
use futures::{StreamExt, TryStreamExt, stream};
use rand::Rng;
use uuid::Uuid;

use super::Ways;
use super::product::{DEADLINE, PAGE, connect, keyed, price};

/// Enough to fill the log entries of the leader, and far from the calls that it takes at a time.
const LISTED_AT_A_TIME: usize = 1024;
const CATEGORIES: u32 = 1_000;
const WORDS: u32 = 5_000;
const KEYWORDS: usize = 3;
/// Among so many items a word is had by 120 on average; that one is had by fewer than a page shows does not happen.
const FILLS_A_PAGE: usize = 120 * WORDS as usize / KEYWORDS;

/// What is on sale, by one seller. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Market {
    pub(super) seller_id: u64,
    items: Arc<[ItemId]>,
}

impl Market {
    /// Puts so many items on sale. Tells `listed` of each.
    ///
    /// # Errors
    /// The database does not take one.
    pub async fn fill(
        file: &ClusterFile,
        items: usize,
        ways: &Ways,
        listed: impl Fn() + Sync,
    ) -> anyhow::Result<Market> {
        let database = connect(file, ways)?;
        let seller_id = rand::rng().random_range(1..u64::MAX / 2);
        let (database, listed) = (&database, &listed);
        let registered = stream::iter(0..items).map(|_| async move {
            let id = list(database, seller_id).await?;
            listed();
            anyhow::Ok(id)
        });
        let items: Vec<_> = registered.buffer_unordered(LISTED_AT_A_TIME).try_collect().await?;
        if items.is_empty() {
            bail!("at least one item is required");
        }
        Ok(Market { seller_id, items: items.into() })
    }

    /// How many items it has.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Any one of the items.
    pub fn item(&self) -> Option<ItemId> {
        self.items.get(rand::rng().random_range(0..self.items.len())).copied()
    }

    /// What a buyer may look for: two words, in one category or everywhere. And how many items that is sure to find.
    pub fn search(&self) -> (Search, usize) {
        let mut random = rand::rng();
        let category = random.random_bool(0.5).then(|| random.random_range(0..CATEGORIES));
        let keywords = vec![word(&mut random), word(&mut random)];
        let least = if category.is_none() && self.len() >= FILLS_A_PAGE { PAGE as usize } else { 0 };
        (Search { category, keywords, limit: PAGE, after: None }, least)
    }
}

fn word(random: &mut impl Rng) -> String {
    format!("word{}", random.random_range(0..WORDS))
}

async fn list(database: &Database<Product>, seller_id: u64) -> anyhow::Result<ItemId> {
    let item = {
        let mut random = rand::rng();
        RegisterItem {
            seller_id,
            name: Uuid::new_v4().simple().to_string(),
            category: random.random_range(0..CATEGORIES),
            keywords: (0..KEYWORDS).map(|_| word(&mut random)).collect(),
            condition: Condition::New.into(),
            price_cents: price(),
            quantity: 1_000,
        }
    };
    let command = keyed(command::Body::RegisterItem(item));
    match database.execute_once(&command, 0, Instant::now() + DEADLINE).await?.body {
        Some(response::Body::ItemRegistered(item)) if item.id.is_some() => Ok(item.id.unwrap_or_default()),
        other => bail!("no item was registered: {other:?}"),
    }
}
