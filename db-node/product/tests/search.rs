//! Keyword search: matching, ranking and pagination.

use agora_machine::StateMachine;
use agora_proto::common::ItemId;
use agora_proto::limits::CATEGORY_MAX;
use agora_proto::v1::product::command::Body as Do;
use agora_proto::v1::product::*;

use crate::common::{Shop, id, invalid, refusal, shoe};

fn item(category: u32, name: &str, words: &[&str]) -> RegisterItem {
    let keywords = words.iter().map(|word| (*word).to_string()).collect();
    RegisterItem { category, name: name.into(), keywords, ..shoe() }
}

fn update(item: ItemId, delta: i64) -> Do {
    Do::UpdateUnits(UpdateUnits { seller_id: 1, item: Some(item), delta })
}

/// 1-1 {red}, 1-2 {blue}, 2-1 {red, blue}, 1-3 {Red, BLUE, hat}, 1-4 {}.
fn shop() -> Shop {
    let mut shop = Shop::default();
    shop.register(item(1, "a", &["red"]));
    shop.register(item(1, "b", &["blue"]));
    shop.register(item(2, "c", &["red", "blue"]));
    shop.register(item(1, "d", &["Red", "BLUE", "hat"]));
    shop.register(item(1, "e", &[]));
    shop
}

#[test]
fn results_rank_by_matches_then_by_recency() {
    let shop = shop();
    assert_eq!(shop.found(None, &["red", "blue"], 10), [id(1, 3), id(2, 1), id(1, 2), id(1, 1)]);
    assert_eq!(shop.found(Some(1), &["red", "blue"], 10), [id(1, 3), id(1, 2), id(1, 1)]);
    assert_eq!(shop.found(Some(1), &["hat", "blue"], 10), [id(1, 3), id(1, 2)]);
}

#[test]
fn case_makes_no_difference_and_a_repeated_keyword_counts_once() {
    let mut shop = shop();
    shop.register(item(3, "f", &["Ärmel", "red"]));
    shop.register(item(3, "g", &["red"]));
    assert_eq!(shop.found(None, &["ÄRMEL", "ärmel", "rEd"], 10)[..2], [id(3, 1), id(3, 2)]);
    assert_eq!(shop.found(Some(1), &["RED", "red", "blue"], 10), [id(1, 3), id(1, 2), id(1, 1)]);
}

#[test]
fn keywords_are_folded_before_and_after_a_load() {
    let mut shop = Shop::default();
    shop.register(item(1, "a", &["Straße", " lamp", "caf\u{e9}"]));
    shop.register(item(1, "a", &["STRASSE", "lamp", "cafe\u{301}"]));
    for _ in 0..2 {
        for word in ["STRASSE", "straße", "lamp", "Lamp ", "CAFE\u{301}"] {
            assert_eq!(shop.found(None, &[word], 10), [id(1, 1)], "{word}");
        }
        shop.db = StateMachine::load(shop.db.records()).unwrap();
    }
}

#[test]
fn without_keywords_all_of_the_category_or_everything_shows_newest_first() {
    let shop = shop();
    assert_eq!(shop.found(Some(1), &[], 2), [id(1, 4), id(1, 3), id(1, 2), id(1, 1)]);
    assert_eq!(shop.found(None, &[], 2), [id(1, 4), id(1, 3), id(2, 1), id(1, 2), id(1, 1)]);
    assert!(shop.found(Some(9), &[], 2).is_empty());
}

#[test]
fn unknown_keywords_find_nothing_and_harm_nothing() {
    let shop = shop();
    assert!(shop.found(None, &["green"], 10).is_empty());
    assert!(shop.found(Some(1), &["green", "lime"], 10).is_empty());
    assert_eq!(shop.found(Some(1), &["green", "hat"], 10), [id(1, 3)]);
    assert!(shop.found(None, &["re"], 10).is_empty(), "no part of a keyword matches");
}

#[test]
fn sold_out_items_are_hidden_and_keep_their_rank() {
    let mut shop = shop();
    shop.run(update(id(1, 1), -10));
    assert_eq!(shop.found(Some(1), &["red"], 10), [id(1, 3)]);
    shop.run(update(id(1, 1), 1));
    assert_eq!(shop.found(Some(1), &["red"], 10), [id(1, 3), id(1, 1)]);
    shop.register(RegisterItem { quantity: 0, ..item(1, "z", &["red"]) });
    assert_eq!(shop.found(Some(1), &["red"], 10), [id(1, 3), id(1, 1)]);
}

