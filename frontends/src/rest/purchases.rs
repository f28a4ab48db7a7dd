//! `POST /purchases` and `GET /purchases`: checkout and purchase history.

use agora_proto::Cents;
use agora_proto::card::Month;
use agora_proto::common::{Code, Refusal};
use agora_proto::quote::Quote;
use agora_proto::v1::customer::{self, CartLines, LineDetails, ListPurchases, OrderPage, PurchaseCursor};
use axum::Json;
use axum::http::StatusCode;
use serde::{Deserialize, Deserializer, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use utoipa::ToSchema;

use crate::app::{Caller, Context};
use crate::auth::token::Token;
use crate::databases::{Failure, expected};
use crate::idempotency::IdempotencyKey;
use crate::problem::{Problem, ProblemBody};
use crate::purchase::{self, Ended, Order};
use crate::rest::address::{self, ShipTo};
use crate::rest::body::arrived;
use crate::rest::card::{self, CheckedCard, PaymentCard};
use crate::rest::cursor::{self, Listing};
use crate::rest::fields::{self, Fields};
use crate::rest::lines::{self, LineStatus};
use crate::rest::path::PathId;
use crate::rest::query::{NoQuery, Page, RawQuery};
use crate::rest::{expected_lines, saved_cart};

/// How to pay. The card is neither stored nor logged.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Payment {
    #[serde(deserialize_with = "fields::object")]
    #[schema(value_type = PaymentCard)]
    card: Fields,
    /// The cart's `quote`: buy only what that cart showed. If omitted, the cart is bought as it is now.
    #[schema(value_type = Option<String>, pattern = "^[0-9]{1,19}-[0-9a-f]{32}$")]
    #[serde(default, deserialize_with = "quote")]
    quote: Option<Quote>,
    /// Buy only if the cart's `total` is still this amount. If omitted, any total is accepted.
    #[schema(value_type = Option<String>, example = "24.68")]
    #[serde(default, deserialize_with = "fields::amount")]
    expected_total: Option<Cents>,
    /// Buy only if the cart has exactly these lines, in any order. If omitted, any lines are accepted.
    #[schema(value_type = Option<Vec<saved_cart::SavedLine>>, max_items = 100)]
    #[serde(default, deserialize_with = "expected_lines::read")]
    expected_lines: Option<CartLines>,
    /// Buy only if the cart's `saved_version` is still this, and no other purchase of yours is in flight. At most one
    /// purchase succeeds with each version.
    #[serde(default, deserialize_with = "saved_cart::version")]
    expected_saved_version: Option<u64>,
    #[serde(default, deserialize_with = "address::optional_object")]
    #[schema(value_type = ShipTo, required = false)]
    ship_to: Option<Fields>,
}

fn quote<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Quote>, D::Error> {
    fields::nullable(field, "the `quote` of a cart, unchanged", |value| value.as_str()?.parse().ok())
}

/// A purchase that was just made.
#[derive(Debug, Serialize, ToSchema)]
pub struct PurchaseMade {
    /// The purchase id.
    purchase_id: String,
    /// The items bought.
    lines: Vec<PurchaseLine>,
    /// The amount paid.
    #[schema(example = "24.68")]
    total: String,
}

/// A purchase.
#[derive(Serialize, ToSchema)]
pub struct Purchase {
    /// The purchase id.
    purchase_id: String,
    /// The time of purchase, in RFC 3339 format.
    #[schema(format = DateTime, example = "2031-07-04T12:34:56.789Z")]
    at: String,
    /// The items bought.
    lines: Vec<PurchaseLine>,
    /// The amount paid, before any refunds.
    #[schema(example = "24.68")]
    total: String,
    /// The amount that was paid back. It lacks the lines that are `refund_pending`.
    #[schema(example = "0.00")]
    refunded: String,
    /// False if an earlier release made the purchase, so that its lines lack their titles, SKUs and pictures.
    details_recorded: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    ship_to: Option<ShipTo>,
}

