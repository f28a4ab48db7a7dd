//! `GET /events`: a seller's order events, as a page, a long poll or server-sent events.

mod delivery;
mod page;
mod sse;
mod wait;

use std::time::Duration;

use agora_proto::limits::{EVENT_WAIT_MAX, PAGE_ITEMS_DEFAULT, PAGE_ITEMS_MAX};
use agora_proto::v1::customer::list_events::Start;
use agora_proto::v1::customer::{Empty, EventCursor};
use axum::Json;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use tokio::time::Instant;

use crate::app::Context;
use crate::auth::token::{Token, credential};
use crate::feed;
use crate::problem::{Problem, ProblemBody};
use crate::rest::cursor::{self, Listing};
use crate::rest::query::{self, RawQuery};
pub use delivery::EventDelivery;
use page::EventPage;
use wait::Follower;

const WAIT_MAX_S: u32 = EVENT_WAIT_MAX.as_secs() as u32;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EventsQuery {
    #[serde(default, deserialize_with = "query::string")]
    cursor: Option<String>,
    #[serde(default, deserialize_with = "query::number::<_, _, 1, PAGE_ITEMS_MAX>")]
    limit: Option<u32>,
    #[serde(default, deserialize_with = "query::number::<_, _, 0, WAIT_MAX_S>")]
    wait: u64,
}

/// Read your order events, oldest first.
///
/// Each line that you sell has a `sale.paid`, and one event for each later status. Events are kept for 30 days. With
/// `Accept: text/event-stream` they come as server-sent events, and `Last-Event-ID` overrides `cursor`. A stream from
/// `cursor=now` starts with a `feed.start` message. In place of a 503, a stream ends at once; so does a resumed one in
/// place of a 429.
#[utoipa::path(get, path = "/v1/events", tag = "sales", security(("session" = [])), params(
    ("cursor" = Option<String>, Query, pattern = "^(now|[0-9a-f]{48})$",
        description = "A `next_cursor`, an event's `id`, or `now` for the end. If omitted, the oldest event comes first."),
    ("limit" = Option<u32>, Query, description = "Page size, 1 to 100", maximum = 100, minimum = 1),
    ("wait" = Option<u32>, Query, description = "If there is no event, wait this many seconds for one", maximum = 30),
), responses(
    (status = 200, description = "The next events, if any",
        content((EventPage = "application/json"), (String = "text/event-stream"))),
    (status = 410, description = "`cursor_expired`: `detail` says how to resynchronize", body = ProblemBody),
))]
pub async fn list_events(
    context: Context,
    token: Token,
    headers: HeaderMap,
    query: RawQuery,
) -> Result<Response, Problem> {
    let began = Instant::now();
    let (caller, EventsQuery { cursor, limit, wait }) =
        context.caller(token, async { query.parse() }).await?;
    let (seller, token, is_stream) = (caller.user.id, caller.token, sse::is_accepted(&headers));
    let cursor = sse::last_event_id(&headers).filter(|_| is_stream).or(cursor);
    let start = match cursor.map(|text| start(seller, &text)).transpose() {
        Ok(start) => start,
        Err(problem) => return Err(context.auth_error_or(&token, problem).await),
    };
    let limit = limit.unwrap_or(if is_stream { PAGE_ITEMS_MAX } else { PAGE_ITEMS_DEFAULT });
    // Before the read, so that no event falls between the two.
    let listener = (is_stream || wait > 0).then(|| context.listeners.join(seller, context.address));
    let page = feed::read(&context, &token, start, limit).await?;
    let Some(listener) = listener.filter(|_| is_stream || page.events.is_empty()) else {
        return Ok(Json(EventPage::new(seller, page)).into_response());
    };
    let follower = Follower { context, token, seller, limit, listener: listener?, page };
    Ok(if is_stream {
        follower.stream(credential(&headers)?.to_owned(), start)
    } else {
        follower.long_poll(began + Duration::from_secs(wait))
    })
}

fn start(seller: u64, text: &str) -> Result<Start, Problem> {
    if text == "now" {
        return Ok(Start::Now(Empty::default()));
    }
    let (number, at_ms) = cursor::decode(Listing::Events, &seller.to_be_bytes(), text).map_err(|_| {
        Problem::field("cursor", "must be now, or an event's id or a next_cursor of your own feed")
    })?;
    Ok(Start::After(EventCursor { number, at_ms }))
}
