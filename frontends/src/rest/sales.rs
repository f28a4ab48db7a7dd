//! `GET /sales`: a seller's sales history.

use agora_proto::Cents;
use agora_proto::customer::{self, ListSales, SaleCursor, query};
use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

use crate::app::{Caller, Context};
use crate::databases::expected;
use crate::problem::Problem;
use crate::purchase::id_text;
use crate::rest::cursor::{self, Listing};
use crate::rest::purchases::rfc3339;
use crate::rest::query::{Page, RawQuery};

/// One line of a purchase, with the name and the unit price of that time.
#[derive(Serialize, ToSchema)]
pub struct Sale {
    purchase_id: String,
    #[schema(format = DateTime)]
    at: String,
    item_id: String,
    name: String,
    price: String,
    quantity: u32,
    buyer_id: u64,
    /// The buyer's display name.
    buyer_name: String,
}

/// A page of sales.
#[derive(Serialize, ToSchema)]
pub struct SalePage {
    sales: Vec<Sale>,
    /// Null on the last page.
    next_cursor: Option<String>,
}

impl From<customer::Sale> for Sale {
    fn from(sale: customer::Sale) -> Self {
        let line = sale.line.unwrap_or_default();
        Sale {
            purchase_id: id_text(&sale.purchase_id),
            at: rfc3339(sale.at_ms),
            item_id: line.item.unwrap_or_default().to_string(),
            name: line.name,
            price: Cents(line.price_cents).to_string(),
            quantity: line.quantity,
            buyer_id: sale.buyer_id,
            buyer_name: sale.buyer_name,
        }
    }
}

/// List your sales, newest first.
#[utoipa::path(get, path = "/v1/sales", tag = "sales", security(("session" = [])), params(
    ("limit" = Option<u32>, Query, description = "Page size, 1 to 100", maximum = 100, minimum = 1),
    ("cursor" = Option<String>, Query, description = "The previous page's `next_cursor`"),
), responses((status = 200, description = "One page of results", body = SalePage)))]
pub async fn list_sales(
    context: Context,
    caller: Caller,
    query: RawQuery,
) -> Result<Json<SalePage>, Problem> {
    let Page { limit, cursor } = query.parse()?;
    let after = cursor.map(|text| cursor::decode(Listing::Sales, b"", &text)).transpose()?;
    let after = after.map(|(time, tiebreak)| SaleCursor { time, tiebreak });
    let query = query::Body::ListSales(ListSales { seller_id: caller.user.id, limit, after });
    let page =
        expected!(customer::SalePage, context.databases.query_customer(context.deadline, query).await?)?;
    let next_cursor = page.next.map(|next| cursor::encode(Listing::Sales, b"", (next.time, next.tiebreak)));
    Ok(Json(SalePage { sales: page.sales.into_iter().map(Sale::from).collect(), next_cursor }))
}
