//! `expected_lines` of a purchase: the cart as the buyer saw it.

use agora_proto::limits::{CART_LINE_UNITS, CART_LINES};
use agora_proto::v1::customer::{CartLine, CartLines};
use serde::Deserializer;
use serde::de::Error;
use serde_json::Value;

use crate::rest::fields;

/// Reads the list, and sorts it by item. Null means absent.
pub fn read<'de, D: Deserializer<'de>>(field: D) -> Result<Option<CartLines>, D::Error> {
    let expected = format!(
        r#"a list of at most {CART_LINES} lines like {{"item_id": "3-17", "quantity": 2}}, with no other fields"#
    );
    let lines: Option<Vec<_>> = fields::nullable(field, &expected, |value| {
        value.as_array().filter(|lines| lines.len() <= CART_LINES)?.iter().map(line).collect()
    })?;
    let Some(mut lines) = lines else { return Ok(None) };
    lines.sort_by_key(|line| line.item);
    if lines.windows(2).any(|pair| pair[0].item == pair[1].item) {
        return Err(Error::custom("must name each item once"));
    }
    Ok(Some(CartLines { lines }))
}

fn line(value: &Value) -> Option<CartLine> {
    let fields = value.as_object().filter(|fields| fields.len() == 2)?;
    let quantity =
        fields.get("quantity")?.as_u64()?.try_into().ok().filter(|it| (1..=CART_LINE_UNITS).contains(it))?;
    Some(CartLine { item: Some(fields.get("item_id")?.as_str()?.parse().ok()?), quantity })
}
