//! Request bodies, bounded in size and time.
//!
//! A JSON body must be one object without duplicate keys. Unknown fields are rejected, so that a typo such as
//! `expectedVersion` cannot cause a lost update.

use std::fmt;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::problem::Problem;
use crate::rest::fields::{Empty, Fields};
use crate::rest::query::NoQuery;

/// Largest body of a request, except for an item with details.
pub const BODY_BYTES: usize = 64 * 1024;
/// The largest integer that every JSON parser reads exactly.
pub const EXACT_MAX: i64 = (1 << 53) - 1;
/// How much of an oversized body is drained, so that its sender sees the response instead of a reset.
const DISCARDED_BYTES: usize = 1024 * 1024;
/// How long a body may take to arrive.
pub(crate) const RECEIVE_TIMEOUT: Duration = Duration::from_secs(5);

impl<S: Send + Sync> FromRequest<S> for Fields {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let (parts, body) = request.into_parts();
        json_object(&parts, &receive(body).await?)
    }
}

/// The fields of a request that must have a JSON body and no query.
pub fn json_object(parts: &Parts, body: &[u8]) -> Result<Fields, Problem> {
    NoQuery::of(&parts.uri)?;
    check_media_type(&parts.headers)?;
    parse_object(body)
}

/// An optional body. An absent one counts as `{}`.
#[derive(Debug)]
pub struct OptionalFields(pub Fields);

impl<S: Send + Sync> FromRequest<S> for OptionalFields {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let (parts, body) = request.into_parts();
        let bytes = receive(body).await?;
        if bytes.is_empty() {
            return NoQuery::of(&parts.uri).map(|_| OptionalFields(Fields::default()));
        }
        json_object(&parts, &bytes).map(OptionalFields)
    }
}

/// Accepts only an empty body or `{}`, whatever the media type. Ignoring `{"quantity":1}` on a DELETE would
/// remove all units.
#[derive(Debug)]
pub struct NoFields;

impl<S: Send + Sync> FromRequest<S> for NoFields {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let bytes = receive(request.into_body()).await?;
        if !bytes.trim_ascii().is_empty() {
            parse_object(&bytes)?.parse::<Empty>()?;
        }
        Ok(NoFields)
    }
}

/// Fails at once on `request_timeout`, which leaves no time to authenticate. Defers other errors until after
/// authentication.
pub fn arrived<T>(body: Result<T, Problem>) -> Result<Result<T, Problem>, Problem> {
    match body {
        Err(problem) if problem.code() == "request_timeout" => Err(problem),
        body => Ok(body),
    }
}

async fn receive(body: Body) -> Result<Bytes, Problem> {
    receive_up_to(body, BODY_BYTES).await
}

/// A body of any kind, of at most `limit` bytes.
pub async fn receive_up_to(body: Body, limit: usize) -> Result<Bytes, Problem> {
    tokio::time::timeout(RECEIVE_TIMEOUT, collect(body, limit))
        .await
        .map_err(|_| Problem::request_timeout())?
}

async fn collect(body: Body, limit: usize) -> Result<Bytes, Problem> {
    let mut stream = body.into_data_stream();
    let mut collected = BytesMut::new();
    let mut length = 0;
    while let Some(chunk) = stream.next().await {
        let chunk = chunk.map_err(|_| Problem::malformed("the body is incomplete"))?;
        length += chunk.len();
        if length <= limit {
            collected.extend_from_slice(&chunk);
        } else if length > limit + DISCARDED_BYTES {
            break;
        }
    }
    if length > limit { Err(Problem::payload_too_large(limit)) } else { Ok(collected.freeze()) }
}

fn check_media_type(headers: &HeaderMap) -> Result<(), Problem> {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let essence = value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let json =
        essence == "application/json" || (essence.starts_with("application/") && essence.ends_with("+json"));
    if json { Ok(()) } else { Err(Problem::unsupported_media_type()) }
}

/// Parses a JSON object, or fails with `malformed_request`.
pub fn parse_object(bytes: &[u8]) -> Result<Fields, Problem> {
    let text = std::str::from_utf8(bytes).map_err(|_| Problem::malformed("the body is not UTF-8"))?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if text.trim().is_empty() {
        return Err(Problem::malformed("the body is empty; it must be a JSON object"));
    }
    // Report the position but not the text, which may be a password.
    let unreadable = |error: serde_json::Error| {
        // serde_json has no error kind for this.
        let what = match error.to_string().starts_with("recursion limit") {
            true => "the body is nested too deeply",
            false if error.is_data() => DUPLICATE,
            false => "the body is not JSON",
        };
        Problem::malformed(format!("{what} (line {} column {})", error.line(), error.column()))
    };
    match serde_json::from_str(text).map_err(unreadable)? {
        Unambiguous(Value::Object(values)) => Ok(Fields(values)),
        _ => Err(Problem::malformed("the body must be a JSON object")),
    }
}

const DUPLICATE: &str = "the body names a field twice";

/// JSON without duplicate keys. serde_json would keep the last value, while a proxy may act on the first.
struct Unambiguous(Value);

impl<'de> Deserialize<'de> for Unambiguous {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor).map(Unambiguous)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        // In JSON Schema, `2.0` is an integer.
        let is_integer = value.fract() == 0.0 && value.abs() <= EXACT_MAX as f64;
        Ok(if is_integer { (value as i64).into() } else { value.into() })
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let mut values = Vec::new();
        while let Some(Unambiguous(value)) = seq.next_element()? {
            values.push(value);
        }
        Ok(Value::Array(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut values = Map::new();
        while let Some((name, Unambiguous(value))) = map.next_entry()? {
            if values.insert(name, value).is_some() {
                return Err(A::Error::custom(DUPLICATE));
            }
        }
        Ok(Value::Object(values))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_integer_may_have_a_zero_fraction() {
        assert_eq!(parse_object(br#"{"n": -2.0}"#).unwrap().0["n"].as_i64(), Some(-2));
    }

    #[test]
    fn anything_but_a_json_object_is_malformed() {
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(10_000), "]".repeat(10_000));
        let bodies: [&[u8]; 14] = [
            b"",
            b"  ",
            b"{",
            b"nonsense",
            b"[]",
            b"\"text\"",
            b"17",
            b"null",
            b"{} {}",
            b"{\"a\":1,\"a\":2}",
            b"{\"card\":{\"a\":1,\"a\":2}}",
            b"{\"list\":[{\"a\":1,\"a\":2}]}",
            b"{\"a\":\"\xff\"}",
            deep.as_bytes(),
        ];
        for body in bodies {
            let problem = parse_object(body).unwrap_err();
            assert_eq!(problem.code(), "malformed_request", "{:?}", &body[..body.len().min(40)]);
        }
    }

    #[test]
    fn excessive_nesting_is_named() {
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(10_000), "]".repeat(10_000));
        let problem = parse_object(deep.as_bytes()).unwrap_err();
        assert!(format!("{problem:?}").contains("nested too deeply"), "{problem:?}");
    }

    #[test]
    fn a_malformed_body_is_not_echoed() {
        for body in ["\"secret\"", "{\"password\":\"secret\" x", "{\"password\":secret}"] {
            let problem = parse_object(body.as_bytes()).unwrap_err();
            assert!(!format!("{problem:?}").contains("secret"), "{problem:?}");
        }
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(bytes: Vec<u8>) {
            let _ = parse_object(&bytes);
        }
    }
}
