//! Each query has a bound on its steps, and most cost about what they return. `prices` tests a long walk.

use agora_machine::{CLUSTER_VERSION, steps};
use agora_proto::limits::RESERVATION_KEPT;
use agora_proto::v1::product::query::Body;
use agora_proto::v1::product::*;
use bytes::Bytes;
use rand::prelude::*;

use crate::common::described::register;
use crate::common::{Shop, id, shoe};
use crate::text::found;

const ITEMS: u64 = 50_000;
/// A page of 100 items, with their details and categories.
const PAGE: usize = 1_000;
/// A search whose budget ends. An analyzed byte is a step, so all rows would take two million.
const SEARCH: usize = 200_000;

/// No wildcard, so that a new query needs a bound.
fn bound(query: &Body) -> usize {
    match query {
        Body::GetSellerRating(_) | Body::GetTotals(_) | Body::GetCurrency(_) => 10,
        Body::GetItems(_) | Body::GetDescribedItems(_) | Body::ListCategories(_) | Body::ListSold(_) => PAGE,
        Body::ListItemsOfSeller(_) | Body::ListDescribedItems(_) | Body::Search(_) => PAGE,
        Body::SearchItemsOfSeller(search) if !search.like.is_empty() => PAGE + 101 * search.like.len(),
        Body::TextSearch(_) | Body::SortedSearch(_) | Body::SearchItemsOfSeller(_) => SEARCH,
    }
}

fn steps_of(shop: &Shop, query: Body) -> usize {
    let taken = steps::of(|| assert!(shop.ask(query.clone()).is_ok(), "{query:?}"));
    assert!((1..=bound(&query)).contains(&taken), "{taken} steps: {query:?}");
    taken
}

fn text(text: &str) -> TextSearch {
    let search = Some(Search { limit: 100, ..Default::default() });
    TextSearch { search, text: text.into(), ..Default::default() }
}

fn by_price(search: TextSearch) -> Body {
    let (search, sort) = (Some(sorted_search::Search::Text(search)), Sort::PriceDescending.into());
    Body::SortedSearch(SortedSearch { search, sort, after: None })
}

fn own(text: &str, like: &[&str]) -> Body {
    let (page, like) = (Some(own_page()), like.iter().copied().map(String::from).collect());
    Body::SearchItemsOfSeller(SearchItemsOfSeller { page, text: text.into(), like, ids: Vec::new() })
}

fn own_page() -> ListItemsOfSeller {
    ListItemsOfSeller { seller_id: 1, limit: 100, after: None }
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only debug builds count steps")]
fn every_query_stays_within_its_steps() {
    let mut shop = Shop::at_version(CLUSTER_VERSION);
    shop.run(command::Body::AdoptCurrency(AdoptCurrency { code: "USD".into() }));
    for n in 0..ITEMS {
        // Two wide prefixes, `odd` and `even`, that no item has both of.
        let tags =
            ["x", "y", "z"].map(|more| format!("{}{more}{n:x}", ["even", "odd"][n as usize % 2])).into();
        let details =
            Details { title: format!("The red lamp {n}"), sku: format!("S-{n}"), tags, ..Default::default() };
        let item = RegisterItem { category: n as u32 % 500, price_cents: 100 + n, ..shoe() };
        shop.offer(register(item, details, &format!("Category {}", n % 500))).unwrap();
    }
    for n in 0..5 * PAGE as u128 {
        let purchase_id = Bytes::copy_from_slice(&n.to_be_bytes());
        let lines = vec![ReserveLine { item: Some(id(n as u32 % 500, 1 + n as u64 / 500)), quantity: 1 }];
        shop.run(command::Body::Reserve(Reserve { purchase_id: purchase_id.clone(), buyer_id: 5, lines }));
        shop.run(command::Body::CommitReservation(CommitReservation {
            purchase_id,
            authorization_id: "a".into(),
        }));
    }
    shop.now += RESERVATION_KEPT.as_millis() as u64;
    assert!(steps_of(&shop, Body::ListSold(ListSold { limit: 100 })) >= 100);
    let ids = GetItems { ids: (1..=100).map(|number| id(7, number)).collect() };
    for query in [
        Body::GetSellerRating(GetSellerRating { seller_id: 1 }),
        Body::GetTotals(GetTotals {}),
        Body::GetCurrency(GetCurrency {}),
        Body::GetItems(ids.clone()),
        Body::GetDescribedItems(ids),
        Body::ListCategories(ListCategories { limit: 100, after: None }),
        Body::ListItemsOfSeller(own_page()),
        Body::ListDescribedItems(own_page()),
        Body::Search(Search { keywords: shoe().keywords, limit: 100, ..Default::default() }),
        own("", &["Shoe"; 128]),
    ] {
        steps_of(&shop, query);
    }
    // These cost about what they return.
    for query in [
        Body::TextSearch(text("red lamp")),
        Body::TextSearch(text("s t 1 2 3 4")),
        Body::TextSearch(TextSearch { max_price_cents: Some(110), ..text("lamp") }),
        Body::TextSearch(TextSearch { condition: Some(Condition::Used.into()), ..text("") }),
        by_price(text("s t 1 2 3 4")),
        Body::TextSearch(text("ev od")),
        by_price(text("ev od")),
        own("ev od", &[]),
        own("s-49999", &[]),
        own("", &["The red lamp 7", "S-8"]),
    ] {
        assert!(steps_of(&shop, query.clone()) <= PAGE, "{query:?}");
    }
    // This one is not helped by the index, so it takes several pages, and loses nothing between them.
    assert!(steps_of(&shop, by_price(text("even odd"))) > 10 * PAGE);
    assert_eq!(shop.sorted(text("even odd"), Sort::PriceAscending), []);
    assert!(found(&shop, "even odd", 0).is_empty());
    // A tag's digits count as words too.
    let has_49 = |n: &u64| format!("{n}x{n:x}").split(char::is_alphabetic).any(|run| run.starts_with("49"));
    let matches = (0..ITEMS).step_by(2).filter(has_49).count();
    assert_eq!(shop.sorted(text("even 49"), Sort::PriceAscending).len(), matches);
    assert_eq!(found(&shop, "even 49", 0).len(), matches);

    let random = &mut StdRng::seed_from_u64(1);
    for _ in 0..100 {
        let words = (0..random.random_range(1..12)).map(|_| {
            let n = random.random_range(0..ITEMS);
            let word =
                [format!("{n}"), format!("s{n}"), format!("oddx{n:x}"), format!("evenx{n:x}"), "lamp".into()];
            let word = word.choose(random).unwrap();
            word[..random.random_range(1..=word.len())].to_owned()
        });
        let words = Vec::from_iter(words).join(" ");
        let search = TextSearch { min_price_cents: random.random_range(0..2 * ITEMS), ..text(&words) };
        for query in [
            Body::TextSearch(text(&words)),
            Body::TextSearch(search.clone()),
            by_price(search),
            own(&words, &[]),
        ] {
            steps_of(&shop, query);
        }
    }
}
