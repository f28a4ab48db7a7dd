//! Deduplication by idempotency key.

use super::*;
use agora_machine::ANSWER_OVERHEAD_BYTES;
use agora_proto::limits::ANSWER_KEPT;

use crate::limits::{PURCHASE_KEPT, ms};

fn add(quantity: u32) -> Change {
    Change::AddToCart(AddToCart { token_hash: token(1), item: item(7), quantity, available: Some(100) })
}

#[test]
fn a_retry_replays_the_response_and_changes_nothing() {
    let mut subject = Subject::with_buyer();
    let first = subject.run_as(key(1, 1), add(2)).unwrap();
    subject.run_as(key(2, 2), add(1)).unwrap();
    assert_eq!(subject.run_as(key(1, 1), add(2)).unwrap(), first);
    assert_eq!(subject.cart(1).0, [(7, 3)]);
    subject.run(Change::CloseSession(CloseSession { token_hash: token(1), everywhere: false })).unwrap();
    assert_eq!(subject.run_as(key(1, 1), add(2)).unwrap(), first, "even when the session has ended");
}

#[test]
fn a_key_belongs_to_one_request() {
    let mut subject = Subject::with_buyer();
    subject.run_as(key(1, 1), add(2)).unwrap();
    assert_eq!(subject.run_as(key(1, 2), add(3)).unwrap_err().code(), Code::IdempotencyKeyReused);
    assert_eq!(subject.cart(1).0, [(7, 2)]);
}

#[test]
fn business_refusals_are_deduplicated() {
    let mut subject = Subject::with_buyer();
    subject.add(1, 7, 99).unwrap();
    assert_eq!(subject.run_as(key(1, 1), add(2)).unwrap_err().code(), Code::InsufficientStock);
    subject.remove(1, 7, None).unwrap();
    assert_eq!(subject.run_as(key(1, 1), add(2)).unwrap_err().code(), Code::InsufficientStock);
}

#[test]
fn a_refused_addition_stays_refused_whatever_the_stock_is_at_the_repeat() {
    let mut subject = Subject::with_buyer();
    let add = |quantity, available| {
        Change::AddToCart(AddToCart { token_hash: token(1), item: item(7), quantity, available })
    };
    let not_on_sale = subject.run_as(key(1, 1), add(2, None)).unwrap_err();
    assert_eq!(not_on_sale.code(), Code::ItemNotFound);
    assert_eq!(subject.run_as(key(1, 1), add(2, Some(5))).unwrap_err(), not_on_sale);
    let too_few = subject.run_as(key(2, 1), add(2, Some(1))).unwrap_err();
    assert_eq!(too_few.code(), Code::InsufficientStock);
    assert_eq!(subject.run_as(key(2, 1), add(2, Some(5))).unwrap_err(), too_few);
    assert_eq!(subject.run_as(key(2, 1), add(2, None)).unwrap_err(), too_few);
    let all = agora_proto::limits::CART_LINE_UNITS;
    subject.add(1, 7, all).unwrap();
    let too_many = subject.run_as(key(3, 1), add(1, Some(u64::MAX))).unwrap_err();
    assert_eq!((too_many.code(), too_many.field.as_str()), (Code::CartFull, "quantity"));
    subject.remove(1, 7, None).unwrap();
    assert_eq!(subject.run_as(key(3, 1), add(1, Some(u64::MAX))).unwrap_err(), too_many);
    assert!(subject.cart(1).0.is_empty());
}

#[test]
fn invalid_requests_are_not_recorded() {
    let mut subject = Subject::with_buyer();
    let later = AddToCart { token_hash: token(2), item: item(7), quantity: 1, available: Some(1) };
    let later = Change::AddToCart(later);
    assert_eq!(subject.run_as(key(1, 1), later.clone()).unwrap_err().code(), Code::InvalidSession);
    assert_eq!(subject.run_as(key(2, 1), add(0)).unwrap_err().code(), Code::InvalidField);
    assert!(subject.db.answers.is_empty());
    subject.login(1, 2).unwrap();
    subject.run_as(key(1, 1), later).unwrap();
}