#[test]
fn pages_of_any_length_make_up_the_whole() {
    let shop = shop();
    for category in [None, Some(1)] {
        for keywords in [&[][..], &["red"], &["red", "blue"], &["red", "blue", "hat"]] {
            let whole = shop.found(category, keywords, 100);
            (1..=6).for_each(|limit| assert_eq!(shop.found(category, keywords, limit), whole));
        }
    }
}

#[test]
fn cursors_are_stable_under_inserts_and_removals() {
    let mut shop = shop();
    let search =
        |after| Search { category: None, keywords: vec!["red".into(), "blue".into()], limit: 2, after };
    let first = shop.page(search(None));
    assert_eq!(first.items.len(), 2);
    // Remove the cursor's item, and add one that ranks before the cursor.
    shop.run(Do::RemoveItem(RemoveItem { seller_id: 1, item: Some(id(2, 1)) }));
    shop.register(item(1, "new", &["red", "blue"]));
    let second = shop.page(search(first.next_search));
    assert_eq!(second.items.iter().filter_map(|item| item.id).collect::<Vec<_>>(), [id(1, 2), id(1, 1)]);
    assert_eq!(second.next_search, None);
    // A new item with fewer matches ranks after the cursor.
    shop.register(item(5, "newer", &["red"]));
    assert_eq!(shop.page(search(first.next_search)).items[0].id, Some(id(5, 1)));
}

#[test]
fn arbitrary_cursors_are_valid_positions() {
    let shop = shop();
    let at = |matched, created| {
        let after = Some(SearchCursor { matched, created });
        shop.page(Search { category: None, keywords: vec!["red".into(), "blue".into()], limit: 9, after })
            .items
            .len()
    };
    assert_eq!(at(u32::MAX, u64::MAX), 4);
    assert_eq!(at(2, 0), 2);
    assert_eq!(at(1, 2), 1);
    assert_eq!(at(1, 0), 0);
    assert_eq!(at(0, u64::MAX), 0);
}

#[test]
fn searches_beyond_their_limits_are_refused_by_name() {
    let shop = shop();
    let search = |category, keywords: &[&str], limit| {
        let keywords = keywords.iter().map(|word| (*word).to_string()).collect();
        refusal(shop.query(query::Body::Search(Search { category, keywords, limit, after: None })))
    };
    assert_eq!(search(Some(CATEGORY_MAX + 1), &[], 1), invalid("category"));
    assert_eq!(search(None, &["a", "b", "c", "d", "e", "f"], 1), invalid("keyword"));
    assert_eq!(search(None, &[""], 1), invalid("keyword"));
    assert_eq!(search(None, &["ninechars"], 1), invalid("keyword"));
    assert_eq!(search(None, &[], 0), invalid("limit"));
    assert_eq!(search(None, &[], 101), invalid("limit"));
}

#[test]
fn the_checksum_covers_the_index() {
    let index = |category, name, word| {
        let mut shop = Shop::default();
        shop.register(item(category, name, &[word]));
        shop.db.indexes().collect::<Vec<_>>()
    };
    let list =
        |category, word, key: &[u8]| index(category, "a", word).into_iter().find(|list| list.key == key);
    assert!(list(1, "red", b"red").is_some() && list(1, "blue", b"red").is_none());
    assert_eq!(list(1, "red", b"red"), list(1, "RED", b"red"));
    let first = 1_u32.to_be_bytes();
    assert!(list(1, "red", &first).is_some() && list(2, "red", &first).is_none());
    assert_ne!(index(1, "a", "red"), index(1, "b", "red"), "the newest items are covered");
}

#[test]
fn a_category_filter_holds_as_a_keyword_grows_and_shrinks() {
    const CATEGORY: u32 = 1 + (1 << 15);
    let (mut shop, mut expected) = (Shop::default(), Vec::new());
    // The first two categories have the same low bits.
    let categories = [CATEGORY, CATEGORY + (1 << 15), 2, 2, 2];
    let mut all = Vec::new();
    for (at, category) in categories.into_iter().cycle().take(200).enumerate() {
        all.push(shop.register(item(category, &format!("item {at}"), &["red"])).id.unwrap());
        expected.splice(..0, all.last().filter(|id| id.category == CATEGORY).copied());
        assert_eq!(shop.found(Some(CATEGORY), &["red"], 7), expected);
    }
    for sold_out in all {
        shop.run(update(sold_out, -(shoe().quantity as i64)));
        expected.retain(|id| *id != sold_out);
        assert_eq!(shop.found(Some(CATEGORY), &["red"], 7), expected);
    }
}
