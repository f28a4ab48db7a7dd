//! Reads of the sellers' feeds of order events. This is no API: it may change in any release.
//!
//! [`Action`] and [`Answer`] can't gain variants, so a read is recorded as [`Action::GetKeyword`] of the key
//! `feed:SELLER`. A client begins with the oldest event, and each of its reads continues the last successful one.

use std::fmt;

use agora_clients::Cents;
use agora_clients::model::{self, EventKind};
use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};

use super::{Action, Answer, Event, LineId};

const KEY_PREFIX: &str = "feed:";
/// The last text of a page that reached the end of the feed.
const END: &str = "end";

/// The key of the reads of this seller's feed.
#[must_use]
pub fn key(seller_id: u64) -> String {
    format!("{KEY_PREFIX}{seller_id}")
}

/// The seller whose feed the operation reads, if it is such a read.
#[must_use]
pub fn seller_of(event: &Event) -> Option<u64> {
    event.key.strip_prefix(KEY_PREFIX).filter(|_| event.action == Action::GetKeyword)?.parse().ok()
}

/// The checked fields of an order event. It has another name, because an [`Event`] is an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub id: String,
    pub kind: EventKind,
    pub line: LineId,
    pub quantity: u32,
    pub price: Cents,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Entry { id, kind, line: LineId { purchase_id, item }, quantity, price } = self;
        write!(f, "{id} {} {purchase_id}/{item} {quantity} {price}", kind.as_str())
    }
}

impl Entry {
    fn parse(text: &str) -> Option<Self> {
        let [id, kind, line, quantity, price] = text.split(' ').collect::<Vec<_>>().try_into().ok()?;
        let (purchase_id, item) = line.split_once('/')?;
        Some(Entry {
            id: id.into(),
            kind: EventKind::deserialize(StrDeserializer::<Error>::new(kind)).ok()?,
            line: LineId::new(purchase_id, item.parse().ok()?),
            quantity: quantity.parse().ok()?,
            price: price.parse().ok()?,
        })
    }
}

/// What one read of a feed returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageSeen {
    pub(crate) entries: Vec<Entry>,
    pub(crate) is_end: bool,
}

impl PageSeen {
    /// The response to a read of at most `limit` events.
    #[must_use]
    pub fn new(events: &[model::Event], limit: u32) -> Self {
        let entry = |event: &model::Event| Entry {
            id: event.id.clone(),
            kind: event.kind,
            line: LineId::new(&event.purchase_id, event.item_id),
            quantity: event.quantity,
            price: event.price,
        };
        PageSeen { entries: events.iter().map(entry).collect(), is_end: events.len() < limit as usize }
    }

    /// Whether the feed had no further event.
    #[must_use]
    pub fn is_end(&self) -> bool {
        self.is_end
    }

    /// The response in a history.
    #[must_use]
    pub fn answer(&self) -> Answer {
        let end = self.is_end.then(|| END.to_owned());
        Answer::Keywords(self.entries.iter().map(Entry::to_string).chain(end).collect())
    }

    /// `None` if the response is no page.
    pub(crate) fn of(answer: &Answer) -> Option<Self> {
        let Answer::Keywords(texts) = answer else { return None };
        let is_end = texts.last().is_some_and(|last| last == END);
        let entries = texts.iter().take(texts.len() - usize::from(is_end)).map(|text| Entry::parse(text));
        Some(PageSeen { entries: entries.collect::<Option<_>>()?, is_end })
    }
}
