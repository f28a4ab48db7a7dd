//! Ids in paths, as in `/items/3-17`. Parsing is deferred, so that authentication errors come first.

use std::convert::Infallible;
use std::fmt::Display;

use agora_proto::common::ItemId;
use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::request::Parts;
use bytes::Bytes;
use uuid::Uuid;

use crate::problem::Problem;

/// The decoded path parameter, or `None` if it is not UTF-8.
#[derive(Debug)]
pub struct PathId(Option<String>);

impl<S: Send + Sync> FromRequestParts<S> for PathId {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Infallible> {
        let found = RawPathParams::from_request_parts(parts, state).await;
        Ok(PathId(found.ok().and_then(|found| found.iter().next().map(|(_, value)| value.to_owned()))))
    }
}

impl PathId {
    pub fn item(&self) -> Result<ItemId, Problem> {
        let text = self.text()?;
        text.parse().map_err(|error: agora_proto::ParseItemIdError| wrong("item_id", error))
    }

    pub fn purchase(&self) -> Result<Bytes, Problem> {
        purchase_id(self.text()?).ok_or_else(|| wrong("purchase_id", "not a UUID"))
    }

    pub fn seller(&self) -> Result<u64, Problem> {
        let text = self.text()?;
        let digits = text.bytes().all(|byte| byte.is_ascii_digit());
        let id = digits.then(|| text.parse().ok()).flatten();
        id.ok_or_else(|| wrong("seller_id", "not a whole number"))
    }

    fn text(&self) -> Result<&str, Problem> {
        self.0.as_deref().ok_or_else(|| Problem::malformed("the path is not UTF-8"))
    }
}

/// The purchase id and the item id of a line.
pub struct LinePath([PathId; 2]);

impl<S: Send + Sync> FromRequestParts<S> for LinePath {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Infallible> {
        let found = RawPathParams::from_request_parts(parts, state).await.ok();
        let parameter = |at| PathId(found.iter().flatten().nth(at).map(|(_, value)| value.to_owned()));
        Ok(LinePath([0, 1].map(parameter)))
    }
}

impl LinePath {
    pub fn parse(&self) -> Result<(Bytes, ItemId), Problem> {
        let [purchase, item] = &self.0;
        Ok((purchase.purchase()?, item.item()?))
    }
}

pub fn purchase_id(text: &str) -> Option<Bytes> {
    Uuid::try_parse(text).ok().map(|id| Bytes::copy_from_slice(id.as_bytes()))
}

fn wrong(field: &str, why: impl Display) -> Problem {
    Problem::field(field, format!("{field} in the path: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_id_names_its_field() {
        let at_fault = |problem: Problem| problem.at_fault().map(str::to_owned);
        for text in ["", "x", "-1", "3-", "99999999999999999999", "+1"] {
            let id = PathId(Some(text.to_owned()));
            assert_eq!(at_fault(id.item().unwrap_err()).as_deref(), Some("item_id"), "{text}");
            assert_eq!(at_fault(id.seller().unwrap_err()).as_deref(), Some("seller_id"), "{text}");
        }
        assert_eq!(PathId(None).item().unwrap_err().code(), "malformed_request");
        assert_eq!(PathId(Some("17".into())).seller(), Ok(17));
    }
}
