//! Helpers that register and read items.

use agora_db_client::{Database, Product};
use agora_proto::common::ItemId;
use agora_proto::v1::product;

use super::accounts::idempotency;
use super::deadline;

/// The quantity of each registered item.
pub const UNITS: u64 = 2;

pub fn registration(seller_id: u64, name: &str) -> product::Command {
    let item = product::RegisterItem {
        seller_id,
        name: name.into(),
        category: 3,
        condition: product::Condition::New.into(),
        price_cents: 500,
        quantity: UNITS,
        keywords: vec!["all".into(), format!("{} long", name.len())],
    };
    let body = Some(product::command::Body::RegisterItem(item));
    product::Command { idempotency: idempotency(name), body }
}

pub async fn register_item(database: &Database<Product>, name: &str) -> product::ItemRegistered {
    match database.execute(&registration(1, name), deadline()).await.unwrap().body {
        Some(product::response::Body::ItemRegistered(registered)) => registered,
        other => panic!("{other:?}"),
    }
}

pub async fn item(database: &Database<Product>, id: ItemId) -> Option<product::Item> {
    let query =
        product::Query { body: Some(product::query::Body::GetItems(product::GetItems { ids: vec![id] })) };
    match database.query(&query, deadline()).await.unwrap().body {
        Some(product::response::Body::Items(items)) => items.items.into_iter().next(),
        other => panic!("{other:?}"),
    }
}
