//! Responses that wait for events.
//!
//! They wait in their bodies. The handler has returned by then, so a listener holds no admission slot, and is under no
//! request deadline. The status is decided by then too, so a later error only ends the body: the client's next call
//! gets it. The connection asks for the next piece only when it has room, so a slow client buffers one page at most.

use std::convert::Infallible;
use std::time::Duration;

use agora_proto::limits::SESSION_IDLE;
use agora_proto::v1::customer::{self, list_events::Start};
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use tokio::time::Instant;

use super::page::{Event, EventPage};
use super::sse;
use crate::app::Context;
use crate::auth::token::Token;
use crate::feed;
use crate::feed::listeners::{Listener, Woken};
use crate::problem::Problem;

/// The type of the message that tells where `cursor=now` is.
const FEED_START: &str = "feed.start";

/// A quiet stream gets a comment this often. It keeps proxies from closing the connection, and shows when the client
/// has left. It is below the 5 s after which httpx, by default, gives up on a read.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(4);
/// An open stream counts as a call this often, which keeps its session alive.
const SESSION_REFRESH: Duration = Duration::from_secs(SESSION_IDLE.as_secs() * 2 / 5);

/// A client that has had its first read.
pub struct Follower {
    pub context: Context,
    pub token: Token,
    pub seller: u64,
    pub limit: u32,
    pub listener: Listener,
    /// The latest page, with the events that are not sent yet.
    pub page: customer::EventPage,
}

impl Follower {
    /// Responds with the first page that has events, or with an empty one.
    pub(crate) fn long_poll(mut self, until: Instant) -> Response {
        let page = async move {
            while self.page.events.is_empty()
                && Instant::now() < until
                && self.listener.wait(until).await == Woken::News
                && self.read().await.is_ok()
            {}
            json(&self.take_page())
        };
        let headers = [("content-type", "application/json"), ("cache-control", "no-store")];
        (headers, body(page.into_stream().boxed())).into_response()
    }

    /// Responds with server-sent events, until the session ends or the feed can't be read.
    pub fn stream(mut self, credential: String, start: Option<Start>) -> Response {
        // A client that reconnected with `cursor=now` again would skip what happened in between.
        let first = match start {
            Some(Start::Now(_)) => {
                let id = self.take_page().next_cursor;
                sse::message(&id, FEED_START, &json(&serde_json::json!({"id": id, "type": FEED_START})))
            }
            _ => sse::HEARTBEAT.into(),
        };
        let refresh_at = Instant::now() + SESSION_REFRESH;
        let events = EventStream { follower: self, credential, refresh_at, is_behind: false };
        let rest = stream::unfold(Some(events), |events| async move {
            let mut events = events?;
            Some(match events.next().await {
                Ok(text) => (text, Some(events)),
                Err(problem) => (sse::ending(problem.code()), None),
            })
        });
        (sse::HEADERS, body(stream::iter([first]).chain(rest).boxed())).into_response()
    }

    async fn read(&mut self) -> Result<(), Problem> {
        let _turn = self.listener.turn(self.context.database_timeout).await?;
        let after = Start::After(self.page.next.unwrap_or_default());
        self.page = feed::read(&self.context.anew(), &self.token, Some(after), self.limit).await?;
        Ok(())
    }

    fn take_page(&mut self) -> EventPage {
        let page = self.page.clone();
        self.page.events.clear();
        EventPage::new(self.seller, page)
    }
}

struct EventStream {
    follower: Follower,
    /// The bearer token as it was sent. A JWT may expire before its session does.
    credential: String,
    refresh_at: Instant,
    /// The last page was full, so more may follow without a notice.
    is_behind: bool,
}

impl EventStream {
    /// The next piece of the body: some events, or a heartbeat.
    async fn next(&mut self) -> Result<String, Problem> {
        let heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        while self.follower.page.events.is_empty() && Instant::now() < heartbeat_at {
            if Instant::now() >= self.refresh_at {
                self.refresh_session().await?;
            } else if !self.is_behind {
                match self.follower.listener.wait(heartbeat_at).await {
                    Woken::News => {}
                    Woken::TimeIsUp => break,
                    Woken::Closed => return Err(Problem::unavailable("this frontend is stopping")),
                }
            }
            self.follower.read().await?;
            self.is_behind = false;
        }
        let events = self.follower.take_page().events;
        self.is_behind = events.len() == self.follower.limit as usize;
        let message = |it: &Event| sse::message(&it.id, it.kind, &json(it));
        Ok(if events.is_empty() { sse::HEARTBEAT.into() } else { events.iter().map(message).collect() })
    }

    async fn refresh_session(&mut self) -> Result<(), Problem> {
        let Follower { context, token, listener, .. } = &self.follower;
        let _turn = listener.turn(context.database_timeout).await?;
        let context = context.anew();
        context.verify_if_jwt(&self.credential).await?;
        context.user(token).await?;
        self.refresh_at = Instant::now() + SESSION_REFRESH;
        Ok(())
    }
}

/// It has no line break, whatever a title holds.
fn json(value: &impl serde::Serialize) -> String {
    // Serializing strings and integers cannot fail.
    serde_json::to_string(value).unwrap_or_default()
}

fn body(pieces: BoxStream<'static, String>) -> Body {
    Body::from_stream(pieces.map(Ok::<_, Infallible>))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_stream_stays_within_the_default_read_timeout_of_httpx() {
        assert!(HEARTBEAT_INTERVAL + Duration::from_secs(1) <= Duration::from_secs(5));
    }
}
