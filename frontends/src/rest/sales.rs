//! `/sales`: a seller's sales history, one sale, and the correction of its tracking note.

use std::collections::{BTreeSet, HashMap};

use agora_proto::Cents;
use agora_proto::common::ItemId;
use agora_proto::limits::{PAGE_ITEMS_DEFAULT, PAGE_ITEMS_MAX};
use agora_proto::v1::customer::{self, LineDetails, SaleCursor};
use agora_proto::v1::product::Details;
use axum::Json;
use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::app::{Caller, Context};
use crate::auth::token::Token;
use crate::databases::{Failure, expected};
use crate::idempotency::IdempotencyKey;
use crate::problem::{Problem, ProblemBody};
use crate::purchase::id_text;
use crate::rest::address::ShipTo;
use crate::rest::body::arrived;
use crate::rest::cursor::{self, Listing};
use crate::rest::fields::Fields;
use crate::rest::items::lookup;
use crate::rest::lines::{self, LineStatus};
use crate::rest::path::{self, LinePath};
use crate::rest::purchases::rfc3339;
use crate::rest::query::{self, NoQuery, RawQuery, single};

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
    /// The SKU that the item was bought with, if it had one. A sale that has none on record, because an earlier release
    /// made it, shows the item's current one.
    #[serde(skip_serializing_if = "String::is_empty")]
    sku: String,
    /// Its title, likewise.
    #[serde(skip_serializing_if = "String::is_empty")]
    title: String,
    /// Its picture, likewise.
    #[serde(skip_serializing_if = "String::is_empty")]
    image_url: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    ship_to: Option<ShipTo>,
    status: LineStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    tracking: Option<String>,
    /// True while the money of a cancelled or refunded line is not back yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    refund_pending: Option<bool>,
}

/// A page of sales.
#[derive(Serialize, ToSchema)]
pub struct SalePage {
    sales: Vec<Sale>,
    /// Null on the last page.
    next_cursor: Option<String>,
}

impl Sale {
    fn new(
        customer::SoldLine { sale, ship_to, state, details, .. }: customer::SoldLine,
        current: &HashMap<ItemId, LineDetails>,
    ) -> Self {
        let (sale, state) = (sale.unwrap_or_default(), state.unwrap_or_default());
        let line = sale.line.unwrap_or_default();
        let details = details.or_else(|| current.get(&line.item?).cloned()).unwrap_or_default();
        Sale {
            sku: details.sku,
            title: details.title,
            image_url: details.image_url,
            purchase_id: id_text(&sale.purchase_id),
            at: rfc3339(sale.at_ms),
            item_id: line.item.unwrap_or_default().to_string(),
            name: line.name,
            price: Cents(line.price_cents).to_string(),
            quantity: line.quantity,
            buyer_id: sale.buyer_id,
            buyer_name: sale.buyer_name,
            ship_to: ship_to.map(ShipTo::from),
            status: LineStatus::of(&state),
            tracking: lines::tracking(&state),
            refund_pending: lines::refund_pending(&state),
        }
    }
}

impl From<customer::SoldLine> for Sale {
    fn from(line: customer::SoldLine) -> Self {
        Sale::new(line, &HashMap::new())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SalesQuery {
    #[serde(default, deserialize_with = "order")]
    purchase_id: Option<Bytes>,
    #[serde(default, deserialize_with = "status")]
    status: Option<LineStatus>,
    #[serde(default, deserialize_with = "query::number::<_, _, 1, PAGE_ITEMS_MAX>")]
    limit: Option<u32>,
    #[serde(default, deserialize_with = "query::string")]
    cursor: Option<String>,
}

fn status<'de, D: Deserializer<'de>>(field: D) -> Result<Option<LineStatus>, D::Error> {
    single(field, "paid, shipped, cancelled or refunded", |text| {
        serde_json::from_value(text.into()).ok().map(Some)
    })
}

fn order<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Bytes>, D::Error> {
    single(field, "a UUID", |text| path::purchase_id(text).map(Some))
}

/// List your sales, newest first.
#[utoipa::path(get, path = "/v1/sales", tag = "sales", security(("session" = [])), params(
    ("purchase_id" = Option<String>, Query, format = "uuid", description = "Only your lines of this order"),
    ("status" = Option<LineStatus>, Query, description = "Only these lines. `paid` lists what is still to ship."),
    ("limit" = Option<u32>, Query, description = "Page size, 1 to 100", maximum = 100, minimum = 1),
    ("cursor" = Option<String>, Query, description = "The previous page's `next_cursor`"),
), responses((status = 200, description = "One page of results", body = SalePage)))]
pub async fn list_sales(
    context: Context,
    caller: Caller,
    query: RawQuery,
) -> Result<Json<SalePage>, Problem> {
    let SalesQuery { purchase_id, status, limit, cursor } = query.parse()?;
    let status = status.map(LineStatus::to_wire);
    let mut filter: Vec<u8> = status.into_iter().flat_map(i32::to_be_bytes).collect();
    filter.extend(purchase_id.iter().flatten());
    let after = cursor.map(|text| cursor::decode(Listing::Sales, &filter, &text)).transpose()?;
    let after = after.map(|(time, tiebreak)| SaleCursor { time, tiebreak });
    let limit = limit.unwrap_or(PAGE_ITEMS_DEFAULT);
    let page = Some(customer::ListSales { seller_id: caller.user.id, limit, after });
    let page = read_page(&context, customer::ListSoldLines { page, status }, purchase_id).await?;
    let next_cursor =
        page.next.map(|next| cursor::encode(Listing::Sales, &filter, (next.time, next.tiebreak)));
    let current = current_details(&context, &page.sales).await;
    Ok(Json(SalePage {
        sales: page.sales.into_iter().map(|it| Sale::new(it, &current)).collect(),
        next_cursor,
    }))
}

