//! The optional fields of an item in requests. Null reads as empty, which means not set.

use agora_proto::limits::{DESCRIPTION_CHARS, IMAGE_URL_CHARS, TAG_CHARS, TAGS};
use agora_proto::text::is_image_url;
use axum::extract::{FromRequest, Request};
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::problem::Problem;
use crate::rest::body::{BODY_BYTES, json_object, receive_up_to};
use crate::rest::fields::{self, Fields};

const FIELDS: [&str; 6] = ["sku", "title", "description", "tags", "image_url", "category_name"];
/// The largest item has about 14,000 characters, each of which may be escaped into 12 bytes.
const BODY_WITH_DETAILS_BYTES: usize = 192 * 1024;

/// The body of a request for an item. Only one with details may exceed [`BODY_BYTES`].
pub struct ItemFields(pub Fields);

impl<S: Send + Sync> FromRequest<S> for ItemFields {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let (parts, body) = request.into_parts();
        let bytes = receive_up_to(body, BODY_WITH_DETAILS_BYTES).await?;
        let fields = json_object(&parts, &bytes);
        let has_details = |fields: &Fields| FIELDS.iter().any(|name| fields.0.contains_key(*name));
        if bytes.len() > BODY_BYTES && !fields.as_ref().is_ok_and(has_details) {
            return Err(Problem::payload_too_large(BODY_BYTES));
        }
        fields.map(ItemFields)
    }
}

/// Empty, or a [`fields::name`].
pub fn line<'de, D: Deserializer<'de>, T: From<String>, const MAX: usize>(field: D) -> Result<T, D::Error> {
    let text = fields::optional_text(field)?;
    if text.is_empty() {
        Ok(text.into())
    } else {
        fields::name::<_, T, MAX>(Value::from(text)).map_err(Error::custom)
    }
}

pub fn description<'de, D: Deserializer<'de>, T: From<String>>(field: D) -> Result<T, D::Error> {
    let text = fields::optional_text(field)?;
    let count = text.chars().count();
    if count > DESCRIPTION_CHARS {
        return Err(Error::custom(format_args!(
            "must have at most {DESCRIPTION_CHARS} characters, not {count}"
        )));
    }
    if text.chars().any(|c| c.is_control() && !matches!(c, '\n' | '\r' | '\t')) {
        return Err(Error::custom("must not contain control characters but newlines and tabs"));
    }
    Ok(text.into())
}

pub fn tags<'de, D: Deserializer<'de>, T: From<Vec<String>>>(field: D) -> Result<T, D::Error> {
    let value = Value::deserialize(field)?;
    if value.is_null() || value == "" {
        return Ok(Vec::new().into());
    }
    fields::names::<_, T, TAGS, TAG_CHARS>(value).map_err(Error::custom)
}

pub fn image_url<'de, D: Deserializer<'de>, T: From<String>>(field: D) -> Result<T, D::Error> {
    let url = line::<_, String, IMAGE_URL_CHARS>(field)?;
    if url.is_empty() || is_image_url(&url) {
        Ok(url.into())
    } else {
        Err(Error::custom("must be an http or https URL, or a path that starts with one /"))
    }
}
