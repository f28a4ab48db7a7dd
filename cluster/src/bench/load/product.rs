//! Load on the product database: writes change prices, reads look at items, searches find them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_db_client::{CallError, Database, Options, Product};
use agora_process::ClusterFile;
use agora_proto::common::{Idempotency, ItemId};
use agora_proto::product::{
    ChangePrice, Command, Condition, GetItems, Query, RegisterItem, Response, Search, command, query,
    response,
};
use anyhow::{Context, bail};
use futures::{StreamExt, TryStreamExt, stream};
use rand::Rng;
use rand::seq::IndexedRandom;

use super::found::Found;
use super::{Market, Miss, Next, Wares, Ways};
use crate::access::Access;

pub(super) const DEADLINE: Duration = Duration::from_secs(10);
const PREPARED_AT_A_TIME: usize = 64;
/// Items of each client.
const ITEMS: usize = 4;
const CATEGORY: u32 = 77;
const KEYWORDS: [&str; 8] = ["lamp", "desk", "tea", "book", "chair", "cup", "pen", "clock"];
/// As many as a page of a shop window shows.
pub(super) const PAGE: u32 = 20;

/// A seller with a few items, or with a whole market.
#[derive(Clone)]
pub(crate) struct ProductClient {
    database: Database<Product>,
    seller_id: u64,
    items: Vec<ItemId>,
    /// Those of its items.
    keywords: Vec<String>,
    wares: Wares,
}

impl std::fmt::Debug for ProductClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProductClient").field("items", &self.items).finish_non_exhaustive()
    }
}

/// A connection to each of the nodes that are to be called.
pub(super) fn connect(file: &ClusterFile, ways: &Ways) -> anyhow::Result<Database<Product>> {
    let nodes = file.product.iter().map(|node| (node.name.clone(), node.address)).collect();
    let options = Options { only_node: ways.only_node, ..Options::default() };
    let dialer = Access::of(file)?.dialer(agora_process::Role::Product);
    Ok(Database::<Product>::connect_with(nodes, options, dialer).patient())
}

pub(crate) async fn prepare(
    file: &ClusterFile,
    clients: usize,
    wares: Wares,
    ways: &Ways,
) -> anyhow::Result<Vec<ProductClient>> {
    let databases: Arc<[_]> = (0..ways.connections).map(|_| connect(file, ways)).collect::<Result<_, _>>()?;
    let prepared = stream::iter(0..clients).map(|index| {
        let (databases, wares) = (Arc::clone(&databases), wares.clone());
        async move {
            let database = databases.get(index % databases.len().max(1)).context("no connection")?.clone();
            ProductClient::open(database, wares).await
        }
    });
    prepared.buffer_unordered(PREPARED_AT_A_TIME).try_collect().await
}

impl ProductClient {
    async fn open(database: Database<Product>, wares: Wares) -> anyhow::Result<Self> {
        let (items, keywords) = (Vec::new(), Vec::new());
        if let Some(Market { seller_id, .. }) = wares.market {
            return Ok(ProductClient { database, seller_id, items, keywords, wares });
        }
        let seller_id = rand::rng().random_range(1..u64::MAX / 2);
        let mut client = ProductClient { database, seller_id, items, keywords, wares };
        for _ in 0..ITEMS {
            let item = client.new_item();
            client.keywords.extend(item.keywords.clone());
            let response = client.execute(command::Body::RegisterItem(item)).await?;
            let Some(response::Body::ItemRegistered(item)) = response.body else {
                bail!("no item was registered")
            };
            client.items.push(item.id.context("an item without an id")?);
        }
        Ok(client)
    }

    fn new_item(&self) -> RegisterItem {
        RegisterItem {
            seller_id: self.seller_id,
            name: self.wares.name(),
            category: CATEGORY,
            keywords: vec![word().into(), word().into()],
            condition: Condition::New.into(),
            price_cents: price(),
            quantity: 1_000,
        }
    }

    pub async fn call(&mut self, next: Next) -> Result<(), Miss> {
        match next {
            Next::Write => {
                let body = ChangePrice { seller_id: self.seller_id, item: self.item(), price_cents: price() };
                check(self.execute(command::Body::ChangePrice(body)).await?, |body| {
                    matches!(body, response::Body::Item(_))
                })
            }
            Next::Read => {
                let question = query::Body::GetItems(GetItems { ids: self.item().into_iter().collect() });
                check(
                    self.query(question).await?,
                    |body| matches!(body, response::Body::Items(items) if items.items.len() == 1),
                )
            }
            Next::Search => {
                let (search, least) = self.search();
                let query = Query { body: Some(query::Body::Search(search)) };
                match self.database.query_as(&query, Instant::now() + DEADLINE).await? {
                    Found { page: Some(page), .. } if page.items < least => {
                        Err(Miss::new("too few search results"))
                    }
                    Found { page: Some(page), .. } if page.items <= PAGE as usize => Ok(()),
                    Found { refusal: Some(refusal), .. } => Err(Miss::new(refusal.code().as_str_name())),
                    Found { .. } => Err(Miss::new("unexpected response")),
                }
            }
            Next::List | Next::Own => {
                check(self.execute(command::Body::RegisterItem(self.new_item())).await?, |body| {
                    matches!(body, response::Body::ItemRegistered(_))
                })
            }
            Next::Cart | Next::Rating | Next::Checkout => Err(next.not_offered()),
        }
    }

    /// A search, and how many items it is sure to find.
    fn search(&self) -> (Search, usize) {
        if let Some(market) = &self.wares.market {
            return market.search();
        }
        let keywords = self.keywords.choose(&mut rand::rng()).cloned().into_iter().collect();
        (Search { category: Some(CATEGORY), keywords, limit: PAGE, after: None }, 1)
    }

    fn item(&self) -> Option<ItemId> {
        if let Some(market) = &self.wares.market {
            return market.item();
        }
        let index = rand::rng().random_range(0..self.items.len().max(1));
        self.items.get(index).copied()
    }

    async fn execute(&self, body: command::Body) -> Result<Response, CallError> {
        self.database.execute_once(&keyed(body), 0, Instant::now() + DEADLINE).await
    }

    async fn query(&self, body: query::Body) -> Result<Response, CallError> {
        self.database.query(&Query { body: Some(body) }, Instant::now() + DEADLINE).await
    }
}

/// The command with an idempotency key of its own.
pub(super) fn keyed(body: command::Body) -> Command {
    // Not a UUID: for each of those the system would be called.
    let key: [u8; 16] = rand::rng().random();
    Command { idempotency: Some(Idempotency::new("load", &key, &[&key])), body: Some(body) }
}

fn word() -> &'static str {
    KEYWORDS.get(rand::rng().random_range(0..KEYWORDS.len())).copied().unwrap_or("lamp")
}

pub(super) fn price() -> u64 {
    rand::rng().random_range(100..10_000)
}

fn check(response: Response, expected: impl Fn(&response::Body) -> bool) -> Result<(), Miss> {
    match response.body {
        Some(response::Body::Refusal(refusal)) => Err(Miss::new(refusal.code().as_str_name())),
        Some(body) if expected(&body) => Ok(()),
        _ => Err(Miss::new("unexpected response")),
    }
}
