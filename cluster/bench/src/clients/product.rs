//! A client of the product database: it lists items, changes prices, reads and searches.

use agora_db_client::{CallError, Database, Product, Schema};
use agora_proto::common::{Idempotency, ItemId};
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::{
    ChangePrice, Command, Condition, GetItems, Query, RegisterItem, Response, command, query,
};
use agora_runtime::ClusterConfig;
use agora_workload::unique_name;
use anyhow::{Context, Result, bail};
use async_trait::async_trait;

use super::database::{SETUP_CONCURRENCY, connect, deadline, unexpected};
use super::search_reply::SearchReply;
use super::workload::{
    Keys, Market, Op, PAGE, Tags, Target, Workload, concurrently, item_name, own_tags, preloaded_tags,
    price_cents,
};
use crate::runner::driver::{Client, Failure};

const OWN_ITEMS: usize = 4;
/// Enough to fill the leader's batches, and far below its admission limit.
const PRELOAD_CONCURRENCY: usize = 1024;

pub struct ProductClient {
    database: Database<Product>,
    op: Op,
    keys: Keys,
    name_bytes: usize,
    market: Market,
}

pub async fn prepare(config: &ClusterConfig, workload: &Workload) -> Result<Vec<ProductClient>> {
    let Workload { op, keys, name_bytes, .. } = *workload;
    let clients = connect(config, workload)?.map(|database| async move {
        let market = match &workload.market {
            Some(market) => market.clone(),
            None => list_own_items(&database, name_bytes).await?,
        };
        Ok(ProductClient { database, op, keys, name_bytes, market })
    });
    concurrently(SETUP_CONCURRENCY, clients).await
}

/// Lists `count` items, and calls `progress` after each.
pub async fn preload(config: &ClusterConfig, count: usize, progress: &dyn Fn()) -> Result<Market> {
    let (seller_id, workload) = (new_seller_id(), Workload::writes(Target::Product, count, 1));
    let calls = connect(config, &workload)?.map(|database| async move {
        register(&database, new_item(seller_id, unique_name(), preloaded_tags()))
            .await
            .inspect(|_| progress())
    });
    let items = concurrently(PRELOAD_CONCURRENCY, calls).await.context("can't preload the items")?;
    Ok(Market { seller_id, items: items.into(), own_keywords: Vec::new() })
}

async fn list_own_items(database: &Database<Product>, name_bytes: usize) -> Result<Market> {
    let (seller_id, mut items, mut own_keywords) = (new_seller_id(), Vec::new(), Vec::new());
    for _ in 0..OWN_ITEMS {
        let tags = own_tags();
        own_keywords.extend_from_slice(&tags.1);
        items.push(register(database, new_item(seller_id, item_name(name_bytes), tags)).await?);
    }
    Ok(Market { seller_id, items: items.into(), own_keywords })
}

#[async_trait]
impl Client for ProductClient {
    async fn call(&mut self) -> Result<(), Failure> {
        let (database, market, seller_id) = (&self.database, &self.market, self.market.seller_id);
        match self.op.draw() {
            Op::Read => {
                let query =
                    Query::from(query::Body::GetItems(GetItems { ids: market.item().into_iter().collect() }));
                let response = database.query(&query, deadline()).await?;
                check(&response, |body| matches!(body, Body::Items(found) if found.items.len() == 1))
            }
            Op::Search => {
                let (search, least) = market.search();
                let query = Query::from(query::Body::Search(search));
                let reply: SearchReply = database.query_as(&query, deadline()).await?;
                match reply.page {
                    Some(page) if page.items < least => Err(Failure::new("too few search results")),
                    Some(page) if page.items <= PAGE as usize => Ok(()),
                    _ => Err(unexpected(reply.refusal.as_ref())),
                }
            }
            Op::Listing if rand::random_ratio(6, 10) => {
                let item = new_item(seller_id, item_name(self.name_bytes), own_tags());
                check(&execute(database, item, self.keys).await?, |body| {
                    matches!(body, Body::ItemRegistered(_))
                })
            }
            _ => {
                let change = ChangePrice { seller_id, item: market.item(), price_cents: price_cents() };
                let response = execute(database, command::Body::ChangePrice(change), self.keys).await?;
                check(&response, |body| matches!(body, Body::Item(_)))
            }
        }
    }
}

fn new_seller_id() -> u64 {
    rand::random_range(1..u64::MAX / 2)
}

fn new_item(seller_id: u64, name: String, (category, keywords): Tags) -> command::Body {
    let (condition, price_cents) = (Condition::New.into(), price_cents());
    let item = RegisterItem { seller_id, name, category, keywords, condition, price_cents, quantity: 1_000 };
    command::Body::RegisterItem(item)
}

async fn register(database: &Database<Product>, item: command::Body) -> Result<ItemId> {
    match execute(database, item, Keys::Sessions).await?.body {
        Some(Body::ItemRegistered(item)) => item.id.context("an item without an id"),
        other => bail!("no item was registered: {other:?}"),
    }
}

async fn execute(
    database: &Database<Product>,
    body: command::Body,
    keys: Keys,
) -> Result<Response, CallError> {
    // A UUID would cost a system call.
    let key: [u8; 16] = rand::random();
    let idempotency = Some(Idempotency::new("load", &key, &[&key]));
    let command = Command { idempotency, body: Some(body) };
    super::database::execute(database, &command, keys).await
}

fn check(response: &Response, is_expected: fn(&Body) -> bool) -> Result<(), Failure> {
    match &response.body {
        Some(body) if is_expected(body) => Ok(()),
        _ => Err(unexpected(Product::refusal(response))),
    }
}
