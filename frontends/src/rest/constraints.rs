//! The enums and patterns that make the OpenAPI document as strict as the server.
//!
//! A field means the same in every request, so they go by its name. Responses stay open to new fields.

use agora_proto::limits::TAG_CHARS;
use agora_proto::text::INVISIBLE_CLASS;
use serde_json::{Value, json};

use crate::rest::body::EXACT_MAX;

const CONTROL: &str = r"\x00-\x1f\x7f-\x9f";
const AMOUNT: &str = r"^[0-9]{1,17}(\.[0-9]{1,2})?$";
/// 0.01 to 100,000,000.
const PRICE: &str = r"^0*([1-9][0-9]{0,7}(\.[0-9]{1,2})?|0\.(0[1-9]|[1-9][0-9]?)|100000000(\.00?)?)$";
const DESCRIPTION: &str = r"^[^\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]*$";
/// A character or a line break.
const STREET: &str = r"([^\x00-\x1f\x7f-\x9f]|\r?\n)";
/// What an image URL starts with.
const IMAGE_URL_START: &str =
    r"/$|/[^/\\\x00-\x1f\x7f-\x9f]|[Hh][Tt][Tt][Pp][Ss]?://[^/\\?#\x00-\x20\x7f-\x9f]";
/// A category up to 2^31 - 1, and a number from 1.
const ITEM_ID: &str = "^(0|[1-9][0-9]{0,8}|1[0-9]{9}|20[0-9]{8}|21[0-3][0-9]{7}|214[0-6][0-9]{6}|\
    2147[0-3][0-9]{5}|21474[0-7][0-9]{4}|214748[0-2][0-9]{3}|2147483[0-5][0-9]{2}|21474836[0-3][0-9]|\
    214748364[0-7])-[1-9][0-9]{0,18}$";

/// Adds the constraints to a document.
pub fn constrain(mut api: Value, min_password_length: usize) -> Value {
    for (name, schema) in entries(&mut api["components"]["schemas"]) {
        // Only requests deny unknown fields.
        if schema["additionalProperties"] == false
            && let Some(properties) = schema.get_mut("properties")
        {
            entries(properties).for_each(|(field, schema)| constrain_field(field, schema));
        }
        match name.as_str() {
            "Item" => constrain_field("condition", &mut schema["properties"]["condition"]),
            "ItemEdit" => schema["minProperties"] = 1.into(),
            "Keyword" => schema["pattern"] = visible(CONTROL).into(),
            "Login" => constrain_field("password", &mut schema["properties"]["username"]),
            "NewAccount" => schema["properties"]["password"]["minLength"] = min_password_length.into(),
            "NewItem" => {
                let named = json!({"category_name": {"type": "string", "minLength": 1}});
                schema["anyOf"] =
                    json!([{"required": ["category"]}, {"required": ["category_name"], "properties": named}]);
            }
            "PasswordChange" => {
                schema["properties"]["new_password"]["minLength"] = min_password_length.into()
            }
            "PaymentCard" => {
                schema["properties"]["name"]["pattern"] = visible(&format!(r"{CONTROL}\ufffe\uffff")).into()
            }
            _ => {}
        }
    }
    for (_, operation) in entries(&mut api["paths"]).flat_map(|(_, path)| entries(path)) {
        for parameter in operation.get_mut("parameters").and_then(Value::as_array_mut).into_iter().flatten() {
            let name = parameter["name"].clone();
            constrain_field(name.as_str().unwrap_or_default(), &mut parameter["schema"]);
        }
        // An optional body may be absent, but not null.
        if let Some(body) = operation.pointer_mut("/requestBody/content/application~1json/schema")
            && let Some(object) =
                body["oneOf"].as_array().and_then(|any| any.iter().find(|it| it["type"] != "null"))
        {
            *body = object.clone();
        }
    }
    api
}

fn constrain_field(name: &str, schema: &mut Value) {
    let (keyword, value) = match name {
        "condition" => ("enum", json!(["new", "used"])),
        "vote" => ("enum", json!(["up", "down"])),
        "stock" => ("enum", json!(["keep", "set"])),
        "ending_sales" => ("enum", json!(["regular", "sale"])),
        "token_format" => ("enum", json!(["opaque", "jwt"])),
        "name" | "username" | "display_name" | "city" | "country" => ("pattern", visible(CONTROL).into()),
        "street" => ("pattern", format!(r"^{STREET}*[^{CONTROL}{INVISIBLE_CLASS}]{STREET}*$").into()),
        "postal_code" | "region" | "contact" | "tracking" => ("pattern", format!("^[^{CONTROL}]*$").into()),
        "expected_lines" => ("items", json!({"$ref": "#/components/schemas/CartAddition"})),
        "map" => ("items", json!({"type": "string", "pattern": "="})),
        "password" | "current_password" | "new_password" => ("pattern", format!("^[^{CONTROL}]+$").into()),
        "sku" | "title" | "category_name" => ("pattern", format!("^$|{}", visible(CONTROL)).into()),
        "description" => ("pattern", DESCRIPTION.into()),
        "tags" => ("items", json!({"type": "string", "maxLength": TAG_CHARS, "pattern": visible(CONTROL)})),
        "image_url" => ("pattern", format!("^$|^({IMAGE_URL_START})[^{CONTROL}]*$").into()),
        "sort" => ("enum", json!(["price", "-price"])),
        "price" => ("pattern", PRICE.into()),
        "min_price" | "max_price" | "expected_total" => ("pattern", AMOUNT.into()),
        "item_id" => ("pattern", ITEM_ID.into()),
        "cursor" if schema["pattern"].is_null() => ("pattern", "^[0-9a-f]{48}$".into()),
        "Idempotency-Key" => ("pattern", r"^[^\x00-\x20\x7f][^\x00-\x08\x0a-\x1f\x7f]*$".into()),
        "id" | "expected_version" => ("maximum", EXACT_MAX.into()),
        "quantity" if schema["maximum"].is_null() => ("maximum", i32::MAX.into()),
        _ => return,
    };
    schema[keyword] = value;
}

/// A text that is not blank, and has none of these characters.
fn visible(banned: &str) -> String {
    format!("^[^{banned}]*[^{banned}{INVISIBLE_CLASS}][^{banned}]*$")
}

fn entries(object: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    object.as_object_mut().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use agora_proto::common::Role;

    use super::*;
    use crate::rest::{describe, router};

    /// Indexing a `Value` for writing inserts a null, which is no valid keyword.
    #[test]
    fn no_keyword_is_null() {
        for role in [Role::Buyer, Role::Seller] {
            let api = constrain(json!(describe(role, router(role).1)), 8).to_string();
            assert_eq!(api.split_once("\":null").map(|(before, _)| before.rsplit('"').next()), None);
        }
    }

    #[test]
    fn every_json_body_is_a_closed_object() {
        for role in [Role::Buyer, Role::Seller] {
            let api = constrain(json!(describe(role, router(role).1)), 8);
            for (_, operation) in entries(&mut api["paths"].clone()).flat_map(|(_, path)| entries(path)) {
                let Some(body) = operation.get("requestBody") else { continue };
                if body["content"].get("text/csv").is_some() {
                    continue;
                }
                let name = body["content"]["application/json"]["schema"]["$ref"].as_str().unwrap();
                assert_eq!(api.pointer(&name[1..]).unwrap()["additionalProperties"], false, "{name}");
            }
        }
    }
}