/// Show one of your sales, such as the one that an event names.
#[utoipa::path(get, path = "/v1/sales/{purchase_id}/{item_id}", tag = "sales", security(("session" = [])),
    params(("purchase_id" = String, Path, format = "uuid"), ("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "The sale", body = Sale),
    (status = 404, description = "`purchase_not_found`, also for another seller's", body = ProblemBody),
))]
pub async fn show_sale(
    context: Context,
    caller: Caller,
    path: LinePath,
    _: NoQuery,
) -> Result<Json<Sale>, Problem> {
    Ok(Json(read_sale(&context, &caller, path.parse()?).await?))
}

/// A correction of a shipped line.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Correction {
    /// The new note for the buyer. An empty one removes it.
    #[schema(max_length = 255)]
    #[serde(deserialize_with = "lines::note")]
    tracking: String,
}

/// Correct the tracking note of a shipped line.
#[utoipa::path(patch, path = "/v1/sales/{purchase_id}/{item_id}", tag = "sales", security(("session" = [])),
    request_body = Correction,
    params(("purchase_id" = String, Path, format = "uuid"), ("item_id" = String, Path, example = "3-17")), responses(
    (status = 200, description = "The sale as it is now", body = Sale),
    (status = 404, description = "`purchase_not_found`", body = ProblemBody),
    (status = 409, description = "`status_conflict`: it is paid, cancelled or refunded", body = ProblemBody),
))]
pub async fn correct_sale(
    context: Context,
    token: Token,
    path: LinePath,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<Fields, Problem>,
) -> Result<Json<Sale>, Problem> {
    let fields = arrived(fields)?;
    let request = async { Ok((key?, path.parse()?, fields?.parse()?)) };
    let (caller, (key, line, Correction { tracking })) =
        context.renew_deadline().caller(token, request).await?;
    let mut command = customer::SetTracking {
        purchase_id: line.0.clone(),
        item: Some(line.1),
        tracking,
        ..Default::default()
    };
    // Before the token is added, since a retry may come from another session.
    let keyed = key.idempotency(&caller.user.scope, &[b"set tracking", &command.encode_to_vec()]);
    command.token_hash = caller.token.hash();
    context.renew_deadline().claim_if_possible(&key, caller.user.id, &keyed).await?;
    let (context, command) = (context.renew_deadline(), customer::command::Body::SetTracking(command));
    context.execute_as(&caller, keyed, command).await.map_err(lines::problem)?;
    // A separate read, so that the stored response holds no address. Any other error would say that nothing happened.
    read_sale(&context, &caller, line).await.map(Json).map_err(|_| Problem::outcome_unknown())
}

async fn read_sale(
    context: &Context,
    caller: &Caller,
    (purchase_id, item): (Bytes, ItemId),
) -> Result<Sale, Failure> {
    let query = customer::GetSoldLine { seller_id: caller.user.id, purchase_id, item: Some(item) };
    let found =
        context.databases.query_customer(context.deadline, customer::query::Body::GetSoldLine(query)).await?;
    let line = *expected!(customer::SoldLine, found)?;
    let current = current_details(context, std::slice::from_ref(&line)).await;
    Ok(Sale::new(line, &current))
}

/// For the sales that have no details on record. Best effort, so that listing sales needs only the customer database.
async fn current_details(context: &Context, sales: &[customer::SoldLine]) -> HashMap<ItemId, LineDetails> {
    let unrecorded = sales.iter().filter(|it| it.details.is_none());
    let ids: BTreeSet<_> = unrecorded.filter_map(|it| it.sale.as_ref()?.line.as_ref()?.item).collect();
    if ids.is_empty() {
        return HashMap::new();
    }
    let found =
        lookup::by_ids(&context.databases, context.halve_deadline().deadline, ids.into_iter().collect())
            .await;
    let details = found.into_iter().flatten().filter_map(|it| {
        let Details { sku, title, image_url, .. } = it.details?;
        Some((it.item?.id?, LineDetails { sku, title, image_url, ..Default::default() }))
    });
    details.collect()
}

async fn read_page(
    context: &Context,
    lines: customer::ListSoldLines,
    order: Option<Bytes>,
) -> Result<customer::SoldLinePage, Failure> {
    let (databases, deadline) = (&context.databases, context.deadline);
    let query = match order {
        Some(purchase_id) => customer::query::Body::ListSalesOfOrder(customer::ListSalesOfOrder {
            lines: Some(lines),
            purchase_id,
        }),
        None => customer::query::Body::ListSoldLines(lines),
    };
    expected!(customer::SoldLinePage, databases.query_customer(deadline, query).await?)
}
