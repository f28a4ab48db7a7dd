//! Reading a seller's feed of order events, and waiting for more of it.
//!
//! Events only ever come from a linearizable read. A [notice](listeners) just says when to read again, so one that is
//! late or doubled changes no answer, and a listener costs the databases nothing while its feed is quiet.

pub mod listeners;

use agora_proto::v1::customer::list_events::Start;
use agora_proto::v1::customer::{EventPage, ListEvents, query, response};

use crate::app::Context;
use crate::auth::token::Token;
use crate::databases::expected;
use crate::problem::Problem;

/// Reads a page of the feed of this session's seller. Without a start, it begins at the oldest event.
///
/// # Errors
/// `cursor_expired`, `invalid_session`, or the customer database is unavailable.
pub async fn read(
    context: &Context,
    token: &Token,
    start: Option<Start>,
    limit: u32,
) -> Result<EventPage, Problem> {
    let query = query::Body::ListEvents(ListEvents { token_hash: token.hash(), limit, start });
    match context.databases.query_customer(context.deadline, query).await? {
        response::Body::CursorExpired(expired) => Err(Problem::cursor_expired(&expired.why)),
        page => Ok(expected!(customer::EventPage, page)?),
    }
}
