//! A seller's search of their own items.

use agora_machine::{StateMachine, Timestamp};
use agora_proto::v1::product::*;
use prost::Message;

use crate::common::described::register;
use crate::common::{Shop, id, shoe};

/// The item numbers on each page.
fn pages(shop: &Shop, text: &str, limit: u32) -> Vec<Vec<u64>> {
    let (mut pages, mut after) = (Vec::new(), None);
    while pages.is_empty() || after.is_some() {
        let page = Some(ListItemsOfSeller { seller_id: 1, limit, after });
        let search = query::Body::SearchItemsOfSeller(SearchItemsOfSeller {
            page,
            text: text.into(),
            ..Default::default()
        });
        let response = shop.db.query(Timestamp(1), &Query::from(search).encode_to_vec()).unwrap();
        let Some(response::Body::DescribedItemPage(page)) = Response::decode(response).unwrap().body else {
            panic!("no page for {text}")
        };
        pages.push(page.items.into_iter().map(|it| it.item.unwrap().id.unwrap().number).collect());
        after = page.next_item;
    }
    pages
}

#[test]
fn a_seller_finds_their_own_items_even_if_sold_out() {
    let mut shop = Shop::at_version(8);
    for (seller_id, title, sku, quantity) in [
        (1, "Salt & pepper mill", "M-1", 0),
        (2, "Salt & pepper mill", "M-1", 5),
        (1, "Pepper, whole", "P-17", 5),
        (1, "Snowboard", "", 5),
    ] {
        let details = Details {
            title: title.into(),
            sku: sku.into(),
            tags: vec!["Burton".into()],
            ..Default::default()
        };
        shop.offer(register(RegisterItem { seller_id, quantity, ..shoe() }, details, "")).unwrap();
    }
    for (text, found) in [
        ("salt and pepper", &[1][..]),
        ("PEPPERS", &[1, 3]),
        ("p-17", &[3]),
        ("burt snow", &[4]),
        (" ", &[1, 3, 4]),
        ("pepper snowboard", &[]),
        ("?", &[]),
    ] {
        assert_eq!(pages(&shop, text, 100), [found], "{text}");
    }
    assert_eq!(pages(&shop, "pepper", 1), [[1], [3]]);
}

#[test]
fn few_and_many_matches_come_in_the_order_of_their_ids_and_follow_edits() {
    let mut shop = Shop::at_version(8);
    for number in 1..=9_000 {
        let name = if [1_024, 1_025].contains(&number) { "Needle" } else { "Hay" };
        let item = RegisterItem { name: name.into(), price_cents: number, quantity: number % 2, ..shoe() };
        shop.register(item);
    }
    shop.run(command::Body::RemoveItem(RemoveItem { seller_id: 1, item: Some(id(7, 2)) }));
    let (item, name) = (Some(id(7, 4)), Some("Needle".into()));
    shop.run(command::Body::EditItem(EditItem { seller_id: 1, item, name, ..Default::default() }));
    for _ in 0..2 {
        assert_eq!(pages(&shop, "needle", 100), [[4, 1_024, 1_025]]);
        let hay = (1..=9_000).filter(|number| ![2, 4, 1_024, 1_025].contains(number));
        assert!(pages(&shop, "hay", 100).concat().into_iter().eq(hay));
        shop.reload();
    }
}

#[test]
fn items_are_found_by_a_whole_name_title_or_sku_or_by_id_but_only_by_their_seller() {
    let mut shop = Shop::at_version(8);
    for (seller_id, title, sku) in
        [(1, "Red lamp", "L-1"), (2, "Red lamp", "L-1"), (1, "Caf&eacute;", "L-12")]
    {
        let details = Details { title: title.into(), sku: sku.into(), ..Default::default() };
        shop.offer(register(RegisterItem { seller_id, quantity: 0, ..shoe() }, details, "")).unwrap();
    }
    let found = |like: &[&str], numbers: &[u64]| {
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let page = shop.described(query::Body::SearchItemsOfSeller(SearchItemsOfSeller {
                page: Some(ListItemsOfSeller { seller_id: 1, limit: 1, after }),
                like: like.iter().copied().map(String::from).collect(),
                ids: numbers.iter().map(|number| id(7, *number)).collect(),
                ..Default::default()
            }));
            found.extend(page.items.into_iter().map(|it| it.item.unwrap().id.unwrap().number));
            after = page.next_item;
            if after.is_none() {
                return found;
            }
        }
    };
    assert_eq!([found(&[" RED\tlamp"], &[]), found(&["l-1", "Red"], &[])], [[1], [1]]);
    assert_eq!([found(&[""], &[]), found(&[], &[2, 3, 4])], [[3], [3]]);
    assert_eq!(found(&["Shoe", "L-1"], &[1]), [1, 3]);
}
