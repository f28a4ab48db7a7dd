//! The bodies that register and edit an item, and their commands.
//!
//! The deduplication table stores fingerprints, so they never change. A request without details has a form of its own.

use agora_proto::common::ItemId;
use agora_proto::limits::{
    CATEGORY_MAX, CATEGORY_NAME_CHARS, ITEM_NAME_CHARS, KEYWORD_CHARS, KEYWORDS, PRICE_MAX_CENTS, SKU_CHARS,
    TITLE_CHARS,
};
use agora_proto::v1::product::command::Body as Command;
use agora_proto::v1::product::{
    ChangePrice, Condition, Details, EditDescribedItem, EditItem, KeywordList, RegisterDescribedItem,
    RegisterItem,
};
use agora_proto::{Cents, key_hash};
use serde::{Deserialize, Deserializer};
use utoipa::ToSchema;

use super::{QUANTITY_MAX, details};
use crate::app::User;
use crate::databases::Keyed;
use crate::idempotency::IdempotencyKey;
use crate::problem::Problem;
use crate::rest::fields;
use crate::rest::types::{CONDITIONS, Keyword};

/// The key of a request whose fingerprint is the name of its operation and the encoding of this command.
fn by_encoding(key: &IdempotencyKey, seller: &User, operation: &[u8], command: &Command) -> Keyed {
    let mut request = Vec::new();
    command.encode(&mut request);
    key.idempotency(&seller.scope, &[operation, &request])
}

fn by_fields(key: &IdempotencyKey, seller: &User, item: &RegisterItem) -> Keyed {
    let keywords: Vec<&[u8]> = item.keywords.iter().map(String::as_bytes).collect();
    let request: [&[u8]; 7] = [
        b"put on sale",
        item.name.as_bytes(),
        &item.category.to_be_bytes(),
        &key_hash(&keywords),
        item.condition().as_str_name().as_bytes(),
        &item.price_cents.to_be_bytes(),
        &item.quantity.to_be_bytes(),
    ];
    key.idempotency(&seller.scope, &request)
}

/// An item to be put on sale.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewItem {
    #[schema(min_length = 1, max_length = 32)]
    #[serde(deserialize_with = "fields::name::<_, _, ITEM_NAME_CHARS>")]
    name: String,
    /// Required unless `category_name` is given.
    #[schema(nullable = false, maximum = 2_147_483_647)]
    #[serde(default, deserialize_with = "category")]
    category: Option<u32>,
    /// At most five search keywords of at most eight characters each. Case and order are ignored.
    #[schema(max_items = 5, value_type = Vec<Keyword>)]
    #[serde(deserialize_with = "fields::names::<_, _, KEYWORDS, KEYWORD_CHARS>")]
    keywords: Vec<String>,
    #[schema(value_type = String)]
    #[serde(deserialize_with = "condition")]
    condition: Condition,
    /// The price of a unit in the shop's currency, with at most two decimals.
    #[schema(value_type = String, example = "12.34")]
    #[serde(deserialize_with = "price")]
    price: Cents,
    #[schema(minimum = 0, maximum = 1_000_000_000)]
    #[serde(deserialize_with = "fields::integer::<_, _, 0, QUANTITY_MAX>")]
    quantity: u64,
    /// Your own id. Items with different SKUs never merge.
    #[schema(value_type = Option<String>, max_length = 64)]
    #[serde(default, deserialize_with = "details::line::<_, _, SKU_CHARS>")]
    sku: String,
    /// The full name.
    #[schema(value_type = Option<String>, max_length = 255)]
    #[serde(default, deserialize_with = "details::line::<_, _, TITLE_CHARS>")]
    title: String,
    /// Plain text. It may have newlines and tabs.
    #[schema(value_type = Option<String>, max_length = 8000)]
    #[serde(default, deserialize_with = "details::description")]
    description: String,
    /// More words for text search.
    #[schema(value_type = Option<Vec<String>>, max_items = 50)]
    #[serde(default, deserialize_with = "details::tags")]
    tags: Vec<String>,
    /// An http or https URL, or a path. No server fetches it.
    #[schema(value_type = Option<String>, max_length = 2048)]
    #[serde(default, deserialize_with = "details::image_url")]
    image_url: String,
    /// Without `category`, selects the category of this name, or a new one. With it, names that category, and is
    /// refused if it has another name. Case is ignored.
    #[schema(value_type = Option<String>, max_length = 255)]
    #[serde(default, deserialize_with = "details::line::<_, _, CATEGORY_NAME_CHARS>")]
    category_name: String,
}

