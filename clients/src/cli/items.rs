//! Item and rating output, shared by both roles.

use serde_json::json;

use super::failure::CliError;
use super::key_values::key_values;
use super::output::Output;
use super::paging::{Paging, more};
use super::table::{Column, table};
use crate::model::{Item, Rating};
use crate::{Error, SellerClient};

/// Fetches the seller's items and the next cursor.
pub(super) async fn own(
    client: &SellerClient,
    paging: &Paging,
) -> Result<(Vec<Item>, Option<String>), Error> {
    paging.fetch(async |page| client.items(&page).await.map(|page| (page.items, page.next_cursor))).await
}

pub(super) fn items(items: &[Item], next: Option<&str>) -> Result<Output, CliError> {
    use Column::{Left, Right};
    let columns = [
        Left("item"),
        Left("name"),
        Left("keywords"),
        Left("condition"),
        Right("price"),
        Right("units"),
        Right("feedback"),
        Right("seller"),
    ];
    let rows = items.iter().map(|item| {
        vec![
            item.item_id.to_string(),
            item.name.clone(),
            item.keywords.join(" "),
            item.condition.as_str().to_owned(),
            item.price.to_string(),
            item.quantity.to_string(),
            thumbs(item.thumbs_up, item.thumbs_down),
            item.seller_id.to_string(),
        ]
    });
    let human = if items.is_empty() { "No items.".to_owned() } else { table(&columns, rows) };
    Output::new(human + &more(next), &json!({ "items": items, "next_cursor": next }))
}

pub(super) fn item(item: &Item) -> Result<Output, CliError> {
    let human = key_values(&[
        ("item", item.item_id.to_string()),
        ("name", item.name.clone()),
        ("category", item.category.to_string()),
        ("keywords", item.keywords.join(" ")),
        ("condition", item.condition.as_str().to_owned()),
        ("price", item.price.to_string()),
        ("units", item.quantity.to_string()),
        ("feedback", thumbs(item.thumbs_up, item.thumbs_down)),
        ("seller", item.seller_id.to_string()),
    ]);
    Output::new(human, item)
}

pub(super) fn rating(rating: &Rating) -> Result<Output, CliError> {
    let human = key_values(&[
        ("seller", rating.seller_id.to_string()),
        ("name", rating.display_name.clone()),
        ("feedback", thumbs(rating.thumbs_up, rating.thumbs_down)),
        ("items sold", rating.items_sold.to_string()),
    ]);
    Output::new(human, rating)
}

pub(super) fn thumbs(up: u64, down: u64) -> String {
    format!("+{up} -{down}")
}
