//! A seller's feed of order events.

use agora_proto::Cents;
use agora_proto::common::ItemId;
use serde::{Deserialize, Serialize};

use super::text;

/// What happened to a line of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EventKind {
    /// The purchase completed.
    #[serde(rename = "sale.paid")]
    Paid,
    /// The seller shipped the line.
    #[serde(rename = "sale.shipped")]
    Shipped,
    /// The buyer cancelled it.
    #[serde(rename = "sale.cancelled")]
    Cancelled,
    /// The seller refunded it.
    #[serde(rename = "sale.refunded")]
    Refunded,
}

impl EventKind {
    /// The name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            EventKind::Paid => "sale.paid",
            EventKind::Shipped => "sale.shipped",
            EventKind::Cancelled => "sale.cancelled",
            EventKind::Refunded => "sale.refunded",
        }
    }
}

/// A change to one line of an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Event {
    /// The event's id, which is also the [cursor](EventStart::After) after it.
    pub id: String,
    /// What happened.
    #[serde(rename = "type")]
    pub kind: EventKind,
    /// When it happened (RFC 3339).
    pub at: String,
    /// The purchase.
    pub purchase_id: String,
    /// The item.
    #[serde(with = "text")]
    pub item_id: ItemId,
    /// Units bought.
    pub quantity: u32,
    /// The unit price paid.
    #[serde(with = "text")]
    pub price: Cents,
    /// The title that the item was bought with, if it had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The SKU that the item was bought with, if it had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sku: Option<String>,
}

/// A page of events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EventPage {
    /// Oldest first. Empty at the end of the feed.
    pub events: Vec<Event>,
    /// The [cursor](EventStart::After) to continue from. An empty page has one too.
    pub next_cursor: String,
}

/// Where to start reading the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventStart {
    /// At the oldest event that is kept.
    Oldest,
    /// At the end, so that only later events are read.
    Now,
    /// After this cursor: an [`Event::id`] or an [`EventPage::next_cursor`]. It is valid on every frontend.
    After(String),
}

impl EventStart {
    pub(crate) fn cursor(&self) -> Option<String> {
        match self {
            EventStart::Oldest => None,
            EventStart::Now => Some("now".into()),
            EventStart::After(cursor) => Some(cursor.clone()),
        }
    }
}
