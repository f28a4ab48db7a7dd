//! DescribedItem details and category names.

use agora_machine::{StateMachine, Timestamp};
use agora_product::ProductDb;
use agora_proto::common::Code;
use agora_proto::limits::*;
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::*;
use agora_proto::v1::{self, product};
use prost::Message;

use crate::common::described::register;
use crate::common::{Shop, id, invalid, keyed, plain, shoe};

fn details(sku: &str, title: &str) -> Details {
    Details { sku: sku.into(), title: title.into(), ..Default::default() }
}

fn rename(seller_id: u64, category: u32, number: u64, name: &str) -> command::Body {
    let item = Some(product::EditItem { seller_id, item: Some(id(category, number)), ..Default::default() });
    command::Body::EditDescribedItem(EditDescribedItem {
        item,
        category_name: Some(name.into()),
        ..Default::default()
    })
}

fn by_name(name: &str) -> RegisterDescribedItem {
    let mut item = register(shoe(), Details::default(), name);
    item.category_by_name = true;
    item
}

#[test]
fn details_need_version_8_and_reads_do_not() {
    let mut shop = Shop::at_version(7);
    shop.register(shoe());
    let before = shop.db.clone();
    assert_eq!(shop.offer(by_name("Shoes")), Err(plain(Code::Unavailable)));
    assert_eq!(shop.change(rename(1, 7, 1, "Shoes")), Err(plain(Code::Unavailable)));
    assert!(shop.db.records().eq(before.records()), "an older build records nothing either");
    let page = shop.described(query::Body::GetDescribedItems(product::GetItems { ids: vec![id(7, 1)] }));
    assert_eq!(page.items, [DescribedItem { item: shop.item(id(7, 1)), ..Default::default() }]);
}

#[test]
fn a_merge_needs_the_same_sku_and_drops_no_detail() {
    let mut shop = Shop::at_version(8);
    for (sku, title, number) in [
        ("A1", "Navy", 1),
        ("A2", "Navy", 2),
        ("A1", "Navy", 1),
        ("A1", "", 1),
        ("A1", "Black", 3),
        ("A1", "Black", 3),
        ("", "Navy", 4),
        ("", "Black", 5),
    ] {
        assert_eq!(shop.offer(register(shoe(), details(sku, title), "")), Ok(id(7, number)), "{sku} {title}");
    }
    assert_eq!(shop.register(shoe()).id, Some(id(7, 4)), "the oldest without a SKU");
}

#[test]
fn a_category_is_found_by_name_or_gets_a_number_without_items_or_name() {
    let mut shop = Shop::at_version(8);
    shop.register(product::RegisterItem { category: 10_000, ..shoe() });
    assert_eq!(shop.offer(by_name("Größe")), Ok(id(10_001, 1)));
    shop.reload();
    assert_eq!(shop.offer(by_name("GRÖSSE")), Ok(id(10_001, 1)));
    assert_eq!(shop.offer(by_name("Hats")), Ok(id(10_002, 1)));
    assert_eq!(shop.offer(by_name("")), Err(invalid("category_name")));
    let list = |after| match shop.ask(query::Body::ListCategories(ListCategories { limit: 1, after })) {
        Ok(Body::CategoryPage(page)) => (page.categories[0].name.clone(), page.next),
        other => panic!("{other:?}"),
    };
    assert_eq!([None, Some(10_001)].map(list), [("Größe".into(), Some(10_001)), ("Hats".into(), None)]);
}

#[test]
fn only_the_seller_who_named_a_category_renames_it() {
    let mut shop = Shop::at_version(8);
    let named =
        |seller_id, name| register(product::RegisterItem { seller_id, ..shoe() }, Details::default(), name);
    shop.register(product::RegisterItem { seller_id: 2, ..shoe() });
    assert_eq!(shop.offer(named(1, "Shoes")), Ok(id(7, 2)));
    assert_eq!(shop.offer(named(2, "SHOES")), Ok(id(7, 1)));
    assert_eq!(shop.offer(named(1, "Boots")), Err(invalid("category_name")));
    assert_eq!(shop.change(rename(2, 7, 1, "Boots")), Err(invalid("category_name")));
    assert_eq!(shop.change(rename(2, 7, 2, "Boots")), Err(plain(Code::NotOwner)));
    shop.change(rename(1, 7, 2, "Boots")).unwrap();
    assert!(shop.db.scan_item_details().all(|item| item.category_name == "Boots"));
    assert_eq!(
        [shop.offer(by_name("boots")), shop.offer(by_name("Shoes"))],
        [Ok(id(7, 2)), Ok(id(10_000, 1))]
    );
}

#[test]
fn nobody_renames_the_category_of_items_without_one() {
    for (version, outcome) in [(12, Ok(())), (13, Err(invalid("category_name")))] {
        let mut shop = Shop::at_version(version);
        assert_eq!(shop.offer(by_name("Uncategorized")), Ok(id(10_000, 1)));
        assert_eq!(shop.change(rename(1, 10_000, 1, "Junk")).map(drop), outcome);
    }
}

