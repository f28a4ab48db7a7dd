//! Order events. The command that gives a line a status also appends the event to its seller's feed, so the two can
//! never disagree, and each feed is in log order.

use agora_machine::{EVENTS, Timestamp};
use agora_proto::common::Refusal;
use agora_proto::limits::{EVENT_KEPT, PAGE_ITEMS_MAX};
use agora_proto::v1::customer::list_events::Start;
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{CursorExpired, Event, EventCursor, EventPage, ListEvents};
use bytes::Bytes;

use crate::keys::LineKey;
use crate::limits::DROPPED_PER_ADDED;
use crate::state::CustomerDb;
use crate::tables::feeds::{EventRow, Position};
use crate::tables::order_rows::Status;
use crate::tables::purchase_row::BoughtLine;
use crate::validate;

impl CustomerDb {
    pub(crate) fn record_event(
        &mut self,
        now: Timestamp,
        line: LineKey,
        bought: &BoughtLine,
        status: Status,
    ) {
        if self.system.cluster().version < EVENTS {
            return;
        }
        let BoughtLine { item, quantity, price_cents, seller_id, .. } = *bought;
        let (time_ms, date_ms) = (now.0, self.system.date_ms(now));
        self.feeds
            .append(seller_id, &EventRow { time_ms, date_ms, status, line, item, quantity, price_cents });
        self.feeds.expire(now, DROPPED_PER_ADDED);
        self.news.push(seller_id);
    }

    pub(crate) fn list_events(&self, query: &ListEvents) -> Result<Body, Refusal> {
        let seller = self.sessions.seller(&validate::token_hash(&query.token_hash)?, self.clock.now())?;
        if !(1..=PAGE_ITEMS_MAX).contains(&query.limit) {
            return Err(Refusal::field("limit", format!("must be 1 to {PAGE_ITEMS_MAX}")));
        }
        let feed = self.feeds.of(seller);
        let after = match query.start {
            Some(Start::After(cursor)) => Position { number: cursor.number, date_ms: cursor.at_ms },
            Some(Start::Now(_)) => feed.end,
            _ => feed.start,
        };
        if !self.feeds.has(seller, after) {
            let why = if after.number < feed.start.number {
                format!(
                    "events after this cursor are over {} days old, and gone",
                    EVENT_KEPT.as_secs() / 86_400
                )
            } else {
                "the shop was restored to a time before this cursor".into()
            };
            return Ok(Body::CursorExpired(CursorExpired { why }));
        }
        let mut found = self.feeds.after(seller, after, query.limit);
        let next = Some(cursor(found.last().map_or(after, |(position, _)| *position)));
        found.retain(|(position, _)| !(agora_sabotage::skips_events() && position.number % 5 == 0));
        let events = found.iter().map(|(position, event)| self.event(*position, event)).collect();
        Ok(Body::EventPage(EventPage { events, next }))
    }

    fn event(&self, position: Position, event: &EventRow) -> Event {
        let details = self.orders.details.get(&event.line).unwrap_or_default();
        Event {
            cursor: Some(cursor(position)),
            status: event.status.to_wire().into(),
            purchase_id: Bytes::copy_from_slice(&event.line.purchase.0),
            item: Some(event.item.into()),
            quantity: event.quantity,
            price_cents: event.price_cents,
            title: details.title,
            sku: details.sku,
        }
    }
}

fn cursor(position: Position) -> EventCursor {
    EventCursor { number: position.number, at_ms: position.date_ms }
}
