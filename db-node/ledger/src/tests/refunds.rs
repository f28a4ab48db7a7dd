//! Refunds are decided once, and never exceed the charge.

use super::*;

fn at_version(max_version: u32) -> Ledger {
    let mut ledger = Ledger::default();
    let report = Report { max_version, members: vec![0], dedup_budget_bytes: 1, ..Report::default() };
    ledger.apply(Timestamp(1), &report_command(report));
    ledger
}

fn refund(ledger: &mut Ledger, transaction: &str, id: &str, cents: u64) -> Result<bool, Code> {
    let Body::Refunded(refunded) = apply(ledger, requests::refund(transaction.into(), id.into(), cents))?
    else {
        panic!("no decision")
    };
    Ok(refunded)
}

fn refund_total(ledger: &Ledger) -> Total {
    let Ok(Body::Totals(total)) = ask(ledger, requests::get_refund_total()) else { panic!("no total") };
    agora_machine::decode(&total).unwrap()
}

#[test]
fn before_version_8_a_refund_changes_nothing() {
    let ledger = &mut at_version(7);
    authorize(ledger, "t", 5, "a").unwrap();
    let before: Vec<_> = ledger.records().collect();
    assert_eq!(refund(ledger, "t", "r", 5), Err(Code::Unavailable));
    assert!(ledger.records().eq(before));
}

#[test]
fn a_refund_id_belongs_to_one_transaction_and_amount() {
    let ledger = &mut at_version(8);
    authorize(ledger, "t", 5, "a").unwrap();
    authorize(ledger, "u", 5, "b").unwrap();
    assert_eq!(refund(ledger, "t", "r", 2), Ok(true));
    assert_eq!(refund(ledger, "t", "r", 3), Err(Code::IdempotencyKeyReused));
    assert_eq!(refund(ledger, "u", "r", 2), Err(Code::IdempotencyKeyReused));
    assert_eq!(refund(ledger, "t", "huge", u64::MAX), Ok(false));
    assert_eq!(refund_total(ledger), Total { count: 1, cents: 2 });
}

#[test]
fn only_recovery_overturns_a_declined_refund() {
    let ledger = &mut at_version(8);
    assert_eq!(refund(ledger, "t", "r", 5), Ok(false));
    authorize(ledger, "t", 5, "a").unwrap();
    assert_eq!(refund(ledger, "t", "r", 5), Ok(false));
    for _ in 0..2 {
        assert_eq!(
            apply(ledger, requests::import_refund("t".into(), "r".into(), 5)),
            Ok(Body::Refunded(true))
        );
    }
    assert_eq!((refund(ledger, "t", "r", 5), refund_total(ledger)), (Ok(true), Total { count: 1, cents: 5 }));
}

#[test]
fn money_goes_back_at_most_once_across_restarts_and_restores() {
    for seed in 0..50 {
        let (mut random, mut ledger) = (StdRng::seed_from_u64(seed), at_version(8));
        // By transaction: the cents that can still go back. By refund id: the first decision.
        let (mut left, mut decided) = (BTreeMap::<String, u64>::new(), BTreeMap::new());
        let mut total = Total::default();
        for _ in 0..100 {
            let number: u64 = random.random_range(0..32);
            let (id, transaction, cents) = (format!("r{number}"), format!("t{}", number % 4), number / 4 + 1);
            match random.random_range(0..20) {
                0..4 if !authorize(&mut ledger, &transaction, 20, "a").unwrap().is_empty() => {
                    left.entry(transaction).or_insert(20);
                }
                4 => {
                    let is_untouched = left.get(&transaction).is_none_or(|left| *left == 20);
                    let answer = apply(&mut ledger, requests::void(transaction.clone())).unwrap();
                    assert_eq!(matches!(answer, Body::Done(_)), is_untouched, "seed {seed}");
                    left.retain(|other, _| !is_untouched || *other != transaction);
                }
                5 => ledger = Ledger::load(ledger.records()).unwrap(),
                6 => {
                    ledger = restored(&body(&ledger));
                    let report = Report {
                        max_version: 8,
                        members: vec![0],
                        dedup_budget_bytes: 1,
                        ..Report::default()
                    };
                    ledger.apply(Timestamp(1), &report_command(report));
                }
                _ => {
                    let expected = *decided.entry(id.clone()).or_insert_with(|| {
                        let left = left.get_mut(&transaction).filter(|left| **left >= cents);
                        left.map(|left| *left -= cents).inspect(|()| total.add(cents)).is_some()
                    });
                    assert_eq!(refund(&mut ledger, &transaction, &id, cents), Ok(expected), "seed {seed}");
                }
            }
            assert_eq!(refund_total(&ledger), total, "seed {seed}");
        }
    }
}

#[test]
fn a_snapshot_with_a_refund_beyond_its_charge_is_refused() {
    let ledger = &mut at_version(8);
    authorize(ledger, "t", 5, "a").unwrap();
    refund(ledger, "t", "r", 5).unwrap();
    let body = body(ledger);
    assert_eq!(snapshot::read(&body[..]).count(), 1);
    let refund = snapshot::postings(&body[..]).last().unwrap().unwrap();
    let mut loader = Loader::new(&History::default());
    loader.add(Entry::new("t".into(), 4, State::Approved, Some("a".into()))).unwrap();
    assert_eq!(loader.post(refund), Err("refund \"r\" exceeds its charge".into()));
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only debug builds count steps")]
fn every_query_takes_a_few_steps() {
    let mut ledger = at_version(12);
    for id in (0..100).map(|number| format!("t{number}")) {
        authorize(&mut ledger, &id, 10, "approved").unwrap();
        refund(&mut ledger, &id, &format!("{id}.1"), 1).unwrap();
    }
    let witness = Query { body: Some(agora_proto::ledger::query::Body::VerifyWitness("t7".into())) };
    for query in [requests::get_totals(), requests::get_refund_total(), witness] {
        let taken = agora_machine::steps::of(|| assert!(ask(&ledger, query).is_ok()));
        assert!((1..=10).contains(&taken), "{taken}");
    }
}
