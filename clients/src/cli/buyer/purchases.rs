//! The output of `buyer buy`, `purchases` and `feedback`.

use agora_proto::Currency;
use serde_json::json;

use crate::cli::failure::CliError;
use crate::cli::items::thumbs;
use crate::cli::orders::{name_cell, ship_to, state_cells};
use crate::cli::output::{Output, money};
use crate::cli::paging::{Paging, more};
use crate::cli::table::{Column, key_values, table};
use crate::model::{Feedback, ItemDetails, Order, OrderLine, PurchaseLine, Receipt};
use crate::{BuyerClient, ItemId};

pub(super) fn bought(purchase: &Receipt, currency: Currency) -> Result<Output, CliError> {
    let (lines, total) = (lines(purchase, currency), money(purchase.total, currency));
    let human = format!("{lines}\nBought for {total}: purchase {}", purchase.purchase_id);
    Output::new(human, purchase)
}

pub(super) async fn list(client: &BuyerClient, paging: &Paging) -> Result<Output, CliError> {
    let mut items_purchased = 0;
    let fetch = async |page| {
        let page = client.orders(&page).await?;
        items_purchased = page.items_purchased;
        Ok((page.orders, page.next_cursor))
    };
    let (purchases, next) = paging.fetch(fetch).await?;
    let human = match purchases.is_empty() {
        true => "No purchases yet.".to_owned(),
        false => {
            let orders: Vec<String> = purchases.iter().map(|it| order(it, client.currency())).collect();
            format!("{}\nTotal units bought: {items_purchased}", orders.join("\n\n"))
        }
    };
    let json = json!({ "purchases": purchases, "next_cursor": next, "items_purchased": items_purchased });
    Output::new(human + &more(next.as_deref()), &json)
}

pub(super) fn feedback(item_id: ItemId, feedback: Feedback) -> Result<Output, CliError> {
    let human = format!("{item_id} has {} now.", thumbs(feedback.thumbs_up, feedback.thumbs_down));
    Output::new(human, &feedback)
}

fn lines(purchase: &Receipt, currency: Currency) -> String {
    use Column::{Left, Right};
    let columns = [Left("item"), Left("name"), Right("seller"), Right("price"), Right("quantity")];
    table(&columns, purchase.lines.iter().map(|it| line(&it.line, &it.details, currency)))
}

/// The id stays outside the table, where a narrow terminal would split it.
fn order(order: &Order, currency: Currency) -> String {
    use Column::{Left, Right};
    let mut heading = vec![
        ("purchase", order.purchase_id.clone()),
        ("at", order.at.clone().unwrap_or_default()),
        ("total", money(order.total, currency)),
    ];
    let refunded = order.refunded.filter(|amount| amount.0 > 0);
    heading.extend(refunded.map(|amount| ("paid back", money(amount, currency))));
    heading.extend(order.ship_to.as_ref().map(ship_to));
    let columns = [
        Left("item"),
        Left("name"),
        Right("seller"),
        Right("price"),
        Right("quantity"),
        Left("status"),
        Left("tracking"),
    ];
    let row = |it: &OrderLine| {
        line(&it.line, &it.details, currency).into_iter().chain(state_cells(&it.state)).collect()
    };
    key_values(&heading) + &table(&columns, order.lines.iter().map(row))
}

fn line(line: &PurchaseLine, details: &ItemDetails, currency: Currency) -> Vec<String> {
    vec![
        line.item_id.to_string(),
        name_cell(&line.name, details),
        line.seller_id.to_string(),
        money(line.price, currency),
        line.quantity.to_string(),
    ]
}
