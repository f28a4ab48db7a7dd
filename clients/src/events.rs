//! Reads a seller's feed of order events, by long polling.
//!
//! The position in the feed is a cursor that only the client holds. A poll can therefore be repeated at any
//! frontend, or be abandoned, without a gap or a repeat.

use std::collections::VecDeque;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use crate::client::Client;
use crate::error::Error;
use crate::model::{Event, EventKind, EventPage, EventStart, Page};
use crate::seller::{Seller, SellerClient};
use crate::transport::Request;

/// The longest wait that frontends accept.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The wait of a stream's polls. Proxies often close a connection after 30 idle seconds.
const STREAM_WAIT: Duration = Duration::from_secs(25);
/// The largest page that frontends send, which also bounds a stream's buffer.
pub(crate) const PAGE_EVENTS_MAX: u32 = 100;
/// The least time between the starts of polls that bring no event. A frontend may end a wait at once.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A page whose events may have types that a later version introduced.
#[derive(Deserialize)]
struct RawPage {
    events: Vec<Value>,
    next_cursor: String,
}

impl RawPage {
    /// Drops the events of unknown types. Failing on one would stop a follower at it for ever.
    fn known(self) -> Result<EventPage, Error> {
        let is_unknown =
            |event: &Value| event["type"].is_string() && EventKind::deserialize(&event["type"]).is_err();
        let events: Result<_, _> =
            self.events.iter().filter(|event| !is_unknown(event)).map(Event::deserialize).collect();
        let events = events.map_err(|error| Error::BadAnswer(error.to_string()))?;
        Ok(EventPage { events, next_cursor: self.next_cursor })
    }
}

impl Client<Seller> {
    /// Returns up to `limit` (1 to 100) of this seller's order events, oldest first. Events of a type that this
    /// version does not know are skipped.
    ///
    /// If there is no event yet, waits up to `wait` for one. The wait is rounded up to whole seconds, is capped
    /// at 30 s, and does not count against the [deadline](crate::ClientOptions::deadline). It may end early with
    /// an empty page, for example after a failover.
    ///
    /// # Errors
    /// `cursor_expired` if events after the cursor are lost. To resynchronize, get a cursor with
    /// [`EventStart::Now`], read the [sales](Self::detailed_sales), and continue from that cursor.
    /// `invalid_field` for a garbled cursor or another seller's. `not_found` if all frontends predate the feed.
    pub async fn events(
        &self,
        start: &EventStart,
        limit: Option<u32>,
        wait: Duration,
    ) -> Result<EventPage, Error> {
        let mut page = Page { limit, cursor: start.cursor() };
        let mut wait = Duration::from_secs(wait.min(WAIT_MAX).as_secs_f64().ceil() as u64);
        if *start == EventStart::Now && !wait.is_zero() {
            // A retry would resolve "now" anew, and skip the events that came during the wait.
            page.cursor = Some(self.raw_events(&page, Duration::ZERO).await?.next_cursor);
        }
        loop {
            let raw = self.raw_events(&page, wait).await?;
            let is_end = raw.events.is_empty();
            let known = raw.known()?;
            // Callers take an empty page for the end of the feed, so read past one of only unknown events.
            if is_end || !known.events.is_empty() {
                return Ok(known);
            }
            (page.cursor, wait) = (Some(known.next_cursor), Duration::ZERO);
        }
    }

    async fn raw_events(&self, page: &Page, wait: Duration) -> Result<RawPage, Error> {
        self.read(Request { wait, ..Request::get("/events", page.query()) }).await
    }

    /// Returns a stream of this seller's order events, which shares this client's session and keeps it alive.
    ///
    /// Nothing is sent before the first call of [`EventStream::next`], so that is the moment which
    /// [`EventStart::Now`] refers to. To fix it earlier, get a cursor from [`events`](Self::events).
    #[must_use]
    pub fn follow_events(&self, start: EventStart) -> EventStream {
        EventStream { client: self.clone(), position: start, fetched: VecDeque::new(), not_before: None }
    }
}

/// A seller's order events in order, with no gap and no repeat, across failovers.
///
/// To continue in another process, store the [`id`](Event::id) of each event once it is handled, and start
/// [after](EventStart::After) it. `examples/ship.rs` does so.
#[derive(Debug)]
pub struct EventStream {
    client: SellerClient,
    /// Where the next poll starts, which is after the events in `fetched`.
    position: EventStart,
    fetched: VecDeque<Event>,
    not_before: Option<Instant>,
}

impl EventStream {
    /// Waits for the next event. Cancel-safe.
    ///
    /// # Errors
    /// Those of [`Client::events`], and [`Error::Unavailable`] if an outage outlasts the deadline. After an error
    /// the stream has lost nothing, and `next` may be called again.
    pub async fn next(&mut self) -> Result<Event, Error> {
        loop {
            if let Some(event) = self.fetched.pop_front() {
                return Ok(event);
            }
            self.fetched = self.poll().await?.events.into();
        }
    }

    /// Polls once, and moves past the page. Nothing changes before the last await, which makes it cancel-safe.
    pub(crate) async fn poll(&mut self) -> Result<EventPage, Error> {
        if let Some(time) = self.not_before {
            sleep_until(time).await;
        }
        // The first cursor must be kept at once: a wait may be cancelled or fail, and "now" moves on.
        let is_resolving = self.position == EventStart::Now;
        let wait = if is_resolving { Duration::ZERO } else { STREAM_WAIT };
        let began = Instant::now();
        let page = self.client.events(&self.position, Some(PAGE_EVENTS_MAX), wait).await;
        let has_advanced = page.as_ref().is_ok_and(|page| is_resolving || !page.events.is_empty());
        self.not_before = (!has_advanced).then(|| began + IDLE_POLL_INTERVAL);
        page.inspect(|page| self.position = EventStart::After(page.next_cursor.clone()))
    }
}
