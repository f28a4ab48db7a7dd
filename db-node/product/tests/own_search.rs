//! A seller's search of their own items.

use agora_machine::{StateMachine, Timestamp};
use agora_proto::v1::product::*;
use prost::Message;

use crate::common::described::register;
use crate::common::{Shop, shoe};

/// The item numbers on each page.
fn pages(shop: &Shop, text: &str, limit: u32) -> Vec<Vec<u64>> {
    let (mut pages, mut after) = (Vec::new(), None);
    while pages.is_empty() || after.is_some() {
        let page = Some(ListItemsOfSeller { seller_id: 1, limit, after });
        let search = query::Body::SearchItemsOfSeller(SearchItemsOfSeller { page, text: text.into() });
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
fn a_page_ends_after_a_bounded_number_of_items_and_the_next_goes_on_from_there() {
    let mut shop = Shop::default();
    for number in 1..=2_050 {
        let name = if [1_024, 1_025].contains(&number) { "Needle" } else { "Hay" };
        shop.register(RegisterItem { name: name.into(), price_cents: number, ..shoe() });
    }
    assert_eq!(pages(&shop, "needle", 100), [vec![1_024], vec![1_025], vec![]]);
}