#[test]
fn a_retried_purchase_returns_its_current_state() {
    let mut subject = Subject::with_buyer();
    assert_eq!(subject.run_as(key(9, 9), begin(1, 9)).unwrap_err().code(), Code::CartEmpty);
    subject.add(1, 7, 1).unwrap();
    assert_eq!(
        subject.run_as(key(9, 9), begin(1, 9)).unwrap_err().code(),
        Code::CartEmpty,
        "a refusal stands"
    );
    let started = subject.run_as(key(1, 1), begin(1, 1)).unwrap();
    assert_eq!(subject.run_as(key(1, 1), begin(1, 1)).unwrap(), started);
    let completed = subject.run(complete(1, &[(7, 1)])).unwrap();
    assert_eq!(subject.run_as(key(1, 1), begin(1, 1)).unwrap(), completed);
    assert_eq!(subject.run_as(key(1, 2), begin(1, 1)).unwrap_err().code(), Code::IdempotencyKeyReused);
}

#[test]
fn an_aborted_purchase_stays_so_for_a_day_after_each_repeat() {
    let mut subject = Subject::with_buyer();
    subject.add(1, 7, 1).unwrap();
    subject.run_as(key(1, 1), begin(1, 1)).unwrap();
    let aborted = subject.run(abort(1)).unwrap();
    subject.now += ms(ANSWER_KEPT) + 1;
    assert_eq!(
        subject.run_as(key(1, 1), begin(1, 1)).unwrap(),
        aborted,
        "the answer is forgotten, the purchase is not"
    );
    subject.now += ms(PURCHASE_KEPT - ANSWER_KEPT);
    subject.run(Change::Sweep(Sweep {})).unwrap();
    assert_eq!(subject.db.scan_purchases().count(), 0);
    subject.login(1, 1).unwrap();
    subject.add(1, 7, 1).unwrap();
    assert_eq!(subject.run_as(key(1, 1), begin(1, 1)).unwrap(), aborted, "and now it is the other way round");
}

#[test]
fn responses_expire_after_a_day() {
    let mut subject = Subject::with_buyer();
    subject.run_as(key(1, 1), account(Role::Buyer, "a")).unwrap();
    subject.now += ms(ANSWER_KEPT);
    subject.run_as(key(2, 2), account(Role::Buyer, "b")).unwrap();
    assert!(subject.run_as(key(1, 1), account(Role::Buyer, "a")).is_ok(), "stored for a whole day");
    assert_eq!(subject.db.answers.len(), 2);
    subject.now += 1;
    subject.run_as(key(3, 3), account(Role::Buyer, "c")).unwrap();
    assert_eq!(subject.db.answers.len(), 2, "the oldest went");
    assert_eq!(subject.run_as(key(1, 1), account(Role::Buyer, "a")).unwrap_err().code(), Code::UsernameTaken);
}

#[test]
fn logins_and_purchases_have_reserved_capacity() {
    let db = CustomerDb::with_answers_bytes_max(20 * ANSWER_OVERHEAD_BYTES);
    let mut subject = Subject { db, now: 1 };
    subject.run(account(Role::Buyer, "ada")).unwrap();
    subject.login(1, 1).unwrap();
    let full = (1..).find(|n| subject.run_as(key(*n, 1), add(1)).is_err()).unwrap();
    let refused = subject.run_as(key(full, 1), add(1)).unwrap_err();
    assert_eq!(refused.code(), Code::RateLimited);
    assert!(subject.run_as(key(1, 1), add(1)).is_ok(), "a repeat has its answer");
    subject.run_as(key(101, 1), login(Role::Buyer, 1, token(2))).unwrap();
    subject.run_as(key(102, 1), begin(1, 1)).unwrap();
    let more = (103..).find(|n| subject.run_as(key(*n, 1), login(Role::Buyer, 1, token(*n))).is_err());
    assert!(more.is_some(), "that has a bound, too");
}

