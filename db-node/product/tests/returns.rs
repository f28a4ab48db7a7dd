//! Returns of sold lines.

use agora_machine::{StateMachine, report_command};
use agora_product::ProductDb;
use agora_proto::common::Code;
use agora_proto::limits::UNITS_MAX;
use agora_proto::system::Report;
use agora_proto::v1::product::command::Body as Do;
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::{self, ReturnLine, *};
use prost::Message;

use crate::common::{Shop, Store, id, invalid, plain, purchase, refusal, shoe, unkeyed};

const DONE: Body = Body::Done(Done {});

/// Purchase 1 has bought all ten shoes.
fn sold_out(version: u32) -> Shop {
    let mut shop = Shop::at_version(version);
    shop.register(shoe());
    let lines = vec![ReserveLine { item: Some(id(7, 1)), quantity: 10 }];
    shop.apply(&unkeyed(Do::Reserve(Reserve { purchase_id: purchase(1), buyer_id: 3, lines })));
    let commit = CommitReservation { purchase_id: purchase(1), authorization_id: "a".into() };
    shop.apply(&unkeyed(Do::CommitReservation(commit)));
    shop
}

fn line(number: u8, restocked: u32) -> ReturnLine {
    ReturnLine { purchase_id: purchase(number), item: Some(id(7, 1)), seller_id: 1, restocked }
}

fn command(line: ReturnLine) -> Vec<u8> {
    product::Command { body: Some(product::command::Body::ReturnLine(line)), ..Default::default() }
        .encode_to_vec()
}

/// The units on sale, sold, and sold by the seller.
fn units(shop: &Shop) -> (u64, u64, u64) {
    (shop.totals().units_on_sale, shop.totals().units_sold, shop.rating(1).2)
}

#[test]
fn a_line_is_restocked_once_for_ever() {
    let (mut shop, mut store) = (sold_out(8), Store::default());
    assert!(shop.db.command_reads_history(&command(line(1, 4))));
    for _ in 0..3 {
        assert_eq!(shop.apply(&command(line(1, 4))), DONE);
        assert_eq!((units(&shop), shop.found(None, &["red"], 5)), ((4, 6, 6), vec![id(7, 1)]));
        shop.now += 1 << 40;
        shop.sweep();
        store.commit(&mut shop.db);
        assert!(ProductDb::load(store.records()).unwrap().records().eq(shop.db.records()));
        shop.reload();
    }
    assert_eq!(Vec::from_iter(shop.db.scan_returns()), [line(1, 4)]);
    assert_eq!([1, 2].map(|n| shop.db.find_return([n; 16], id(7, 1))), [Some(line(1, 4)), None]);
}

#[test]
fn the_first_return_of_a_line_stands_even_without_units() {
    let mut shop = sold_out(8);
    assert_eq!([0, 10].map(|units| shop.apply(&command(line(1, units)))), [DONE; 2]);
    assert_eq!((units(&shop), shop.db.find_return([1; 16], id(7, 1))), ((0, 10, 10), Some(line(1, 0))));
}

#[test]
fn units_of_a_removed_or_swept_item_leave_the_market() {
    let mut shop = sold_out(8);
    shop.run(Do::RemoveItem(RemoveItem { seller_id: 1, item: Some(id(7, 1)) }));
    shop.apply(&command(line(1, 3)));
    shop.sweep();
    shop.apply(&command(line(2, 3)));
    assert_eq!(units(&shop), (0, 4, 4));
    shop.reload();
}

#[test]
fn units_beyond_an_items_limit_leave_the_market() {
    let mut shop = sold_out(8);
    shop.register(RegisterItem { quantity: UNITS_MAX - 1, ..shoe() });
    shop.apply(&command(line(1, 10)));
    assert_eq!(units(&shop), (UNITS_MAX, 0, 0));
    shop.reload();
}

#[test]
fn no_more_is_returned_than_the_seller_sold() {
    let mut shop = sold_out(8);
    let mut of_another = line(2, 5);
    of_another.seller_id = 2;
    assert_eq!((shop.apply(&command(of_another)), units(&shop)), (DONE, (0, 10, 10)));
    assert_eq!(refusal(shop.apply(&command(line(1, u32::MAX)))), invalid("restocked"));
    assert_eq!((shop.apply(&command(line(1, 11))), units(&shop)), (DONE, (10, 0, 0)));
    assert_eq!(shop.db.find_return([1; 16], id(7, 1)), Some(line(1, 10)));
}

#[test]
fn a_return_needs_version_8_but_no_disk_space() {
    let mut shop = sold_out(7);
    let before = shop.db.clone();
    assert_eq!(refusal(shop.apply(&command(line(1, 1)))), plain(Code::Unavailable));
    assert!(shop.db.records().eq(before.records()), "an older build records nothing either");
    // A budget of nothing stands for a full disk.
    shop.apply(&report_command(Report { members: vec![0], max_version: 8, ..Report::default() }));
    assert_eq!(shop.refused(Do::RegisterItem(shoe())), plain(Code::RateLimited));
    assert_eq!((shop.apply(&command(line(1, 1))), units(&shop)), (DONE, (1, 9, 9)));
}
