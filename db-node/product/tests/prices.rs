//! Search by price in a catalog that is too large to sort for each query.

use agora_proto::v1::product::command::Body as Do;
use agora_proto::v1::product::{self, PriceCursor, Sort, *};

use crate::common::{Shop, id, shoe};

const ITEMS: u64 = 280_000;

fn text(text: &str) -> TextSearch {
    TextSearch {
        search: Some(Search { limit: 100, ..Search::default() }),
        text: text.into(),
        ..Default::default()
    }
}

/// The 10,000 boots are dearer than more shoes than one query passes over.
#[test]
fn pages_are_complete_and_in_order_with_bounded_work() {
    let mut shop = Shop::at_version(8);
    for n in 0..ITEMS {
        let (name, price_cents) =
            if n % 28 == 0 { ("Boot", 2_000 + n % 997) } else { ("Clog", 1 + n % 1_009) };
        let condition = if n % 5 == 0 { Condition::Used } else { Condition::New }.into();
        let (name, keywords) = (name.into(), vec![format!("k{}", n % 3)]);
        shop.register(RegisterItem { seller_id: n, name, keywords, condition, price_cents, ..shoe() });
    }
    for number in (1..ITEMS).step_by(28 * 20) {
        let (seller_id, item) = (number - 1, Some(id(7, number)));
        shop.run(Do::ChangePrice(ChangePrice { seller_id, item, price_cents: 5_000 - number % 11 }));
        shop.run(Do::UpdateUnits(UpdateUnits {
            seller_id: number,
            item: Some(id(7, number + 1)),
            delta: -10,
        }));
    }
    let mut items = Vec::from_iter(shop.db.scan_items().filter(|item| item.quantity > 0));
    items.sort_by_key(|item| item.price_cents);
    let check = |search: TextSearch, matches: fn(&Item) -> bool| {
        let expected = Vec::from_iter(items.iter().filter(|item| matches(item)).filter_map(|item| item.id));
        assert!(
            !expected.is_empty() && shop.sorted(search.clone(), Sort::PriceAscending) == expected,
            "{search:?}"
        );
        assert!(shop.sorted(search, Sort::PriceDescending).iter().eq(expected.iter().rev()));
    };
    check(text("boot"), |item| item.name == "Boot");
    check(TextSearch { min_price_cents: 1_000, ..text("") }, |item| item.price_cents >= 1_000);
    let search = Some(Search { category: Some(7), keywords: vec!["k1".into()], limit: 100, after: None });
    let condition = Some(Condition::Used.into());
    check(TextSearch { search, condition, max_price_cents: Some(50), ..text("") }, |item| {
        item.keywords == ["k1"] && item.condition() == Condition::Used && item.price_cents <= 50
    });

    let first_page = |after| {
        let (search, sort) =
            (Some(product::sorted_search::Search::Text(text("boot"))), Sort::PriceAscending.into());
        shop.described(product::query::Body::SortedSearch(product::SortedSearch { search, sort, after }))
    };
    assert!(first_page(None).items.is_empty() && first_page(None).next_price.is_some());
    assert!(agora_machine::steps::of(|| drop(first_page(None))) < ITEMS as usize / 2);
    let beyond = PriceCursor { price_cents: u64::MAX, created: u64::MAX };
    assert_eq!(first_page(Some(beyond)), product::DescribedItemPage::default());
}
