//! A reservation keeps the SKU, title and image of its lines.

use agora_machine::{StateMachine, Timestamp};
use agora_proto::common::Code;
use agora_proto::limits::RESERVATION_KEPT;
use agora_proto::quote::{QuotedLine, terms};
use agora_proto::v1::product::command::Body as Described;
use agora_proto::v1::product::*;
use prost::Message;

use crate::common::described::register;
use crate::common::{Shop, id, purchase, shoe};

const TABLE: u8 = 12;

fn step(shop: &mut Shop, body: command::Body) -> Vec<Details> {
    let response = shop.db.apply(Timestamp(shop.now), &Command::from(body).encode_to_vec());
    let response = Response::decode(response).unwrap();
    assert!(!matches!(response.body, Some(response::Body::Refusal(_))), "{response:?}");
    response.reserved_details
}

fn reserve(number: u8) -> command::Body {
    let lines = [2, 1].map(|item| ReserveLine { item: Some(id(7, item)), quantity: 1 }).into();
    command::Body::Reserve(Reserve { purchase_id: purchase(number), buyer_id: 1, lines })
}

fn commit(number: u8) -> command::Body {
    command::Body::CommitReservation(CommitReservation {
        purchase_id: purchase(number),
        authorization_id: "a".into(),
    })
}

fn release(number: u8) -> command::Body {
    command::Body::ReleaseReservation(ReleaseReservation { purchase_id: purchase(number) })
}

fn coat() -> Details {
    Details {
        sku: "C-44".into(),
        title: "Coat, 44".into(),
        image_url: "/coat.png".into(),
        ..Default::default()
    }
}

/// Item 1 is a coat with all details, and item 2 has none.
fn shop(version: u32) -> Shop {
    let (mut shop, mut details) = (Shop::at_version(version), coat());
    (details.description, details.tags) = ("Warm".into(), vec!["wool".into()]);
    shop.offer(register(shoe(), details, "")).unwrap();
    shop.register(RegisterItem { name: "Plain".into(), ..shoe() });
    shop
}

#[test]
fn whoever_learns_of_the_commit_gets_the_details_as_they_were_reserved() {
    let mut shop = shop(10);
    assert_eq!(step(&mut shop, reserve(1)), []);
    for number in [1, 2] {
        let item = Some(EditItem { seller_id: 1, item: Some(id(7, number)), ..EditItem::default() });
        let edit = EditDescribedItem { item, title: Some("Plastic spoon".into()), ..Default::default() };
        shop.change(Described::EditDescribedItem(edit)).unwrap();
    }
    step(&mut shop, reserve(2));
    for body in [commit(1), commit(1), release(1), reserve(1)] {
        shop.reload();
        assert_eq!(step(&mut shop, body), [coat(), Details::default()]);
    }
    assert_eq!(step(&mut shop, release(2)), []);

    shop.now += RESERVATION_KEPT.as_millis() as u64;
    step(&mut shop, command::Body::ForgetSold(ForgetSold { purchase_ids: vec![purchase(1)] }));
    shop.sweep();
    assert!(shop.db.records().all(|record| record.key[0] != TABLE));
}

#[test]
fn nothing_is_written_that_an_earlier_release_could_not_open() {
    let mut shop = shop(9);
    for body in [reserve(1), release(1), reserve(2), commit(2)] {
        assert_eq!(step(&mut shop, body), []);
    }
    shop.now += RESERVATION_KEPT.as_millis() as u64;
    shop.sweep();
    assert!(shop.db.take_changes().encoded().iter().all(|change| change.key[0] != TABLE));
}

#[test]
fn a_quote_is_checked_from_version_13_and_only_before_the_stock_is_held() {
    let quoted = |shop: &mut Shop, terms: [u8; 16]| {
        let command::Body::Reserve(reserve) = reserve(1) else { unreachable!() };
        let body = command::Body::ReserveQuoted(ReserveQuoted {
            reserve: Some(reserve),
            terms: terms.to_vec().into(),
        });
        let response = shop.db.apply(Timestamp(shop.now), &Command::from(body).encode_to_vec());
        match Response::decode(response).unwrap().body {
            Some(response::Body::Refusal(refusal)) => Some(refusal.code()),
            _ => None,
        }
    };
    let (item, details) = (shoe(), coat());
    let coat = QuotedLine {
        item: id(7, 1),
        quantity: 1,
        price_cents: item.price_cents,
        condition: item.condition(),
        name: &item.name,
        title: &details.title,
        image_url: &details.image_url,
    };
    let plain = QuotedLine { item: id(7, 2), name: "Plain", title: "", image_url: "", ..coat };
    assert_eq!(quoted(&mut shop(12), terms([coat, plain])), Some(Code::Unavailable));
    let mut shop = shop(13);
    assert_eq!(quoted(&mut shop, terms([coat])), Some(Code::PriceChanged));
    assert_eq!(quoted(&mut shop, terms([coat, plain])), None);
    assert_eq!(quoted(&mut shop, terms([coat])), None, "a retry");
}
