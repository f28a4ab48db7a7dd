//! Responses with items, encoded straight from the rows, or put together of items that were encoded so before.
//!
//! To make a `product::Item` of each row first takes five allocations for each, which is more than it takes to find them. The bytes
//! are those that the generated types give; the test holds both against each other.

use agora_proto::common::ItemId;
use agora_proto::product::{self as proto, SearchCursor};
use bytes::{Buf, Bytes};
use prost::Message;
use prost::encoding::{WireType, encode_varint, encoded_len_varint};

use crate::item::{Item, ItemKey};

/// Fields of `Response`.
const ITEM: u8 = 4;
const ITEMS: u8 = 8;
const ITEM_PAGE: u8 = 9;
/// A field's tag and length take no more.
const HEADER_BYTES: usize = 11;
/// Most items take less.
const ITEM_BYTES: usize = 128;
/// Five fields that are numbers take less.
const NUMBERS_BYTES: usize = 64;

/// An item of a response.
#[derive(Clone, Copy)]
pub enum Shown<'a> {
    Row(ItemKey, &'a Item),
    /// What [`encoded`] has made of a row.
    Encoded(&'a [u8]),
}

/// An `Item`.
pub fn encoded(key: ItemKey, item: &Item) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(ITEM_BYTES + NUMBERS_BYTES);
    put_item(key, item, &mut bytes);
    bytes
}

/// A `Response` with an `Item`.
pub fn item(key: ItemKey, item: &Item) -> Bytes {
    let mut bytes = Vec::with_capacity(ITEM_BYTES + NUMBERS_BYTES);
    delimited(ITEM, &mut bytes, |bytes| put_item(key, item, bytes));
    bytes.into()
}

/// A `Response` with `Items`.
pub fn items(rows: &[Shown<'_>]) -> Bytes {
    response(ITEMS, rows, &())
}

/// A `Response` with an `ItemPage`.
pub fn page(rows: &[Shown<'_>], next_search: Option<SearchCursor>, next_item: Option<ItemId>) -> Bytes {
    response(ITEM_PAGE, rows, &proto::ItemPage { items: Vec::new(), next_search, next_item })
}

fn response(field: u8, rows: &[Shown<'_>], other_fields: &impl Message) -> Bytes {
    // The length comes first, and is known last: it is put in front of the rest where that begins.
    let mut bytes = Vec::with_capacity((rows.len() + 1) * ITEM_BYTES);
    bytes.extend_from_slice(&[0; HEADER_BYTES]);
    for row in rows {
        delimited(1, &mut bytes, |bytes| match row {
            Shown::Row(key, item) => put_item(*key, item, bytes),
            Shown::Encoded(item) => bytes.extend_from_slice(item),
        });
    }
    other_fields.encode_raw(&mut bytes);
    let length = (bytes.len() - HEADER_BYTES) as u64;
    let start = HEADER_BYTES - 1 - encoded_len_varint(length);
    bytes[start] = tag(field, WireType::LengthDelimited);
    encode_varint(length, &mut &mut bytes[start + 1..]);
    let mut bytes = Bytes::from(bytes);
    bytes.advance(start);
    bytes
}

fn put_item(key: ItemKey, item: &Item, bytes: &mut Vec<u8>) {
    let mut numbers = Numbers::default();
    numbers.put(1, key.category.into());
    numbers.put(2, key.number);
    // These two make up the id, and take less than 128 bytes.
    let id_bytes = numbers.len as u8;
    numbers.put(2, item.seller);
    bytes.extend_from_slice(&[tag(1, WireType::LengthDelimited), id_bytes]);
    numbers.append_to(bytes);
    text(3, &item.name, bytes);
    item.keywords.iter().for_each(|keyword| text(4, keyword, bytes));
    let mut rest = Numbers::default();
    rest.put(5, proto::Condition::from(item.condition) as u64);
    rest.put(6, item.price_cents);
    rest.put(7, item.quantity);
    rest.put(8, item.thumbs_up);
    rest.put(9, item.thumbs_down);
    rest.append_to(bytes);
}

/// Up to five fields that are numbers. A vector would be asked for each byte whether it has room.
struct Numbers {
    bytes: [u8; NUMBERS_BYTES],
    len: usize,
}

impl Default for Numbers {
    fn default() -> Self {
        Numbers { bytes: [0; NUMBERS_BYTES], len: 0 }
    }
}

impl Numbers {
    #[inline(always)]
    fn put(&mut self, field: u8, mut number: u64) {
        if number != 0 {
            self.push(tag(field, WireType::Varint));
            while number >= 0x80 {
                self.push(number as u8 | 0x80);
                number >>= 7;
            }
            self.push(number as u8);
        }
    }

    #[inline(always)]
    fn push(&mut self, byte: u8) {
        self.bytes[self.len] = byte;
        self.len += 1;
    }

    #[inline(always)]
    fn append_to(&self, bytes: &mut Vec<u8>) {
        // A copy of a fixed size takes no call and no branch.
        let end = bytes.len() + self.len;
        bytes.extend_from_slice(&self.bytes);
        bytes.truncate(end);
    }
}

/// Of a field below 16.
#[inline(always)]
fn tag(field: u8, wire_type: WireType) -> u8 {
    field << 3 | wire_type as u8
}

#[inline(always)]
fn text(field: u8, text: &str, bytes: &mut Vec<u8>) {
    delimited(field, bytes, |bytes| bytes.extend_from_slice(text.as_bytes()));
}

/// A field whose length is known only when it is written. One byte is kept free for that, which is mostly enough.
#[inline(always)]
fn delimited(field: u8, bytes: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>)) {
    bytes.extend_from_slice(&[tag(field, WireType::LengthDelimited), 0]);
    let start = bytes.len();
    content(bytes);
    match bytes.len() - start {
        short @ ..0x80 => bytes[start - 1] = short as u8,
        long => {
            let mut length = Vec::new();
            encode_varint(long as u64, &mut length);
            bytes.splice(start - 1..start, length);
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
            let all = || rows.iter().map(|(key, item)| to_proto(*key, item)).collect();
            let generated = |body| proto::Response { body: Some(body) }.encode_to_vec();
            for (key, row) in &rows {
                prop_assert_eq!(item(*key, row), generated(Body::Item(to_proto(*key, row))));
            }
            let cards: Vec<_> = rows.iter().map(|(key, item)| encoded(*key, item)).collect();
            let plain: Vec<_> = rows.iter().map(|(key, item)| Shown::Row(*key, item)).collect();
            for rows in [plain, cards.iter().map(|card| Shown::Encoded(card)).collect()] {
                prop_assert_eq!(items(&rows), generated(Body::Items(proto::Items { items: all() })));
                let whole = proto::ItemPage { items: all(), next_search, next_item };
                prop_assert_eq!(page(&rows, next_search, next_item), generated(Body::ItemPage(whole)));
            }
        }
    }
}
