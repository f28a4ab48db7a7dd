//! Events in JSON.

use agora_proto::Cents;
use agora_proto::v1::customer::{self, EventCursor, LineStatus};
use serde::Serialize;
use utoipa::ToSchema;

use crate::purchase::id_text;
use crate::rest::cursor::{self, Listing};
use crate::rest::purchases::rfc3339;

/// A sold line got a status.
#[derive(Serialize, ToSchema)]
pub struct Event {
    /// Unique in your feed, and the `cursor` for the events after this one.
    pub id: String,
    /// `sale.paid`, `sale.shipped`, `sale.cancelled` or `sale.refunded`.
    #[serde(rename = "type")]
    #[schema(example = "sale.paid")]
    pub kind: &'static str,
    #[schema(format = DateTime)]
    at: String,
    purchase_id: String,
    #[schema(example = "3-17")]
    item_id: String,
    quantity: u32,
    /// The unit price paid.
    #[schema(example = "12.34")]
    price: String,
    /// The title that the item was bought with, if it had one.
    #[serde(skip_serializing_if = "String::is_empty")]
    title: String,
    /// Its SKU, likewise.
    #[serde(skip_serializing_if = "String::is_empty")]
    sku: String,
}

/// A page of events.
#[derive(Serialize, ToSchema)]
pub struct EventPage {
    /// The oldest first.
    pub events: Vec<Event>,
    /// The `cursor` of the next page. It is always there.
    pub next_cursor: String,
}

impl EventPage {
    pub fn new(seller: u64, page: customer::EventPage) -> Self {
        let events = page.events.into_iter().map(|event| Event::new(seller, event)).collect();
        EventPage { events, next_cursor: cursor_text(seller, page.next.unwrap_or_default()) }
    }
}

impl Event {
    fn new(seller: u64, event: customer::Event) -> Self {
        let cursor = event.cursor.unwrap_or_default();
        Event {
            id: cursor_text(seller, cursor),
            kind: match LineStatus::try_from(event.status) {
                Ok(LineStatus::Paid) => "sale.paid",
                Ok(LineStatus::Shipped) => "sale.shipped",
                Ok(LineStatus::Cancelled) => "sale.cancelled",
                Ok(LineStatus::Refunded) => "sale.refunded",
                // The status of a later release must not pass for a payment.
                _ => "sale.changed",
            },
            at: rfc3339(cursor.at_ms),
            purchase_id: id_text(&event.purchase_id),
            item_id: event.item.unwrap_or_default().to_string(),
            quantity: event.quantity,
            price: Cents(event.price_cents).to_string(),
            title: event.title,
            sku: event.sku,
        }
    }
}

fn cursor_text(seller: u64, at: EventCursor) -> String {
    cursor::encode(Listing::Events, &seller.to_be_bytes(), (at.number, at.at_ms))
}