/// An item that was bought.
#[derive(Debug, Serialize, ToSchema)]
pub struct PurchaseLine {
    /// The item.
    #[schema(example = "3-17")]
    item_id: String,
    /// The item's name at the time of purchase.
    name: String,
    /// Its title at that time, if it had one.
    #[serde(skip_serializing_if = "String::is_empty")]
    title: String,
    /// Its SKU, likewise.
    #[serde(skip_serializing_if = "String::is_empty")]
    sku: String,
    /// Its picture, likewise.
    #[serde(skip_serializing_if = "String::is_empty")]
    image_url: String,
    /// The seller.
    seller_id: u64,
    /// The unit price paid.
    #[schema(example = "12.34")]
    price: String,
    /// The number of units.
    quantity: u32,
    /// Always `paid` in the response to the purchase itself, and to its retries.
    status: LineStatus,
    /// The seller's note on the shipment.
    #[serde(skip_serializing_if = "Option::is_none")]
    tracking: Option<String>,
    /// True while the money of a cancelled or refunded line is not back yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    refund_pending: Option<bool>,
}

/// A page of purchases.
#[derive(Serialize, ToSchema)]
pub struct PurchasePage {
    /// The newest first.
    purchases: Vec<Purchase>,
    /// The `cursor` of the next page. Null on the last page.
    next_cursor: Option<String>,
    /// The number of units bought and not restocked, across all pages.
    items_purchased: u64,
}

impl PurchaseLine {
    fn new(line: customer::PurchaseLine, details: &[LineDetails]) -> Self {
        let details = details.iter().find(|details| details.item == line.item);
        let LineDetails { title, sku, image_url, .. } = details.cloned().unwrap_or_default();
        PurchaseLine {
            title,
            sku,
            image_url,
            item_id: line.item.unwrap_or_default().to_string(),
            name: line.name,
            seller_id: line.seller_id,
            price: Cents(line.price_cents).to_string(),
            quantity: line.quantity,
            status: LineStatus::Paid,
            tracking: None,
            refund_pending: None,
        }
    }
}

impl From<Ended> for PurchaseMade {
    fn from(Ended { purchase, details }: Ended) -> Self {
        PurchaseMade {
            purchase_id: purchase::id_text(&purchase.purchase_id),
            lines: purchase.lines.into_iter().map(|line| PurchaseLine::new(line, &details)).collect(),
            total: Cents(purchase.total_cents).to_string(),
        }
    }
}

impl From<customer::Order> for Purchase {
    fn from(order: customer::Order) -> Self {
        let purchase = order.purchase.unwrap_or_default();
        let at = rfc3339(purchase.at_ms);
        let details_recorded = !order.details.is_empty();
        let repaid = purchase.lines.iter().zip(&order.lines).filter(|(_, state)| lines::is_repaid(state));
        let amounts = repaid.map(|(line, _)| line.price_cents.saturating_mul(line.quantity.into()));
        let refunded = Cents(amounts.fold(0, u64::saturating_add)).to_string();
        let PurchaseMade { purchase_id, mut lines, total } =
            Ended { purchase, details: order.details }.into();
        for (line, state) in lines.iter_mut().zip(&order.lines) {
            line.status = LineStatus::of(state);
            (line.tracking, line.refund_pending) = (lines::tracking(state), lines::refund_pending(state));
        }
        Purchase {
            purchase_id,
            at,
            lines,
            total,
            refunded,
            details_recorded,
            ship_to: order.ship_to.map(ShipTo::from),
        }
    }
}

pub fn rfc3339(ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok();
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}

