//! Deduplication and malformed input.

use agora_machine::{StateMachine, Timestamp};
use agora_product::ProductDb;
use agora_proto::common::{Code, Idempotency};
use agora_proto::limits::COMMAND_BYTES;
use agora_proto::v1::product::command::Body as Do;
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::*;
use proptest::prelude::*;
use prost::Message;

use crate::common::{Shop, answer, id, keyed, plain, refusal, shoe, unkeyed};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

fn add(delta: i64) -> Do {
    Do::UpdateUnits(UpdateUnits { seller_id: 1, item: Some(id(7, 1)), delta })
}

fn refused(answer: Body) -> Option<Code> {
    if let Body::Refusal(refusal) = answer { Some(refusal.code()) } else { None }
}

#[test]
fn a_retry_replays_the_response_and_changes_nothing() {
    let mut shop = Shop::default();
    let register = keyed(900, Do::RegisterItem(shoe()));
    let first = shop.apply(&register);
    let more = keyed(901, add(5));
    let added = shop.apply(&more);
    assert_eq!(shop.apply(&register), first);
    assert_eq!(shop.apply(&more), added);
    assert_eq!(shop.item(id(7, 1)).unwrap().quantity, 15);
}

#[test]
fn refusals_are_deduplicated() {
    let mut shop = Shop::default();
    let early = keyed(900, add(5));
    assert_eq!(refusal(shop.apply(&early)), plain(Code::ItemNotFound));
    shop.register(shoe());
    assert_eq!(refusal(shop.apply(&early)), plain(Code::ItemNotFound), "the refusal is replayed");
    assert_eq!(shop.item(id(7, 1)).unwrap().quantity, 10);
}

#[test]
fn a_key_with_another_request_is_refused() {
    let mut shop = Shop::default();
    shop.register(shoe());
    shop.apply(&keyed(900, add(5)));
    assert_eq!(refusal(shop.apply(&keyed(900, add(6)))), plain(Code::IdempotencyKeyReused));
    assert_eq!(shop.item(id(7, 1)).unwrap().quantity, 15);
}

#[test]
fn responses_expire_after_a_day() {
    let mut shop = Shop::default();
    shop.register(shoe());
    let more = keyed(900, add(5));
    let first = shop.apply(&more);
    shop.now += DAY_MS;
    shop.sweep();
    assert_eq!(shop.apply(&more), first);
    shop.now += 1;
    assert!(shop.db.maintenance(Timestamp(shop.now)).is_some());
    shop.sweep();
    assert_ne!(shop.apply(&more), first, "it is a new command now");
    assert_eq!(shop.item(id(7, 1)).unwrap().quantity, 20);
}

#[test]
fn a_full_table_refuses_instead_of_evicting() {
    let mut shop = Shop { db: ProductDb::with_answers_bytes_max(1_000), ..Shop::default() };
    shop.register(shoe());
    let full = (900..1_000).find(|key| refused(shop.apply(&keyed(*key, add(1)))) == Some(Code::RateLimited));
    let full = full.expect("a bound");
    assert!(full > 900);
    let added = shop.item(id(7, 1)).unwrap().quantity;
    (900..full).for_each(|key| assert_eq!(refused(shop.apply(&keyed(key, add(1)))), None, "a repeat"));
    assert_eq!(shop.item(id(7, 1)).unwrap().quantity, added);
    shop.now += DAY_MS + 1;
    shop.sweep();
    assert_eq!(refused(shop.apply(&keyed(full, add(1)))), None);
    assert_eq!(shop.item(id(7, 1)).unwrap().quantity, added + 1);
}

#[test]
fn commands_expire_responses_without_a_sweep() {
    let mut shop = Shop::default();
    shop.register(shoe());
    (0..10).for_each(|key| drop(shop.apply(&keyed(1000 + key, add(1)))));
    shop.now += DAY_MS + 1;
    (0..10).for_each(|key| drop(shop.apply(&keyed(2000 + key, add(1)))));
    assert_eq!(shop.item(id(7, 1)).unwrap().quantity, 30);
    assert!(shop.db.maintenance(Timestamp(shop.now)).is_none(), "nothing is left to sweep");
    (0..10).for_each(|key| drop(shop.apply(&keyed(1000 + key, add(1)))));
    assert_eq!(shop.item(id(7, 1)).unwrap().quantity, 40, "they are new commands now");
}

