//! Saga recovery: leases, claims and voids.

use super::*;
use agora_proto::limits::{PURCHASE_LEASE, PURCHASES_AT_ONCE, RESERVATION_KEPT};

use crate::limits::ms;

/// Two buyers, each with purchase `n` in flight in session `n`.
fn two_in_flight() -> Subject {
    let mut subject = Subject::new();
    for n in [1, 2] {
        subject.run(account(Role::Buyer, &format!("buyer {n}"))).unwrap();
        subject.login(u64::from(n), n).unwrap();
        subject.add(n, 7, 1).unwrap();
        subject.run(begin(n, n)).unwrap();
        subject.now += 1;
    }
    subject
}

/// The claimed purchases, by the first byte of their ids.
fn claimed(subject: &mut Subject, n: u8, limit: u32) -> Vec<u8> {
    leased(subject, claim(n, limit))
}

fn leased(subject: &mut Subject, claim: Change) -> Vec<u8> {
    match subject.run(claim).unwrap() {
        Body::ClaimedPurchases(claimed) => {
            claimed.purchases.iter().map(|response| response.purchase_id[0]).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn unfinished(subject: &Subject) -> (u64, bool) {
    match subject.ask(Question::GetUnfinished(GetUnfinished {})).unwrap() {
        Body::Unfinished(unfinished) => (unfinished.purchases, unfinished.due),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_purchase_cannot_be_claimed_until_its_lease_expires() {
    let mut subject = two_in_flight();
    subject.now += ms(PURCHASE_LEASE) - 3;
    subject.run(Change::Sweep(Sweep {})).unwrap();
    assert_eq!(unfinished(&subject), (2, false));
    assert!(claimed(&mut subject, 8, 16).is_empty());
    subject.now += 1;
    subject.run(Change::Sweep(Sweep {})).unwrap();
    assert_eq!(unfinished(&subject), (2, true));
    assert_eq!(claimed(&mut subject, 8, 16), [1]);
    assert_eq!(unfinished(&subject), (2, false), "it is leased again");
    subject.now += 1;
    assert_eq!(claimed(&mut subject, 9, 16), [2]);
}

#[test]
fn claims_are_idempotent_and_exclusive() {
    let mut subject = two_in_flight();
    subject.now += ms(PURCHASE_LEASE);
    assert_eq!(claimed(&mut subject, 8, 1), [1], "the one that has waited longest");
    assert_eq!(claimed(&mut subject, 8, 16), [1]);
    assert_eq!(claimed(&mut subject, 9, 16), [2]);
    assert!(claimed(&mut subject, 10, 16).is_empty());
    subject.now += ms(PURCHASE_LEASE);
    assert_eq!(claimed(&mut subject, 10, 16), [1, 2], "both finishers died");
}

#[test]
fn a_retried_purchase_renews_its_lease() {
    let mut subject = two_in_flight();
    subject.now += ms(PURCHASE_LEASE) - 3;
    subject.run(begin(1, 1)).unwrap();
    subject.now += 5;
    assert_eq!(claimed(&mut subject, 8, 16), [2]);
    subject.run(begin(2, 2)).unwrap();
    assert!(claimed(&mut subject, 8, 16).is_empty(), "the claim has it no more");
}

#[test]
fn an_aborted_purchase_is_unfinished_until_it_is_settled() {
    let mut subject = two_in_flight();
    let Body::Purchase(response) = subject.run(abort_owing(1)).unwrap() else { panic!() };
    assert!(response.void_owed);
    subject.run(abort(2)).unwrap();
    assert_eq!(unfinished(&subject), (1, false), "the second one owes nothing");
    subject.run(abort(1)).unwrap();
    assert_eq!(unfinished(&subject).0, 1, "another reason does not pay what is owed");
    subject.now += ms(PURCHASE_LEASE);
    assert!(claimed(&mut subject, 7, 16).is_empty(), "it has ended");
    assert_eq!(leased(&mut subject, claim_voids(8, 16)), [1]);
    let Body::Purchase(response) = subject.run(settle(1)).unwrap() else { panic!() };
    assert!(!response.void_owed && response.state() == PurchaseState::Aborted);
    assert_eq!(subject.run(settle(1)), Ok(Body::Purchase(response)));
    assert_eq!(unfinished(&subject), (0, false));
    assert!(leased(&mut subject, claim_voids(9, 16)).is_empty());
}

#[test]
fn a_late_abort_always_owes_a_void() {
    let mut subject = two_in_flight();
    subject.run(abort(2)).unwrap();
    assert_eq!(unfinished(&subject).0, 1);
    subject.now += ms(RESERVATION_KEPT);
    let Body::Purchase(response) = subject.run(abort(1)).unwrap() else { panic!() };
    assert!(response.void_owed);
    assert_eq!(leased(&mut subject, claim_voids(8, 16)), [1]);
}

#[test]
fn purchases_in_flight_never_queue_behind_voids() {
    let mut subject = Subject::with_buyer();
    subject.add(1, 7, 1).unwrap();
    for n in 1..=40 {
        subject.run(begin(1, n)).unwrap();
        subject.run(abort_owing(n)).unwrap();
        subject.now += 1;
    }
    subject.run(begin(1, 50)).unwrap();
    subject.now += ms(PURCHASE_LEASE);
    assert_eq!(claimed(&mut subject, 100, 16), [50]);
    let Body::Unfinished(response) = subject.ask(Question::GetUnfinished(GetUnfinished {})).unwrap() else {
        panic!()
    };
    assert_eq!((response.purchases, response.due, response.voids_due), (41, false, true));
    // An abort keeps the lease and moves the purchase to the void queue.
    subject.run(abort_owing(50)).unwrap();
    let voids = |subject: &mut Subject, n| leased(subject, claim_voids(n, 16));
    assert_eq!(voids(&mut subject, 101), (1..=16).collect::<Vec<_>>(), "the longest waiting first");
    assert_eq!(voids(&mut subject, 101).len(), 16, "again the same");
    assert_eq!((voids(&mut subject, 102).len(), voids(&mut subject, 103).len()), (16, 8));
    assert!(voids(&mut subject, 104).is_empty());
    subject.now += ms(PURCHASE_LEASE);
    subject.db = CustomerDb::load(subject.db.records()).unwrap();
    assert!(claimed(&mut subject, 105, 16).is_empty());
    assert_eq!(voids(&mut subject, 106).len(), 16);
}

#[test]
fn a_purchase_is_over_one_retention_time_after_its_end() {
    let mut subject = two_in_flight();
    let over = |subject: &Subject, ids: &[u8]| {
        let purchase_ids = ids.iter().map(|n| purchase_id(*n)).collect();
        match subject.ask(Question::GetOver(GetOver { purchase_ids })).unwrap() {
            Body::Over(over) => over.purchase_ids.iter().map(|id| id[0]).collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        }
    };
    // A long outage precedes the completion.
    subject.now += 100 * 24 * 60 * 60 * 1000;
    subject.run(complete(1, &[(7, 1)])).unwrap();
    assert_eq!(over(&subject, &[1, 2, 3]), [3], "what was never begun, or was forgotten, is over");
    subject.now += ms(RESERVATION_KEPT) - 1;
    subject.run(abort(2)).unwrap();
    assert!(over(&subject, &[1, 2]).is_empty());
    subject.now += 1;
    assert!(over(&subject, &[1, 2]).is_empty(), "a node's own clock does not count");
    subject.run(Change::Sweep(Sweep {})).unwrap();
    assert_eq!(over(&subject, &[1, 2]), [1]);
    subject.now += ms(RESERVATION_KEPT);
    subject.run(Change::Sweep(Sweep {})).unwrap();
    assert_eq!(over(&subject, &[2, 1]), [2, 1]);

    for (field, purchase_ids) in [
        ("purchase_id", vec![Bytes::new()]),
        ("purchase_ids", vec![purchase_id(1); PURCHASES_AT_ONCE as usize + 1]),
    ] {
        assert_eq!(subject.ask(Question::GetOver(GetOver { purchase_ids })).unwrap_err().field, field);
    }
}

#[test]
fn a_completed_purchase_is_finished() {
    let mut subject = two_in_flight();
    subject.run(complete(1, &[(7, 1)])).unwrap();
    assert_eq!(unfinished(&subject).0, 1);
    subject.now += ms(PURCHASE_LEASE);
    assert_eq!(claimed(&mut subject, 8, 16), [2]);
}

#[test]
fn only_an_aborted_purchase_can_be_settled() {
    let mut subject = two_in_flight();
    assert_eq!(subject.refused(settle(9)), Code::PurchaseNotFound);
    assert_eq!(subject.refused(settle(1)), Code::PurchaseConflict);
    subject.run(complete(1, &[(7, 1)])).unwrap();
    assert_eq!(subject.refused(settle(1)), Code::PurchaseConflict);
}

#[test]
fn wrong_claims_lease_nothing() {
    let mut subject = two_in_flight();
    subject.now += ms(PURCHASE_LEASE);
    let before = business_records(&subject.db);
    let short = ClaimPurchases { claim_id: Bytes::from_static(b"short"), limit: 1, voids: false };
    assert_eq!(subject.run(Change::ClaimPurchases(short)).unwrap_err().field, "claim_id");
    for limit in [0, 17, u32::MAX] {
        assert_eq!(subject.run(claim(8, limit)).unwrap_err().field, "limit");
    }
    assert_eq!(business_records(&subject.db), before);
}

#[test]
fn pending_leases_advance_log_time() {
    let mut subject = two_in_flight();
    for n in [1, 2] {
        subject.run(Change::CloseSession(CloseSession { token_hash: token(n), everywhere: false })).unwrap();
    }
    let later = Timestamp(subject.now + ms(PURCHASE_LEASE));
    assert!(subject.db.maintenance(later).is_some());
    subject.run(abort(1)).unwrap();
    subject.run(abort(2)).unwrap();
    assert!(subject.db.maintenance(later).is_none());
}
