//! Query strings, deserialized like bodies. Each parameter is the list of its values.

use std::convert::Infallible;
use std::fmt::Display;

use agora_proto::limits::{PAGE_ITEMS_DEFAULT, PAGE_ITEMS_MAX};
use axum::extract::FromRequestParts;
use axum::http::Uri;
use axum::http::request::Parts;
use percent_encoding::percent_decode_str;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::problem::Problem;
use crate::rest::fields::{Empty, Fields};

/// An unparsed query string. Parsing is deferred, so that authentication errors come first.
pub struct RawQuery(String);

impl<S: Send + Sync> FromRequestParts<S> for RawQuery {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(RawQuery(parts.uri.query().unwrap_or_default().to_owned()))
    }
}

impl RawQuery {
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        decode(&self.0)?.parse()
    }
}

/// Rejects any parameter. Ignoring the one in `DELETE /cart?item_id=3-17` would clear the whole cart.
#[derive(Debug)]
pub struct NoQuery;

impl<S: Send + Sync> FromRequestParts<S> for NoQuery {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        NoQuery::of(&parts.uri)
    }
}

impl NoQuery {
    pub fn of(uri: &Uri) -> Result<Self, Problem> {
        decode(uri.query().unwrap_or_default())?.parse().map(|Empty {}| NoQuery)
    }
}

fn decode(query: &str) -> Result<Fields, Problem> {
    // `form_urlencoded` would silently replace invalid bytes.
    percent_decode_str(query)
        .decode_utf8()
        .map_err(|_| Problem::malformed("the query string is not UTF-8"))?;
    let mut fields = Fields::default();
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        if let Value::Array(values) = fields.0.entry(name).or_insert(Value::Array(Vec::new())) {
            values.push(value.into());
        }
    }
    Ok(fields)
}

/// The parameters of a paginated listing.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Page {
    #[serde(default = "default_limit", deserialize_with = "number::<_, _, 1, PAGE_ITEMS_MAX>")]
    pub limit: u32,
    #[serde(default, deserialize_with = "string")]
    pub cursor: Option<String>,
}

fn default_limit() -> u32 {
    PAGE_ITEMS_DEFAULT
}

/// Converts a parameter that must not repeat, or fails with "must be `expected`".
pub fn single<'de, D: Deserializer<'de>, T>(
    field: D,
    expected: impl Display,
    parse: fn(&str) -> Option<T>,
) -> Result<T, D::Error> {
    match &Vec::<String>::deserialize(field)?[..] {
        [text] => parse(text).ok_or_else(|| Error::custom(format_args!("must be {expected}"))),
        _ => Err(Error::custom("may be given once")),
    }
}

pub fn string<'de, D: Deserializer<'de>>(field: D) -> Result<Option<String>, D::Error> {
    single(field, "a string", |text| Some(text.to_owned())).map(Some)
}

pub fn number<'de, D: Deserializer<'de>, T: From<u32>, const MIN: u32, const MAX: u32>(
    field: D,
) -> Result<T, D::Error> {
    single(field, format_args!("a whole number from {MIN} to {MAX}"), |text| {
        text.parse().ok().filter(|number| (MIN..=MAX).contains(number) && !text.starts_with('+')).map(T::from)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn page(text: &str) -> Result<Page, Problem> {
        RawQuery(text.to_owned()).parse()
    }

    fn at_fault<T: std::fmt::Debug>(result: Result<T, Problem>) -> String {
        result.unwrap_err().at_fault().unwrap().to_owned()
    }

    #[test]
    fn only_lists_may_repeat() {
        let fields = decode("keyword=a+b&limit=5&keyword=%C5%BE").unwrap();
        assert_eq!(fields.0["keyword"], serde_json::json!(["a b", "ž"]));
        assert_eq!(at_fault(page("limit=5&limit=6")), "limit");
    }

    #[test]
    fn limits_are_whole_numbers_from_1_to_100() {
        assert_eq!(page("limit=100").unwrap().limit, 100);
        assert_eq!(page("").unwrap().limit, PAGE_ITEMS_DEFAULT);
        for text in ["0", "101", "-1", "+1", "%2B1", "1.5", "", "x", "99999999999999999999", "%00", "٣"] {
            assert_eq!(at_fault(page(&format!("limit={text}"))), "limit", "{text}");
        }
    }

    #[test]
    fn invalid_utf8_is_malformed() {
        assert_eq!(page("keyword=%ff").unwrap_err().code(), "malformed_request");
    }

    #[test]
    fn unknown_parameters_are_rejected() {
        assert_eq!(at_fault(page("odd=1")), "odd");
        for uri in ["/v1/cart", "/v1/cart?", "/v1/cart?&", "/v1/cart?&&"] {
            assert!(NoQuery::of(&Uri::from_static(uri)).is_ok(), "{uri}");
        }
        assert_eq!(at_fault(NoQuery::of(&Uri::from_static("/v1/cart?item_id=3-17"))), "item_id");
    }

    proptest! {
        #[test]
        fn no_query_makes_it_panic(text in "(limit=|cursor=)?\\PC{0,60}") {
            let _ = page(&text);
        }
    }
}