impl NewItem {
    pub fn command(self, key: &IdempotencyKey, seller: &User) -> Result<(Keyed, Command), Problem> {
        let NewItem { sku, title, description, tags, image_url, category_name, .. } = self;
        let category_by_name = self.category.is_none();
        if category_by_name && category_name.is_empty() {
            return Err(Problem::field("category", "category is missing"));
        }
        let item = RegisterItem {
            seller_id: seller.id,
            name: self.name,
            category: self.category.unwrap_or(0),
            keywords: self.keywords,
            condition: self.condition.into(),
            price_cents: self.price.0,
            quantity: self.quantity,
        };
        let details = Details { sku, title, description, tags, image_url };
        let is_plain = details == Details::default() && category_name.is_empty();
        let (keyed, item, details) =
            (is_plain.then(|| by_fields(key, seller, &item)), Some(item), Some(details));
        let register = Command::RegisterDescribedItem(RegisterDescribedItem {
            item,
            details,
            category_name,
            category_by_name,
        });
        Ok((keyed.unwrap_or_else(|| by_encoding(key, seller, b"item with details", &register)), register))
    }
}

fn category<'de, D: Deserializer<'de>>(field: D) -> Result<Option<u32>, D::Error> {
    fields::integer::<_, _, 0, { CATEGORY_MAX as i64 }>(field).map(Some)
}

fn condition<'de, D: Deserializer<'de>, T: From<Condition>>(field: D) -> Result<T, D::Error> {
    fields::either(field, CONDITIONS).map(T::from)
}

fn price<'de, D: Deserializer<'de>, T: From<Cents>>(field: D) -> Result<T, D::Error> {
    let max = Cents(PRICE_MAX_CENTS);
    let expected = format_args!("a string like \"12.34\", more than \"0\" and at most \"{max}\"");
    fields::convert(field, expected, |value| {
        value.as_str()?.parse().ok().filter(|price| (Cents(1)..=max).contains(price)).map(T::from)
    })
}

/// The fields to change: at least one. Null or an empty value clears `sku`, `title`, `description`, `tags` or
/// `image_url`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ItemEdit {
    /// The price of a unit in the shop's currency, with at most two decimals.
    #[schema(value_type = String, required = false, example = "12.34")]
    #[serde(default, deserialize_with = "price")]
    price: Option<Cents>,
    #[schema(nullable = false, min_length = 1, max_length = 32)]
    #[serde(default, deserialize_with = "fields::name::<_, _, ITEM_NAME_CHARS>")]
    name: Option<String>,
    /// Replaces all keywords.
    #[schema(value_type = Vec<Keyword>, required = false, max_items = 5)]
    #[serde(default, deserialize_with = "fields::names::<_, _, KEYWORDS, KEYWORD_CHARS>")]
    keywords: Option<Vec<String>>,
    #[schema(value_type = String, required = false)]
    #[serde(default, deserialize_with = "condition")]
    condition: Option<Condition>,
    /// Your own id. Items with different SKUs never merge.
    #[schema(max_length = 64)]
    #[serde(default, deserialize_with = "details::line::<_, _, SKU_CHARS>")]
    sku: Option<String>,
    /// The full name.
    #[schema(max_length = 255)]
    #[serde(default, deserialize_with = "details::line::<_, _, TITLE_CHARS>")]
    title: Option<String>,
    /// Plain text. It may have newlines and tabs.
    #[schema(max_length = 8000)]
    #[serde(default, deserialize_with = "details::description")]
    description: Option<String>,
    /// Replaces all tags.
    #[schema(max_items = 50)]
    #[serde(default, deserialize_with = "details::tags")]
    tags: Option<Vec<String>>,
    /// An http or https URL, or a path. No server fetches it.
    #[schema(max_length = 2048)]
    #[serde(default, deserialize_with = "details::image_url")]
    image_url: Option<String>,
    /// Names the item's category, for all sellers. Only the seller who named it can rename it.
    #[schema(nullable = false, min_length = 1, max_length = 255)]
    #[serde(default, deserialize_with = "fields::name::<_, _, CATEGORY_NAME_CHARS>")]
    category_name: Option<String>,
}