#[test]
fn a_clients_command_without_its_key_is_malformed() {
    let mut shop = Shop::default();
    for body in [Do::RegisterItem(shoe()), add(1)] {
        assert!(ProductDb::check(&unkeyed(body.clone())).is_err());
        assert_eq!(refusal(shop.apply(&unkeyed(body))), plain(Code::MalformedRequest));
    }
    assert!(ProductDb::check(&keyed(1, add(1))).is_ok());
}

/// Valid protobuf that is not a valid command.
fn malformed() -> Vec<Vec<u8>> {
    let with = |key: usize, fingerprint: usize, body| {
        let idempotency = Idempotency { key: vec![1; key].into(), fingerprint: vec![1; fingerprint].into() };
        Command { idempotency: Some(idempotency), body }.encode_to_vec()
    };
    let no_item = Do::UpdateUnits(UpdateUnits { seller_id: 1, item: None, delta: 1 });
    let short_id = CommitReservation { purchase_id: vec![1; 15].into(), authorization_id: "auth-1".into() };
    let huge = Reserve {
        purchase_id: vec![1; 16].into(),
        buyer_id: 1,
        lines: vec![ReserveLine { item: Some(id(1, 1)), quantity: 1 }; COMMAND_BYTES],
    };
    vec![
        vec![],
        with(32, 32, None),
        with(31, 32, Some(Do::RegisterItem(shoe()))),
        with(32, 33, Some(Do::RegisterItem(shoe()))),
        with(0, 0, Some(Do::RegisterItem(shoe()))),
        with(32, 32, Some(no_item)),
        unkeyed(Do::CommitReservation(short_id)),
        unkeyed(Do::ReleaseReservation(ReleaseReservation::default())),
        unkeyed(Do::Reserve(huge)),
    ]
}

#[test]
fn malformed_commands_fail_both_check_and_apply() {
    let mut db = ProductDb::default();
    for bytes in malformed() {
        assert!(ProductDb::check(&bytes).is_err(), "{bytes:02x?}");
        assert_eq!(refusal(answer(db.apply(Timestamp(1), &bytes))), plain(Code::MalformedRequest));
    }
    assert_eq!(db.records().count(), 0);
    assert!(db.take_changes().is_empty());
}

#[test]
fn malformed_queries_are_rejected() {
    let db = ProductDb::default();
    let huge = Query { body: Some(query::Body::GetItems(GetItems { ids: vec![id(1, 1); COMMAND_BYTES] })) };
    for bytes in [vec![], vec![0xff; 9], huge.encode_to_vec()] {
        assert!(db.query(Timestamp(0), &bytes).is_err());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Random, corrupted and truncated commands each get a response and leave the books balanced.
    #[test]
    fn arbitrary_bytes_leave_a_valid_state(noise in prop::collection::vec(any::<u8>(), 0..200), at: usize, flip: u8, cut: usize) {
        let mut shop = Shop::default();
        shop.register(shoe());
        let mut flipped = keyed(900, Do::RegisterItem(shoe()));
        let place = at % flipped.len();
        flipped[place] ^= flip;
        let cut = flipped[..cut % flipped.len()].to_vec();
        for bytes in [noise, flipped, cut] {
            let sound = ProductDb::check(&bytes).is_ok();
            let body = shop.apply(&bytes);
            prop_assert_eq!(!sound, matches!(&body, Body::Refusal(why) if why.code() == Code::MalformedRequest));
            if let Ok(answered) = shop.db.query(Timestamp(0), &bytes) {
                answer(answered);
            }
        }
        prop_assert!(ProductDb::load(shop.db.records()).is_ok());
    }
}