#[test]
fn a_full_table_refuses_instead_of_evicting() {
    let mut subject = Subject { db: CustomerDb::with_answers_bytes_max(2 * ANSWER_OVERHEAD_BYTES), now: 1 };
    subject.run_as(key(1, 1), account(Role::Buyer, "a")).unwrap();
    subject.run_as(key(2, 2), account(Role::Buyer, "b")).unwrap();
    assert_eq!(subject.run_as(key(3, 3), account(Role::Buyer, "c")).unwrap_err().code(), Code::RateLimited);
    assert!(subject.run_as(key(1, 1), account(Role::Buyer, "a")).is_ok());
    subject.now += ms(ANSWER_KEPT) + 1;
    subject.run_as(key(3, 3), account(Role::Buyer, "c")).unwrap();
}

#[test]
fn a_session_bound_retry_fails_once_the_session_ends() {
    let mut subject = Subject::with_buyer();
    let key = |n| key(n, 1);
    let in_session = |n, change| Command {
        idempotency: key(n),
        session: token(1),
        body: Some(change),
        ..Command::default()
    };
    let first = subject.command(&in_session(1, add(2))).unwrap();
    subject.now += 4 * 60_000;
    assert_eq!(subject.command(&in_session(1, add(2))).unwrap(), first);
    subject.now += 80_000;
    let late = subject.command(&in_session(1, add(2))).unwrap_err();
    assert_eq!(late.code(), Code::InvalidSession, "a copy that was held up kept nothing alive");
    subject.login(1, 1).unwrap();
    subject.run(Change::CloseSession(CloseSession { token_hash: token(1), everywhere: false })).unwrap();
    assert_eq!(subject.command(&in_session(1, add(2))).unwrap_err().code(), Code::InvalidSession);
    subject.run_as(key(1), add(2)).expect("the response is still stored");
}

#[test]
fn a_claimed_key_cannot_be_reused() {
    let mut subject = Subject::with_buyer();
    let claiming = |own, claimed| Command {
        idempotency: key(own, 1),
        claim: key(claimed, 2),
        body: Some(add(1)),
        ..Command::default()
    };
    subject.run_as(key(9, 1), add(1)).unwrap();
    assert_eq!(subject.command(&claiming(1, 9)).unwrap_err().code(), Code::IdempotencyKeyReused);
    assert_eq!(subject.cart(1).0, [(7, 1)], "nothing was done");
    let first = subject.command(&claiming(1, 8)).unwrap();
    assert_eq!(subject.command(&claiming(1, 8)).unwrap(), first);
    assert_eq!(subject.run_as(key(8, 1), add(1)).unwrap_err().code(), Code::IdempotencyKeyReused);
    let claim = Change::ClaimKey(agora_proto::common::ClaimKey {});
    subject.run_as(key(8, 2), claim).expect("it is as if the key had been claimed before");
    subject.command(&claiming(2, 8)).expect("by the same request as often as it likes");
    assert_eq!(subject.cart(1).0, [(7, 3)]);
}

#[test]
fn a_command_succeeds_without_capacity_for_its_claim() {
    let db = CustomerDb::with_answers_bytes_max(20 * ANSWER_OVERHEAD_BYTES);
    let mut subject = Subject { db, now: 1 };
    subject.run(account(Role::Buyer, "ada")).unwrap();
    subject.login(1, 1).unwrap();
    (1..).find(|n| subject.run_as(key(*n, 1), add(1)).is_err()).unwrap();
    let kept = subject.db.answers.len();
    let open = Some(login(Role::Buyer, 1, token(2)));
    let command = Command { idempotency: key(100, 1), claim: key(101, 1), body: open, ..Command::default() };
    subject.command(&command).unwrap();
    assert_eq!(subject.db.answers.len(), kept + 1);
}
