//! The ledger's invariants.

mod corruption;
mod migration;
mod snapshots;
mod support;

use super::totals::Total;
use super::*;

const ALL: Decisions = Decisions { approval_rate: 1.0, seed: 1 };
const NONE: Decisions = Decisions { approval_rate: 0.0, seed: 1 };

fn payment(id: &str, cents: u64) -> AuthorizePayment {
    AuthorizePayment {
        transaction_id: id.into(),
        card_name: "Ada Lovelace".into(),
        card_number: "4111111111111111".into(),
        expired: false,
        amount_cents: cents,
    }
}

#[test]
fn a_transaction_is_decided_once_whatever_the_rate_is_later() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::open(directory.path(), ALL).unwrap();
    let first = ledger.authorize(&payment("t", 5)).unwrap();
    assert!(first.approved && !first.authorization_id.is_empty());
    assert_eq!(ledger.authorize(&payment("t", 5)), Ok(first.clone()));
    ledger.sync().unwrap();
    let totals = ledger.snapshot().totals;
    drop(ledger);
    let mut ledger = Ledger::open(directory.path(), NONE).unwrap();
    assert_eq!(ledger.snapshot().totals, totals);
    assert_eq!(ledger.authorize(&payment("t", 5)), Ok(first));
    assert!(!ledger.authorize(&payment("u", 5)).unwrap().approved);
}

#[test]
fn expiry_declines_new_payments_but_not_retries() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::open(directory.path(), ALL).unwrap();
    let expired = |id| AuthorizePayment { expired: true, ..payment(id, 5) };
    assert!(!ledger.authorize(&expired("t")).unwrap().approved);
    assert_eq!(ledger.snapshot().totals.declined, Total { count: 1, cents: 5 });
    let first = ledger.authorize(&payment("u", 5)).unwrap();
    assert_eq!(ledger.authorize(&expired("u")), Ok(first));
}

#[test]
fn another_payment_under_the_same_id_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::open(directory.path(), ALL).unwrap();
    ledger.authorize(&payment("t", 5)).unwrap();
    let other_card = AuthorizePayment { card_number: "4111111111111112".into(), ..payment("t", 5) };
    assert_eq!(ledger.authorize(&payment("t", 6)), Err(LedgerError::OtherPayment));
    assert_eq!(ledger.authorize(&other_card), Err(LedgerError::OtherPayment));
    assert_eq!(ledger.snapshot().totals.approved, Total { count: 1, cents: 5 });
}

#[test]
fn a_void_is_final_before_or_after_authorization() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::open(directory.path(), ALL).unwrap();
    ledger.authorize(&payment("t", 5)).unwrap();
    ledger.authorize(&payment("kept", 7)).unwrap();
    ledger.void("t").unwrap();
    ledger.void("t").unwrap();
    ledger.void("late").unwrap();
    assert!(!ledger.authorize(&payment("t", 5)).unwrap().approved);
    assert!(!ledger.authorize(&payment("t", 6)).unwrap().approved, "whatever is in the cart by now");
    assert!(!ledger.authorize(&payment("late", 9)).unwrap().approved);
    let totals = Totals {
        approved: Total { count: 2, cents: 12 },
        declined: Total::default(),
        voided: Total { count: 1, cents: 5 },
        charged: Total { count: 1, cents: 7 },
        voided_unseen: 1,
    };
    assert_eq!(ledger.snapshot().totals, totals);
    ledger.sync().unwrap();
    drop(ledger);
    assert_eq!(Ledger::open(directory.path(), ALL).unwrap().snapshot().totals, totals);
}

#[test]
fn leftovers_of_an_interrupted_start_are_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::open(directory.path(), ALL).unwrap();
    let first = ledger.authorize(&payment("t", 5)).unwrap();
    ledger.sync().unwrap();
    drop(ledger);
    std::fs::write(directory.path().join("snap.7FFFFFFFFFFFFFFF.generating"), "half").unwrap();
    assert_eq!(Ledger::open(directory.path(), NONE).unwrap().authorize(&payment("t", 5)), Ok(first));
}

#[test]
fn no_card_is_on_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::open(directory.path(), ALL).unwrap();
    ledger.authorize(&payment("findable-id", 5)).unwrap();
    ledger.sync().unwrap();
    drop(ledger);
    let mut all = Vec::new();
    let mut directories = vec![directory.path().to_owned()];
    while let Some(path) = directories.pop() {
        for entry in std::fs::read_dir(path).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { directories.push(path) } else { all.extend(std::fs::read(path).unwrap()) }
        }
    }
    let finds = |text: &str| all.windows(text.len()).any(|window| window == text.as_bytes());
    assert!(finds("findable-id"));
    assert!(!finds("4111111111111111") && !finds("Lovelace"));
}

#[test]
fn a_directory_with_something_else_is_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("thesis.txt"), "irreplaceable").unwrap();
    let error = Ledger::open(directory.path(), ALL).map(drop).unwrap_err().to_string();
    assert!(error.contains("not empty") && error.contains(&*directory.path().to_string_lossy()), "{error}");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn an_open_ledger_is_locked() {
    let directory = tempfile::tempdir().unwrap();
    let _open = Ledger::open(directory.path(), ALL).unwrap();
    assert!(matches!(Ledger::open(directory.path(), ALL), Err(LedgerError::Storage { .. })));
}

#[test]
fn an_undecodable_entry_is_found_at_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::open(directory.path(), ALL).unwrap();
    ledger.store.put(&Entry { state: State::Approved, ..Entry::voided_unseen("t".into()) }).unwrap();
    ledger.close().unwrap();
    assert!(
        Ledger::open(directory.path(), ALL).map(drop).unwrap_err().to_string().contains("log position 1: ")
    );
}

#[test]
fn a_new_file_system_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("lost+found")).unwrap();
    support::filled(directory.path(), 3).close().unwrap();
    assert_eq!(support::reopen(directory.path()).unwrap().len(), 4);
    assert!(directory.path().join("lost+found").is_dir());
}

#[test]
fn stored_bytes_are_independent_of_the_hidden_digits() {
    let stored = |number: &str| {
        let directory = tempfile::tempdir().unwrap();
        let mut ledger = Ledger::open(directory.path(), ALL).unwrap();
        for id in ["t", "u", "v"] {
            ledger.authorize(&AuthorizePayment { card_number: number.into(), ..payment(id, 5) }).unwrap();
        }
        ledger.sync().unwrap();
        (support::files(&directory.path().join("ledger/log")), support::body(ledger.snapshot()))
    };
    assert!(stored("4111110000001111") == stored("4111119876541111"));
    assert!(stored("4111110000001111") != stored("4111110000002222"));
}
