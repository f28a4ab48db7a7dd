//! The shop's currency, suspended sellers and retracted votes.

use agora_machine::QUOTES;
use agora_product::bounds::SWEEP_MOST;
use agora_proto::common::{Code, ItemId};
use agora_proto::v1::product::command::Body as Do;
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::*;

use crate::common::{Shop, id, invalid, purchase, shoe};

fn adopt(shop: &mut Shop, code: &str) -> String {
    let Body::Currency(stored) = shop.run(Do::AdoptCurrency(AdoptCurrency { code: code.into() })) else {
        panic!()
    };
    stored.code
}

#[test]
fn the_first_item_makes_the_currency_final() {
    let mut shop = Shop::at_version(QUOTES);
    assert_eq!([adopt(&mut shop, "USD"), adopt(&mut shop, "EUR")], ["USD", "EUR"]);
    shop.register(shoe());
    shop.run(Do::RemoveItem(RemoveItem { seller_id: 1, item: Some(id(7, 1)) }));
    shop.sweep();
    shop.reload();
    assert_eq!(adopt(&mut shop, "USD"), "EUR");
    assert_eq!(shop.refused(Do::AdoptCurrency(AdoptCurrency { code: "euro".into() })), invalid("code"));
}

#[test]
fn a_shop_from_before_adopts_a_currency_once() {
    let mut shop = Shop::at_version(QUOTES - 1);
    shop.register(shoe());
    shop.upgrade(QUOTES);
    assert_eq!([adopt(&mut shop, "JPY"), adopt(&mut shop, "USD")], ["JPY", "JPY"]);
}

fn batch(shop: &mut Shop, suspended: bool, after: Option<ItemId>) -> Option<ItemId> {
    let Body::Suspension(done) =
        shop.run(Do::SuspendSeller(SuspendSeller { seller_id: 1, suspended, after }))
    else {
        panic!()
    };
    done.next
}

fn reserve(number: u8) -> Do {
    let lines = vec![ReserveLine { item: Some(id(7, 1)), quantity: 1 }];
    Do::Reserve(Reserve { purchase_id: purchase(number), buyer_id: 1, lines })
}

#[test]
fn a_suspended_sellers_items_are_hidden_and_come_back_whole() {
    let mut shop = Shop::at_version(QUOTES);
    shop.register(shoe());
    shop.register(RegisterItem { seller_id: 2, ..shoe() });
    let before = shop.item(id(7, 1));
    shop.run(reserve(1));
    assert_eq!(batch(&mut shop, true, None), None);
    shop.run(Do::ReleaseReservation(ReleaseReservation { purchase_id: purchase(1) }));
    for name in ["Late", "After a restart"] {
        shop.register(RegisterItem { name: name.into(), ..shoe() });
        assert_eq!((shop.found(None, &[], 10), shop.item(id(7, 1))), (vec![id(7, 2)], None));
        assert_eq!(shop.refused(reserve(2)).0, Code::InsufficientStock);
        shop.reload();
    }
    batch(&mut shop, false, None);
    assert_eq!((shop.found(None, &[], 10).len(), shop.item(id(7, 1))), (4, before));
    shop.reload();
}

#[test]
fn the_later_of_two_overlapping_suspensions_decides_for_all_batches() {
    let mut shop = Shop::at_version(QUOTES);
    for number in 0..=SWEEP_MOST {
        shop.register(RegisterItem { name: format!("Shoe {number}"), ..shoe() });
    }
    let (enabling, disabling) = (batch(&mut shop, false, None), batch(&mut shop, true, None));
    assert_eq!(shop.found(None, &[], 10).len(), 1);
    assert_eq!([batch(&mut shop, true, disabling), batch(&mut shop, false, enabling)], [None, None]);
    assert_eq!(shop.found(None, &[], 10), []);
}

#[test]
fn a_vote_is_retracted_once_from_the_item_and_its_seller() {
    let (mut shop, item) = (Shop::at_version(QUOTES), Some(id(7, 1)));
    shop.register(shoe());
    for buyer_id in [1, 2] {
        shop.run(Do::GiveFeedback(GiveFeedback { buyer_id, item, vote: Vote::Down.into() }));
    }
    for buyer_id in [1, 1, 3] {
        shop.run(Do::RetractFeedback(RetractFeedback { buyer_id, item }));
        shop.reload();
        assert_eq!((shop.item(id(7, 1)).unwrap().thumbs_down, shop.rating(1)), (1, (0, 1, 0)));
    }
}
