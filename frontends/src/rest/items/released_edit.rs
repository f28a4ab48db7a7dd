//! Sends `ChangePrice` or the released `EditItem`. Their response also has the item's details, if it has any.

use std::time::Instant;

use agora_db_client::{Commands, Product, Schema};
use agora_proto::common::Refusal;
use agora_proto::{product, product_extension};
use futures::FutureExt;

use crate::databases::{Databases, Failure, Keyed};

/// Fields of the released response and of its extension, with their numbers there.
#[derive(prost::Message)]
struct Response {
    #[prost(message, optional, tag = "1")]
    refusal: Option<Refusal>,
    #[prost(message, optional, tag = "4")]
    item: Option<product::Item>,
    #[prost(message, optional, tag = "200")]
    described: Option<product_extension::Item>,
}

enum Edits {}

impl Schema for Edits {
    const DATABASE: &'static str = Product::DATABASE;
    const COMMANDS: Commands = Product::COMMANDS;
    type Command = product::Command;
    type Query = product::Query;
    type Response = Response;

    fn refusal(response: &Response) -> Option<&Refusal> {
        response.refusal.as_ref()
    }
}

pub async fn execute(
    databases: &Databases,
    deadline: Instant,
    keyed: Keyed,
    body: product::command::Body,
) -> Result<product_extension::Item, Failure> {
    let command = product::Command { idempotency: Some(keyed.hashes.clone()), body: Some(body) };
    let response = keyed.execute(&databases.product.cast::<Edits>(), &command, deadline).boxed().await?;
    if let Some(refusal) = response.refusal {
        return Err(refusal.into());
    }
    let mut described = response.described.unwrap_or_default();
    described.item = Some(response.item.ok_or(Failure::Unexpected("Item"))?);
    Ok(described)
}
