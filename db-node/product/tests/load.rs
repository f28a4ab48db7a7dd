//! Loading from records. An error names the corrupt record.

use agora_machine::{Record, StateMachine};
use agora_product::ProductDb;
use agora_proto::v1::product::command::Body as Do;
use agora_proto::v1::product::*;

use crate::common::{Shop, id, purchase, shoe, unkeyed};

/// A state with a row in each table.
fn records() -> Vec<Record> {
    let mut shop = Shop::default();
    shop.register(shoe());
    shop.register(RegisterItem { name: "Boot".into(), ..shoe() });
    shop.run(Do::GiveFeedback(GiveFeedback { buyer_id: 3, item: Some(id(7, 1)), vote: Vote::Up.into() }));
    let lines = vec![ReserveLine { item: Some(id(7, 1)), quantity: 2 }];
    shop.apply(&unkeyed(Do::Reserve(Reserve { purchase_id: purchase(1), buyer_id: 3, lines })));
    shop.db.records().collect()
}

fn of_table(records: &[Record], table: u8) -> usize {
    records.iter().position(|record| record.key[0] == table).expect("a row in each table")
}

#[test]
fn records_round_trip() {
    let records = records();
    (1..=7).for_each(|table| assert!(of_table(&records, table) < records.len()));
    let loaded = ProductDb::load(records.iter().cloned()).unwrap();
    assert!(loaded.records().eq(records));
    assert_eq!(ProductDb::load(std::iter::empty()).unwrap().records().count(), 0);
}

#[test]
fn a_truncated_record_is_named() {
    for (at, record) in records().iter().enumerate() {
        for cut in [record.key.len() - 1, 1] {
            let mut corrupt = records();
            // The books' key is only the table id.
            if record.key.len() > 1 {
                corrupt[at].key = record.key.slice(..cut);
                assert_eq!(ProductDb::load(corrupt.into_iter()).unwrap_err().key, record.key[..cut]);
            }
        }
        let mut corrupt = records();
        corrupt[at].value = record.value.slice(..record.value.len() - 1);
        assert_eq!(ProductDb::load(corrupt.into_iter()).unwrap_err().key, record.key);
    }
}

#[test]
fn an_unknown_table_is_named() {
    let mut corrupt = records();
    corrupt.insert(0, Record { key: vec![0, 1].into(), value: vec![1].into() });
    assert_eq!(ProductDb::load(corrupt.into_iter()).unwrap_err().key, [0, 1]);
}

#[test]
fn a_missing_record_is_noticed_where_others_rely_on_it() {
    // The books, the categories, the items, the votes, the reservations.
    for table in [1, 2, 3, 5, 6] {
        let mut corrupt = records();
        corrupt.remove(of_table(&corrupt, table));
        assert!(ProductDb::load(corrupt.into_iter()).is_err(), "table {table}");
    }
}

#[test]
fn records_out_of_order_are_refused() {
    let mut corrupt = records();
    let first = corrupt.remove(0);
    corrupt.push(first.clone());
    assert_eq!(ProductDb::load(corrupt.into_iter()).unwrap_err().key, first.key);
}

#[test]
fn duplicate_creation_numbers_are_refused() {
    let items = |number| {
        let mut shop = Shop::default();
        for at in 0..number {
            shop.register(RegisterItem { name: format!("{at}"), ..shoe() });
        }
        shop.db.records().collect::<Vec<_>>()
    };
    let mut corrupt = items(2);
    let first = of_table(&corrupt, 3);
    corrupt[first + 1].value = corrupt[first].value.clone();
    let key = corrupt[first + 1].key.clone();
    assert_eq!(ProductDb::load(corrupt.into_iter()).unwrap_err().key, key);
}

#[test]
fn duplicates_merge_by_price_after_a_load() {
    let priced = |price_cents| RegisterItem { price_cents, ..shoe() };
    let mut shop = Shop::default();
    let _ = [300, 100, 200].map(|price| shop.register(priced(price)));
    let before = shop.db.clone();
    shop.db = ProductDb::load(before.records()).unwrap();
    let _ = [100, 200, 300].map(|price| shop.register(priced(price)));
    let items = |db: &ProductDb| db.records().filter(|record| record.key[0] == 3).count();
    assert_eq!((items(&before), items(&shop.db)), (3, 3));
}