#[test]
fn each_wrong_detail_is_named_and_changes_nothing() {
    let mut shop = Shop::at_version(8);
    let long = |most: usize| "ž".repeat(most + 1);
    let mut wrong = vec![
        ("sku", details(&long(SKU_CHARS), "")),
        ("sku", details(" ", "")),
        ("title", details("", &long(TITLE_CHARS))),
        ("title", details("", "a\nb")),
        ("description", Details { description: long(DESCRIPTION_CHARS), ..Default::default() }),
        ("description", Details { description: "a\u{1b}".into(), ..Default::default() }),
        ("tags", Details { tags: vec!["a".into(); TAGS + 1], ..Default::default() }),
        ("tags", Details { tags: vec![long(TAG_CHARS)], ..Default::default() }),
        ("tags", Details { tags: vec![String::new()], ..Default::default() }),
    ];
    let urls =
        ["data:image/png,a", "ftp://a/b", "//a/b", "/\\a", "a.png", "https://", &format!("/{}", long(2_047))];
    wrong.extend(urls.map(|url| ("image_url", Details { image_url: url.into(), ..Default::default() })));
    for (field, details) in wrong {
        assert_eq!(shop.offer(register(shoe(), details, "Shoes")), Err(invalid(field)));
    }
    let free = product::RegisterItem { price_cents: 0, ..shoe() };
    assert_eq!(shop.offer(register(free, details("A1", ""), "Shoes")), Err(invalid("price")));
    assert!(shop.db.records().all(|record| ![2, 3, 10, 11].contains(&record.key[0])));
}

#[test]
fn the_largest_items_fit_into_a_command_and_their_pages_into_a_message() {
    let (mut shop, text) = (Shop::at_version(8), |chars: usize| "🦀".repeat(chars));
    let largest = Details {
        sku: text(SKU_CHARS),
        title: text(TITLE_CHARS),
        description: text(DESCRIPTION_CHARS),
        tags: vec![text(TAG_CHARS); TAGS],
        image_url: format!("/{}", text(IMAGE_URL_CHARS - 1)),
    };
    let ids = Vec::from_iter((1..=100).map(|price_cents| {
        let item = product::RegisterItem { price_cents, name: text(ITEM_NAME_CHARS), ..shoe() };
        shop.offer(register(item, largest.clone(), &text(CATEGORY_NAME_CHARS))).unwrap()
    }));
    let get =
        |ids: &[_]| shop.described(query::Body::GetDescribedItems(product::GetItems { ids: ids.into() }));
    assert_eq!(get(&ids[..1]).items[0].details.as_ref(), Some(&largest));
    assert!(get(&ids).items.len() == 100 && get(&ids).encoded_len() < 2_400_000);
    let (mut list, mut listed) =
        (product::ListItemsOfSeller { seller_id: 1, limit: 100, after: None }, Vec::new());
    while listed.is_empty() || list.after.is_some() {
        let page = shop.described(query::Body::ListDescribedItems(list));
        assert!(page.encoded_len() < 1_200_000);
        list.after = page.next_item;
        listed.extend(page.items);
    }
    assert!(listed.len() == 100 && listed.into_iter().eq(shop.db.scan_item_details()));
}

#[test]
fn details_without_their_item_are_corrupt() {
    let mut shop = Shop::at_version(8);
    shop.offer(register(shoe(), details("A1", ""), "")).unwrap();
    let orphan = shop.db.records().find(|record| record.key[0] == 10).unwrap();
    assert_eq!(ProductDb::load([orphan.clone()].into_iter()).unwrap_err().key, orphan.key);
}

/// The deduplication table stores these bytes, so they are part of the state's checksum.
#[test]
fn a_change_of_price_returns_the_item_and_then_its_description() {
    let mut shop = Shop::at_version(8);
    let id = shop.offer(by_name("Shoes")).unwrap();
    let change = product::ChangePrice { seller_id: 1, item: Some(id), price_cents: 5 };
    let response =
        shop.db.apply(Timestamp(shop.now), &keyed(99, product::command::Body::ChangePrice(change)));
    let (item, mut expected) = (shop.item(id).unwrap(), Vec::new());
    let described =
        DescribedItem { item: Some(item.clone()), category_name: "Shoes".into(), ..Default::default() };
    product::response::Body::Item(item.clone()).encode(&mut expected);
    Response { described_item: Some(described.clone()), ..Default::default() }.encode(&mut expected).unwrap();
    assert_eq!(response, expected);
    let both = v1::product::Response::decode(response).unwrap();
    assert_eq!(
        (both.body, both.described_item),
        (Some(v1::product::response::Body::Item(item)), Some(described))
    );
}

#[test]
fn of_two_calls_in_one_command_the_one_that_every_replica_knows_is_applied() {
    let (plain, mut described) = (keyed(1, product::command::Body::RegisterItem(shoe())), Vec::new());
    command::Body::RegisterDescribedItem(by_name("Shoes")).encode(&mut described);
    let state_after = |command: &[u8]| {
        let mut shop = Shop::at_version(8);
        shop.apply(command);
        Vec::from_iter(shop.db.records())
    };
    for both in [[&plain[..], &described], [&described, &plain]] {
        assert_eq!(state_after(&both.concat()), state_after(&plain));
    }
}
