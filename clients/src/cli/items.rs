//! Item, category and rating output, shared by both roles.

use agora_proto::Currency;
use serde_json::json;

use super::failure::CliError;
use super::output::{Output, money};
use super::paging::{Paging, more};
use super::table::{Column, key_values, printable, table};
use crate::model::{DetailedItem, ItemDetails, NewItem, Page, Rating};
use crate::{Client, Error, ItemId, Role, SellerClient};

/// Fetches the seller's items that match `search`, or all if it is empty, and the next cursor.
pub(super) async fn own(
    client: &SellerClient,
    search: &str,
    paging: &Paging,
) -> Result<(Vec<DetailedItem>, Option<String>), Error> {
    let fetch = async |mut page: Page| loop {
        let found = client.search_own_items(search, &page).await?;
        // A frontend scans a bounded number of items for a page, and may find no match among them.
        if !found.items.is_empty() || found.next_cursor.is_none() {
            return Ok((found.items, found.next_cursor));
        }
        page.cursor = found.next_cursor;
    };
    paging.fetch(fetch).await
}

/// Fetches all remaining pages of the seller's items, as the rows of a spreadsheet.
pub(super) async fn listed(
    client: &SellerClient,
    paging: Paging,
) -> Result<Vec<(ItemId, NewItem, ItemDetails)>, Error> {
    Ok(rows(own(client, "", &paging.whole()).await?.0))
}

pub(super) fn rows(items: Vec<DetailedItem>) -> Vec<(ItemId, NewItem, ItemDetails)> {
    items.into_iter().map(|it| (it.item.item_id, it.item.into(), it.details)).collect()
}

pub(super) fn items(
    items: &[DetailedItem],
    next: Option<&str>,
    currency: Currency,
) -> Result<Output, CliError> {
    use Column::{Left, Right};
    let mut columns = vec![
        Left("item"),
        Left("name"),
        Left("keywords"),
        Left("condition"),
        Right("price"),
        Right("units"),
        Right("feedback"),
        Right("seller"),
    ];
    let has_skus = items.iter().any(|item| !item.details.sku.is_empty());
    columns.extend(has_skus.then_some(Left("sku")));
    let rows = items.iter().map(|DetailedItem { item, details }| {
        let mut row = vec![
            item.item_id.to_string(),
            if details.title.is_empty() { item.name.clone() } else { details.title.clone() },
            item.keywords.join(" "),
            item.condition.as_str().to_owned(),
            money(item.price, currency),
            item.quantity.to_string(),
            thumbs(item.thumbs_up, item.thumbs_down),
            item.seller_id.to_string(),
        ];
        row.extend(has_skus.then(|| details.sku.clone()));
        row
    });
    let human = if items.is_empty() { "No items.".to_owned() } else { table(&columns, rows) };
    Output::new(human + &more(next), &json!({ "items": items, "next_cursor": next }))
}

pub(super) fn item(detailed: &DetailedItem, currency: Currency) -> Result<Output, CliError> {
    let DetailedItem { item, details } = detailed;
    let mut fields = vec![
        ("item", item.item_id.to_string()),
        ("name", item.name.clone()),
        ("category", item.category.to_string()),
        ("keywords", item.keywords.join(" ")),
        ("condition", item.condition.as_str().to_owned()),
        ("price", money(item.price, currency)),
        ("units", item.quantity.to_string()),
        ("feedback", thumbs(item.thumbs_up, item.thumbs_down)),
        ("seller", item.seller_id.to_string()),
    ];
    let optional = [
        ("title", details.title.clone()),
        ("sku", details.sku.clone()),
        ("category name", details.category_name.clone()),
        ("tags", details.tags.join(", ")),
        ("image", details.image_url.clone()),
    ];
    fields.extend(optional.into_iter().filter(|(_, value)| !value.is_empty()));
    // Indented, so that a description can't pass for more fields.
    let lines =
        details.description.lines().map(|line| format!("\n  {}", printable(&line.replace('\t', " "))));
    Output::new(key_values(&fields) + &lines.collect::<String>(), detailed)
}

pub(super) async fn categories<R: Role>(client: &Client<R>, paging: &Paging) -> Result<Output, CliError> {
    let fetch = async |page| client.categories(&page).await.map(|page| (page.categories, page.next_cursor));
    let (categories, next) = paging.fetch(fetch).await?;
    let rows = categories.iter().map(|it| vec![it.category.to_string(), it.name.clone()]);
    let human = match categories.is_empty() {
        true => "No category has a name.".to_owned(),
        false => table(&[Column::Right("category"), Column::Left("name")], rows),
    };
    Output::new(human + &more(next.as_deref()), &json!({ "categories": categories, "next_cursor": next }))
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
