//! `seller sales` and `seller sale`.

use agora_proto::Currency;
use serde_json::json;

use crate::cli::failure::CliError;
use crate::cli::orders::{name_cell, ship_to, state_cells};
use crate::cli::output::{Output, money};
use crate::cli::paging::{Paging, more};
use crate::cli::table::{Column, key_values, table};
use crate::model::{DetailedSale, LineStatus};
use crate::{Cents, SellerClient};

pub(super) async fn list(
    client: &SellerClient,
    status: Option<LineStatus>,
    paging: &Paging,
) -> Result<Output, CliError> {
    let fetch =
        async |page| client.detailed_sales(status, &page).await.map(|page| (page.sales, page.next_cursor));
    let (sales, next) = paging.fetch(fetch).await?;
    let human = match status {
        // A filtered page may be empty although later ones are not.
        Some(status) if sales.is_empty() && next.is_some() => {
            format!("No {} sales on this page.", status.as_str())
        }
        Some(status) if sales.is_empty() => format!("No {} sales.", status.as_str()),
        None if sales.is_empty() => "No sales yet.".to_owned(),
        _ => {
            let orders = sales.chunk_by(|a, b| a.sale.purchase_id == b.sale.purchase_id);
            orders.map(|it| order(it, client.currency())).collect::<Vec<_>>().join("\n\n")
        }
    };
    Output::new(human + &more(next.as_deref()), &json!({ "sales": sales, "next_cursor": next }))
}

pub(super) fn show(sale: &DetailedSale, currency: Currency) -> Result<Output, CliError> {
    Output::new(order(std::slice::from_ref(sale), currency), sale)
}

/// The lines of one purchase. Its id stays outside the table, where a narrow terminal would split it.
fn order(lines: &[DetailedSale], currency: Currency) -> String {
    use Column::{Left, Right};
    let Some(DetailedSale { sale, ship_to: address, .. }) = lines.first() else { return String::new() };
    let mut heading = vec![
        ("purchase", sale.purchase_id.clone()),
        ("at", sale.at.clone()),
        ("buyer", format!("{} ({})", sale.buyer_name, sale.buyer_id)),
    ];
    heading.extend(address.as_ref().map(ship_to));
    let mut columns =
        vec![Left("item"), Left("name"), Right("price"), Right("quantity"), Left("status"), Left("tracking")];
    // A column and not a sum, because a page or a filter may show only some of the order's lines.
    let has_refunds = lines.iter().any(|line| paid_back(line).is_some());
    columns.extend(has_refunds.then_some(Right("paid back")));
    let rows = lines.iter().map(|line| {
        let DetailedSale { sale, state, details, .. } = line;
        let name = name_cell(&sale.name, details);
        let refund = has_refunds.then(|| paid_back(line).map(|it| money(it, currency)).unwrap_or_default());
        let sold = [sale.item_id.to_string(), name, money(sale.price, currency), sale.quantity.to_string()];
        sold.into_iter().chain(state_cells(state)).chain(refund).collect()
    });
    key_values(&heading) + &table(&columns, rows)
}

fn paid_back(DetailedSale { sale, state, .. }: &DetailedSale) -> Option<Cents> {
    let is_back =
        matches!(state.status, LineStatus::Cancelled | LineStatus::Refunded) && !state.refund_pending;
    is_back.then(|| Cents(sale.price.0.saturating_mul(sale.quantity.into())))
}
