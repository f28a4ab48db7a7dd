//! Responses with items, encoded straight from the rows.
//!
//! To make a `product::Item` of each row first takes five allocations for each, which is more than it takes to find them. The bytes
//! are those that the generated types give; the test holds both against each other.

use agora_proto::common::ItemId;
use agora_proto::product::{self as proto, SearchCursor};
use bytes::Bytes;
use prost::Message;
use prost::encoding::WireType;

use crate::item::{Item, ItemKey};

/// Fields of `Response`.
const ITEM: u32 = 4;
const ITEMS: u32 = 8;
const ITEM_PAGE: u32 = 9;
/// Most items take less.
const ITEM_BYTES: usize = 128;

/// A `Response` with an `Item`.
pub fn item(key: ItemKey, item: &Item) -> Bytes {
    let mut bytes = Vec::with_capacity(ITEM_BYTES);
    delimited(ITEM, &mut bytes, |bytes| put_item(key, item, bytes));
    bytes.into()
}

/// A `Response` with `Items`.
pub fn items(rows: &[(ItemKey, &Item)]) -> Bytes {
    response(ITEMS, rows, &[])
}

/// A `Response` with an `ItemPage`.
pub fn page(
    rows: &[(ItemKey, &Item)],
    next_search: Option<SearchCursor>,
    next_item: Option<ItemId>,
) -> Bytes {
    let cursors = proto::ItemPage { items: Vec::new(), next_search, next_item };
    response(ITEM_PAGE, rows, &cursors.encode_to_vec())
}

fn response(field: u32, rows: &[(ItemKey, &Item)], other_fields: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity((rows.len() + 1) * ITEM_BYTES);
    delimited(field, &mut bytes, |bytes| {
        for (key, item) in rows {
            delimited(1, bytes, |bytes| put_item(*key, item, bytes));
        }
        bytes.extend_from_slice(other_fields);
    });
    bytes.into()
}

fn put_item(key: ItemKey, item: &Item, bytes: &mut Vec<u8>) {
    delimited(1, bytes, |bytes| {
        number(1, key.category.into(), bytes);
        number(2, key.number, bytes);
    });
    number(2, item.seller, bytes);
    text(3, &item.name, bytes);
    item.keywords.iter().for_each(|keyword| text(4, keyword, bytes));
    number(5, proto::Condition::from(item.condition) as u64, bytes);
    number(6, item.price_cents, bytes);
    number(7, item.quantity, bytes);
    number(8, item.thumbs_up, bytes);
    number(9, item.thumbs_down, bytes);
}

#[inline(always)]
fn number(field: u32, number: u64, bytes: &mut Vec<u8>) {
    if number != 0 {
        tag(field, WireType::Varint, bytes);
        varint(number, bytes);
    }
}

#[inline(always)]
fn tag(field: u32, wire_type: WireType, bytes: &mut Vec<u8>) {
    varint(u64::from(field) << 3 | wire_type as u64, bytes);
}

/// prost's own, which writes to any buffer, took half of the time to encode a page.
#[inline(always)]
fn varint(mut number: u64, bytes: &mut Vec<u8>) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

#[inline(always)]
fn text(field: u32, text: &str, bytes: &mut Vec<u8>) {
    tag(field, WireType::LengthDelimited, bytes);
    varint(text.len() as u64, bytes);
    bytes.extend_from_slice(text.as_bytes());
}

/// A field whose length is known only when it is written. One byte is kept free for that, which is mostly enough.
fn delimited(field: u32, bytes: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>)) {
    tag(field, WireType::LengthDelimited, bytes);
    let at = bytes.len();
    bytes.push(0);
    content(bytes);
    match bytes.len() - at - 1 {
        short @ ..0x80 => bytes[at] = short as u8,
        long => {
            let mut length = Vec::new();
            varint(long as u64, &mut length);
            bytes.splice(at..=at, length);
        }
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::product::response::Body;
    use proptest::prelude::*;

    use super::*;
    use crate::item::{Condition, Listing};
    use crate::keywords::Keywords;

    fn to_proto(key: ItemKey, item: &Item) -> proto::Item {
        proto::Item {
            id: Some(key.into()),
            seller_id: item.seller,
            name: item.name.to_string(),
            keywords: item.keywords.iter().map(str::to_string).collect(),
            condition: proto::Condition::from(item.condition).into(),
            price_cents: item.price_cents,
            quantity: item.quantity,
            thumbs_up: item.thumbs_up,
            thumbs_down: item.thumbs_down,
        }
    }

    prop_compose! {
        fn row()(
            name in "\\PC{1,32}",
            keywords in prop::collection::vec("\\PC{1,8}", 0..=5),
            condition in prop_oneof![Just(Condition::New), Just(Condition::Used)],
            numbers in prop::array::uniform7(prop_oneof![Just(0), 0..300_u64, any::<u64>()]),
        ) -> (ItemKey, Item) {
            let [category, number, seller, price_cents, quantity, thumbs_up, thumbs_down] = numbers;
            let (name, keywords) = (name.as_str().into(), Keywords::distinct(&keywords));
            let (listing, reserved, created) = (Listing::Offered, 1, 2);
            let item = Item {
                seller, name, keywords, condition, listing, price_cents, quantity, reserved, thumbs_up, thumbs_down, created,
            };
            (ItemKey { category: category as u32, number }, item)
        }
    }

    proptest! {
        #[test]
        fn the_bytes_are_those_of_the_generated_types(
            rows in prop::collection::vec(row(), 0..6),
            next_search: Option<(u32, u64)>,
            next_item: Option<(u32, u64)>,
        ) {
            let next_search = next_search.map(|(matched, created)| SearchCursor { matched, created });
            let next_item = next_item.map(|(category, number)| ItemId { category, number });
            let rows: Vec<_> = rows.iter().map(|(key, item)| (*key, item)).collect();
            let all = || rows.iter().map(|(key, item)| to_proto(*key, item)).collect();
            let generated = |body| proto::Response { body: Some(body) }.encode_to_vec();
            prop_assert_eq!(items(&rows), generated(Body::Items(proto::Items { items: all() })));
            for &(key, row) in &rows {
                prop_assert_eq!(item(key, row), generated(Body::Item(to_proto(key, row))));
            }
            let whole = proto::ItemPage { items: all(), next_search, next_item };
            prop_assert_eq!(page(&rows, next_search, next_item), generated(Body::ItemPage(whole)));
        }
    }
}
