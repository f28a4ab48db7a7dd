//! The format of server-sent events.
//!
//! A blank line dispatches a message, so it only ever follows an id, a type and data. Some libraries drop the id of
//! a message without data. After a comment, a blank line would erase the last id of a resumed stream, and some
//! libraries would yield an empty event.

use axum::http::{HeaderMap, header};

const MEDIA_TYPE: &str = "text/event-stream";

/// The last one tells nginx not to hold the body back.
pub const HEADERS: [(&str, &str); 3] =
    [("content-type", MEDIA_TYPE), ("cache-control", "no-store"), ("x-accel-buffering", "no")];

/// An empty comment.
pub const HEARTBEAT: &str = ":\n";

pub fn is_accepted(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split([',', ';'])).any(|kind| kind.trim().eq_ignore_ascii_case(MEDIA_TYPE))
}

pub fn last_event_id(headers: &HeaderMap) -> Option<String> {
    let id = String::from_utf8_lossy(headers.get("last-event-id")?.as_bytes());
    Some(id.into_owned()).filter(|id| !id.is_empty())
}

/// `data` must be one line.
pub fn message(id: &str, kind: &str, data: &str) -> String {
    format!("id: {id}\nevent: {kind}\ndata: {data}\n\n")
}

/// The comment that says why a stream ends.
pub fn ending(code: &str) -> String {
    format!(": {code}\n")
}