impl ItemEdit {
    pub fn command(
        self,
        key: &IdempotencyKey,
        seller: &User,
        id: ItemId,
    ) -> Result<(Keyed, Command), Problem> {
        let ItemEdit { sku, title, description, image_url, category_name, .. } = self;
        let (item, seller_id) = (Some(id), seller.id);
        let edit = EditItem {
            seller_id,
            item,
            name: self.name,
            keywords: self.keywords.map(|words| KeywordList { words }),
            condition: self.condition.map(i32::from),
            price_cents: self.price.map(|price| price.0),
        };
        let tags = self.tags.map(|words| KeywordList { words });
        let mut changes = EditDescribedItem {
            sku,
            title,
            description,
            tags,
            image_url,
            category_name,
            ..Default::default()
        };
        let is_plain = changes == EditDescribedItem::default();
        // A price alone has its own command, which leaves the text indexes alone.
        if is_plain && let EditItem { price_cents, name: None, keywords: None, condition: None, .. } = edit {
            let missing =
                || Problem::field("price", "give at least one field to change, such as price or name");
            let (id, price_cents) = (id.to_string(), price_cents.ok_or_else(missing)?);
            let keyed =
                key.idempotency(&seller.scope, &[b"change price", id.as_bytes(), &price_cents.to_be_bytes()]);
            let change = Command::ChangePrice(ChangePrice { seller_id, item, price_cents });
            return Ok((keyed, change));
        }
        let keyed =
            is_plain.then(|| by_encoding(key, seller, b"edit item", &Command::EditItem(edit.clone())));
        changes.item = Some(edit);
        let edit = Command::EditDescribedItem(changes);
        Ok((keyed.unwrap_or_else(|| by_encoding(key, seller, b"item with details", &edit)), edit))
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::common::Role;
    use axum::extract::FromRequestParts;
    use serde_json::{Value, json};

    use super::*;
    use crate::idempotency::Scope;

    fn parse(name: &str, value: &Value) -> Result<ItemEdit, Problem> {
        fields::object(json!({name: value})).unwrap().parse()
    }

    /// The deduplication table stores them, and a retry may reach a frontend of another build.
    #[tokio::test]
    async fn the_fingerprints_of_edits_are_stable() {
        let (mut request, ()) = axum::http::Request::new(()).into_parts();
        let key = IdempotencyKey::from_request_parts(&mut request, &()).await.unwrap();
        let seller = User { id: 7, scope: Scope::user(Role::Seller, 7) };
        let cases: [(_, [&[u8]; 2]); 2] = [
            ("name", [b"edit item", b"\x6a\x07\x08\x07\x12\x00\x1a\x01x"]),
            ("sku", [b"item with details", b"\xca\x0c\x09\x0a\x04\x08\x07\x12\x00\x12\x01x"]),
        ];
        for (field, parts) in cases {
            let (keyed, _) =
                parse(field, &json!("x")).unwrap().command(&key, &seller, ItemId::default()).unwrap();
            assert_eq!(keyed.hashes.fingerprint[..], key_hash(&parts), "{field}");
        }
    }

    #[test]
    fn edits_are_validated_and_reject_null() {
        assert_eq!(parse("price", &json!("12.3")).unwrap().price, Some(Cents(1230)));
        assert_eq!(parse("keywords", &json!(["a", "bcd"])).unwrap().keywords.unwrap(), ["a", "bcd"]);
        for (name, values) in [
            ("price", json!([12.34, 12, "0", "0.00", "-1", "1.234", "100000000.01", "1e2", "", null, "NaN"])),
            ("keywords", json!([vec!["a"; KEYWORDS + 1], ["123456789"], [""], [" "], [1], null, "a", {}])),
            ("condition", json!([null, {"new": null}])),
        ] {
            for value in values.as_array().unwrap() {
                assert_eq!(parse(name, value).err().unwrap().at_fault(), Some(name), "{value}");
            }
        }
    }
}