/// Buy the session's cart: all of it, or nothing.
#[utoipa::path(post, path = "/v1/purchases", operation_id = "make_purchase", tag = "purchases",
    security(("session" = [])), request_body = Payment,
    responses(
    (status = 201, description = "It is bought, and paid for", body = PurchaseMade),
    (status = 402, description = "`payment_declined`: nothing was bought, the cart is unchanged", body = ProblemBody),
    (status = 409, description = "`cart_empty`, `insufficient_stock`, `purchase_conflict`, `purchase_failed`; `price_changed`: the \
     cart differs from `quote` or `expected_total`, and `detail` gives the current total; `cart_changed` and \
     `saved_cart_conflict`: see `quote`, `expected_lines` and `expected_saved_version`", body = ProblemBody),
))]
pub async fn make(
    context: Context,
    token: Token,
    key: Result<IdempotencyKey, Problem>,
    fields: Result<Fields, Problem>,
) -> Result<(StatusCode, Json<PurchaseMade>), Problem> {
    let fields = arrived(fields)?;
    let request = async {
        let (key, payment) = (key?, fields?.parse::<Payment>()?);
        let card = card::read(&payment.card, Month::now())?;
        Ok((key, card, payment.ship_to.as_ref().map(address::read).transpose()?, payment))
    };
    let (caller, (key, CheckedCard { card, expired }, ship_to, payment)) =
        context.renew_deadline().caller(token, request).await?;
    let context = context.extend_deadline();
    let Some(permit) = context.purchase_limit.try_acquire(context.address) else {
        return Err(Problem::unavailable("too many purchases in flight; nothing happened"));
    };
    let obstacle = expired.or(purchase::foreign_store(&context).await);
    let Payment { quote, expected_total, expected_lines, expected_saved_version, .. } = payment;
    let order = Order {
        caller,
        key,
        card,
        obstacle,
        quote,
        expected_total,
        expected_lines,
        expected_saved_version,
        ship_to,
    };
    // Spawned, so that a disconnect neither cancels the saga nor releases its permit early.
    let purchase = context.purchases.clone().spawn(agora_runtime::telemetry::in_current_trace(async move {
        let made = purchase::make(context, order).await;
        drop(permit);
        made
    }));
    let purchase = purchase.await.map_err(|error| {
        tracing::error!(%error, "a purchase task failed");
        Problem::outcome_unknown()
    })?;
    Ok((StatusCode::CREATED, Json(purchase?.into())))
}

/// List your purchases, newest first.
#[utoipa::path(get, path = "/v1/purchases", operation_id = "list_purchases", tag = "purchases",
    security(("session" = [])), params(
    ("limit" = Option<u32>, Query, description = "Page size, 1 to 100", maximum = 100, minimum = 1),
    ("cursor" = Option<String>, Query, description = "The previous page's `next_cursor`"),
), responses((status = 200, description = "One page of results", body = PurchasePage)))]
pub async fn list(context: Context, token: Token, query: RawQuery) -> Result<Json<PurchasePage>, Problem> {
    let page = async {
        let Page { limit, cursor } = query.parse()?;
        let after = cursor.map(|text| cursor::decode(Listing::Purchases, b"", &text)).transpose()?;
        let after = after.map(|(number, _)| PurchaseCursor { number });
        let query = ListPurchases { token_hash: token.hash(), limit, after };
        Ok::<_, Problem>(read_page(&context, query).await?)
    };
    let page = context.in_session(&token, page).await?;
    let next_cursor = page.next.map(|next| cursor::encode(Listing::Purchases, b"", (next.number, 0)));
    Ok(Json(PurchasePage {
        purchases: page.orders.into_iter().map(Purchase::from).collect(),
        next_cursor,
        items_purchased: page.items_purchased,
    }))
}

/// Show one of your purchases.
#[utoipa::path(get, path = "/v1/purchases/{purchase_id}", tag = "purchases", security(("session" = [])),
    params(("purchase_id" = String, Path, format = "uuid")), responses(
    (status = 200, description = "The purchase", body = Purchase),
    (status = 404, description = "`purchase_not_found`, also for another buyer's", body = ProblemBody),
))]
pub async fn show_purchase(
    context: Context,
    caller: Caller,
    id: PathId,
    _: NoQuery,
) -> Result<Json<Purchase>, Problem> {
    let query = customer::query::Body::GetOrder(customer::GetPurchase { purchase_id: id.purchase()? });
    let order = match context.databases.query_customer(context.deadline, query).await {
        // Its wording would tell an unknown purchase from another buyer's.
        Err(Failure::Refused(refusal)) if refusal.code() == Code::PurchaseNotFound => None,
        found => Some(*expected!(customer::Order, found?)?),
    };
    let is_own = |it: &customer::Purchase| {
        it.buyer_id == caller.user.id && it.state() == customer::PurchaseState::Completed
    };
    let own = order.filter(|order| order.purchase.as_ref().is_some_and(is_own));
    let not_found = || Refusal::new(Code::PurchaseNotFound, "you have no purchase with that id");
    Ok(Json(own.ok_or_else(|| Failure::Refused(not_found()))?.into()))
}

async fn read_page(context: &Context, query: ListPurchases) -> Result<OrderPage, Failure> {
    let query = customer::query::Body::ListOrders(query);
    expected!(customer::OrderPage, context.databases.query_customer(context.deadline, query).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rfc3339_in_utc() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00Z");
        assert_eq!(rfc3339(1_941_107_696_789), "2031-07-06T12:34:56.789Z");
    }
}
