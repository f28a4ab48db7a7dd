//! Sweeps: bounded garbage collection, and advancing log time.

use super::*;
use crate::limits::{PURCHASE_KEPT, SWEEP_MAX, TIME_LAG_PROPOSED, ms};
use agora_proto::limits::ANSWER_KEPT;

const HOUR_MS: u64 = 60 * 60 * 1000;

fn sweep() -> Change {
    Change::Sweep(Sweep {})
}

fn is_due(subject: &Subject, local_now: u64) -> bool {
    subject.db.maintenance(Timestamp(local_now)).is_some()
}

#[test]
fn an_idle_database_proposes_nothing() {
    let mut subject = Subject::new();
    assert!(!is_due(&subject, u64::MAX));
    subject.run(account(Role::Buyer, "ada")).unwrap();
    assert!(!is_due(&subject, u64::MAX), "accounts are never over");
}

#[test]
fn open_sessions_cost_no_writes() {
    let subject = Subject::with_buyer();
    assert!(!is_due(&subject, subject.now + 5 * 60_000));
}

#[test]
fn an_unfinished_purchase_advances_log_time() {
    let mut subject = Subject::with_buyer();
    subject.add(1, 7, 1).unwrap();
    subject.run(begin(1, 1)).unwrap();
    let lag = ms(TIME_LAG_PROPOSED);
    assert!(!is_due(&subject, subject.now));
    assert!(!is_due(&subject, subject.now - 1), "a clock that is behind");
    assert!(!is_due(&subject, subject.now + lag - 1));
    assert!(is_due(&subject, subject.now + lag));
    subject.now += lag;
    subject.run(sweep()).unwrap();
    assert!(!is_due(&subject, subject.now));
    let proposed = subject.db.maintenance(Timestamp(subject.now + lag)).unwrap();
    assert_eq!(CustomerDb::check(&proposed), Ok(()));
}

#[test]
fn a_wrong_local_clock_ends_no_session() {
    let mut subject = Subject::with_buyer();
    let proposed = subject.db.maintenance(Timestamp(subject.now + 24 * HOUR_MS)).unwrap();
    // The sweep runs at log time, not at the proposer's.
    subject.db.apply(Timestamp(subject.now + 1), &proposed);
    assert!(subject.is_open(1));
}

#[test]
fn sweeps_are_bounded_and_resume() {
    let mut subject = Subject::new();
    let sessions = SWEEP_MAX + 10;
    for n in 0..sessions {
        subject.run(account(Role::Buyer, &format!("user {n}"))).unwrap();
        let mut token = [0; 32];
        token[..8].copy_from_slice(&n.to_be_bytes());
        subject.run(login(Role::Buyer, n as u64 + 1, Bytes::copy_from_slice(&token))).unwrap();
    }
    subject.now += HOUR_MS;
    assert!(is_due(&subject, subject.now));
    subject.run(sweep()).unwrap();
    assert_eq!((subject.db.sessions.rows.len(), subject.db.carts.active.len()), (10, 10));
    assert!(is_due(&subject, 0), "a backlog is due regardless of the local clock");
    subject.run(sweep()).unwrap();
    assert!(subject.db.sessions.rows.is_empty());
    assert!(!is_due(&subject, subject.now));
}

#[test]
fn responses_are_swept_after_a_day() {
    let mut subject = Subject::new();
    subject.run_as(key(1, 1), account(Role::Buyer, "ada")).unwrap();
    subject.now += ms(ANSWER_KEPT);
    assert!(!is_due(&subject, subject.now));
    subject.now += 1;
    assert!(is_due(&subject, subject.now));
    subject.run(sweep()).unwrap();
    assert!(subject.db.answers.is_empty());
}

#[test]
fn only_settled_aborts_are_swept() {
    let mut subject = Subject::with_buyer();
    subject.add(1, 7, 1).unwrap();
    subject.run(begin(1, 1)).unwrap();
    subject.run(complete(1, &[(7, 1)])).unwrap();
    subject.add(1, 7, 1).unwrap();
    subject.run(begin(1, 2)).unwrap();
    subject.run(abort(2)).unwrap();
    subject.run(begin(1, 3)).unwrap();
    subject.run(abort_owing(3)).unwrap();
    subject.run(begin(1, 4)).unwrap();
    subject.now += ms(PURCHASE_KEPT);
    subject.run(sweep()).unwrap();
    assert_eq!(subject.db.scan_purchases().count(), 4);
    subject.now += 1;
    assert!(is_due(&subject, subject.now));
    subject.run(sweep()).unwrap();
    let get = |subject: &Subject, n| {
        subject.ask(Question::GetPurchase(GetPurchase { purchase_id: purchase_id(n) }))
    };
    assert!(get(&subject, 1).is_ok());
    assert_eq!(get(&subject, 2).unwrap_err().code(), Code::PurchaseNotFound);
    assert!(get(&subject, 3).is_ok(), "its payment is still to be voided");
    assert!(get(&subject, 4).is_ok(), "it is in flight");
    assert!(!is_due(&subject, subject.now), "and no sweep is proposed for them");
    subject.run(settle(3)).unwrap();
    assert!(is_due(&subject, subject.now));
    subject.run(sweep()).unwrap();
    assert_eq!(get(&subject, 3).unwrap_err().code(), Code::PurchaseNotFound);
}

#[test]
fn no_record_of_a_quiet_shop_keeps_the_cart_in_an_expired_response() {
    // Enough later calls seal the response's run, and keep it from being dropped.
    for (version, later_calls, is_kept) in [(8, 0, true), (9, 0, false), (9, 200, false)] {
        let mut subject = Subject::with_buyer().at_version(version);
        let idle = |subject: &mut Subject, hours| {
            for _ in 0..6 * hours {
                subject.now += HOUR_MS / 6;
                while let Some(sweep) = subject.db.maintenance(Timestamp(subject.now)) {
                    subject.db.apply(Timestamp(subject.now), &sweep);
                }
            }
        };
        let item = item(0x51_7a39_c4e6);
        let bytes = item.unwrap().encode_to_vec();
        let is_stored =
            |db: &CustomerDb| db.records().any(|it| it.value.windows(bytes.len()).any(|it| it == bytes));
        let add = AddToCart { token_hash: token(1), item, quantity: 1, available: Some(1) };
        subject.run_as(key(0, 0), Change::AddToCart(add)).unwrap();
        idle(&mut subject, 23);
        assert!(is_stored(&subject.db), "a retry needs it");
        for n in 1..=later_calls {
            subject.run_as(key(n, 0), account(Role::Buyer, &format!("buyer{n}"))).unwrap();
        }
        idle(&mut subject, 2);
        assert_eq!(is_stored(&subject.db), is_kept, "version {version}, {later_calls} later calls");
    }
}
