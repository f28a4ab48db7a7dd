//! The calls of the TCP API, as REST requests.

use agora_proto::common::Role;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

use crate::idempotency;
use crate::problem::Problem;
use crate::rest::body::parse_object;
use crate::rest::fields;

/// Name, method and path.
type Call = (&'static str, &'static str, &'static str);

const COMMON: &[Call] = &[
    ("Login", "POST", "/sessions"),
    ("Logout", "DELETE", "/session"),
    ("LogoutEverywhere", "DELETE", "/sessions"),
    ("ChangePassword", "PUT", "/password"),
    ("CloseAccount", "POST", "/account/close"),
    ("GetSellerRating", "GET", "/sellers/{seller_id}/rating"),
    ("GetCategories", "GET", "/categories"),
];
const SELLER: &[Call] = &[
    ("CreateAccount", "POST", "/sellers"),
    ("RegisterItemForSale", "POST", "/items"),
    ("ChangeItemPrice", "PATCH", "/items/{item_id}"),
    ("EditItem", "PATCH", "/items/{item_id}"),
    ("UpdateUnitsForSale", "POST", "/items/{item_id}/units"),
    ("RemoveItem", "DELETE", "/items/{item_id}"),
    ("DisplayItemsForSale", "GET", "/items"),
    ("GetItem", "GET", "/items/{item_id}"),
    ("GetEvents", "GET", "/events"),
    ("GetSales", "GET", "/sales"),
    ("GetSale", "GET", "/sales/{purchase_id}/{item_id}"),
    ("CorrectTracking", "PATCH", "/sales/{purchase_id}/{item_id}"),
    ("ShipLine", "POST", "/sales/{purchase_id}/{item_id}/ship"),
    ("RefundLine", "POST", "/sales/{purchase_id}/{item_id}/refund"),
];
const BUYER: &[Call] = &[
    ("CreateAccount", "POST", "/buyers"),
    ("SearchItemsForSale", "GET", "/items"),
    ("GetItem", "GET", "/items/{item_id}"),
    ("AddItemToCart", "POST", "/cart/items"),
    ("RemoveItemFromCart", "DELETE", "/cart/items/{item_id}"),
    ("SaveCart", "PUT", "/saved-cart"),
    ("GetSavedCart", "GET", "/saved-cart"),
    ("ClearCart", "DELETE", "/cart"),
    ("DisplayCart", "GET", "/cart"),
    ("MakePurchase", "POST", "/purchases"),
    ("ProvideFeedback", "PUT", "/items/{item_id}/feedback"),
    ("GetBuyerPurchases", "GET", "/purchases"),
    ("CancelLine", "POST", "/purchases/{purchase_id}/lines/{item_id}/cancel"),
];
/// As in the head of an HTTP request.
const QUERY_BYTES_MAX: usize = 16 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Frame {
    #[serde(deserialize_with = "fields::text::<_, 64>")]
    api: String,
    #[serde(default, deserialize_with = "payload")]
    payload: Map<String, Value>,
    #[serde(default, deserialize_with = "header_value")]
    session_id: Option<HeaderValue>,
    #[serde(default, deserialize_with = "header_value")]
    idempotency_key: Option<HeaderValue>,
}

fn payload<'de, D: Deserializer<'de>>(field: D) -> Result<Map<String, Value>, D::Error> {
    fields::nullable(field, "an object", |value| value.as_object().cloned()).map(Option::unwrap_or_default)
}

fn header_value<'de, D: Deserializer<'de>>(field: D) -> Result<Option<HeaderValue>, D::Error> {
    fields::nullable(field, "a string without control characters", |value| value.as_str()?.parse().ok())
}

pub fn request(role: Role, frame: &[u8]) -> Result<Request, Problem> {
    let Frame { api, mut payload, session_id, idempotency_key } = parse_object(frame)?.parse()?;
    let (method, path) = match find(role, &api)? {
        ("GetSellerRating", ..) if role == Role::Seller && payload.is_empty() => ("GET", "/rating"),
        (_, method, path) => (method, path),
    };
    let mut request = Request::builder().method(method).header(header::CONTENT_TYPE, "application/json");
    if let Some(token) = session_id {
        request = request.header(header::AUTHORIZATION, [b"Bearer ", token.as_bytes()].concat());
    }
    if let Some(key) = idempotency_key {
        request = request.header(idempotency::HEADER, key);
    }
    let path = fill_in(path, &mut payload)?;
    let request = match method {
        "GET" | "DELETE" => request.uri(format!("/v1{path}?{}", query(&payload)?)).body(Body::empty()),
        _ => request.uri(format!("/v1{path}")).body(Value::Object(payload).to_string().into()),
    };
    request.map_err(|_| too_long())
}

fn find(role: Role, api: &str) -> Result<Call, Problem> {
    let calls = COMMON.iter().chain(if role == Role::Buyer { BUYER } else { SELLER });
    calls.clone().find(|(name, ..)| *name == api).copied().ok_or_else(|| {
        let names: Vec<_> = calls.map(|(name, ..)| *name).collect();
        Problem::field("api", format!("api must be one of {}", names.join(", ")))
    })
}

/// Moves the path's parameters out of the payload.
fn fill_in(path: &str, payload: &mut Map<String, Value>) -> Result<String, Problem> {
    let mut filled = path.to_owned();
    for name in path.split(['{', '}']).skip(1).step_by(2) {
        let value = payload.remove(name).filter(|value| value != "");
        let value = value.ok_or_else(|| Problem::field(name, format!("{name} is missing")))?;
        filled = filled.replace(&format!("{{{name}}}"), &encode(name, &value)?);
    }
    Ok(filled)
}

fn query(payload: &Map<String, Value>) -> Result<String, Problem> {
    let mut query = String::new();
    for (name, value) in payload.iter().filter(|(_, value)| !value.is_null()) {
        let name = if name == "keywords" { "keyword" } else { name };
        for value in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            query += &format!("{}={}&", utf8_percent_encode(name, NON_ALPHANUMERIC), encode(name, value)?);
            if query.len() > QUERY_BYTES_MAX {
                return Err(too_long());
            }
        }
    }
    Ok(query)
}

fn encode(name: &str, value: &Value) -> Result<String, Problem> {
    match value {
        Value::String(text) => Ok(utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()),
        Value::Number(number) => Ok(number.to_string()),
        _ => Err(Problem::field(name, format!("{name} must be a string or a number"))),
    }
}

fn too_long() -> Problem {
    Problem::field("payload", "payload is too long for this call")
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn no_text_in_a_payload_changes_the_route() {
        let (mut random, alphabet) = (StdRng::seed_from_u64(1), Vec::from_iter("/?#&=%. {}\n\0é1-".chars()));
        for _ in 0..500 {
            let text: String = alphabet.choose_multiple(&mut random, 6).collect();
            let frame = json!({"api": "GetItem", "payload": {"item_id": text, &text: text}}).to_string();
            let uri = request(Role::Buyer, frame.as_bytes()).unwrap().uri().to_string();
            assert_eq!(uri.replace(|c: char| c.is_ascii_alphanumeric() || c == '%', ""), "///?=&");
            assert!(request(Role::Buyer, &frame.as_bytes()[..random.random_range(0..frame.len())]).is_err());
        }
    }
}
