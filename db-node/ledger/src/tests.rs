//! The ledger's invariants, and its snapshot format.

use std::collections::BTreeMap;

use agora_machine::{History, StateMachine, Timestamp, report_command};
use agora_proto::common::Code;
use agora_proto::ledger::response::Body;
use agora_proto::ledger::{Command, Query, Response};
use agora_proto::system::Report;
use prost::Message;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

mod refunds;

const CARD: [u8; 4] = [1, 2, 3, 4];

fn outcome(response: &[u8]) -> Result<Body, Code> {
    match Response::decode(response).unwrap().body.unwrap() {
        Body::Refusal(refusal) => Err(refusal.code()),
        body => Ok(body),
    }
}

fn apply(ledger: &mut Ledger, command: Command) -> Result<Body, Code> {
    outcome(&ledger.apply(Timestamp(1), &command.encode_to_vec()))
}

fn ask(ledger: &Ledger, query: Query) -> Result<Body, Code> {
    outcome(&ledger.query(Timestamp(1), &query.encode_to_vec()).unwrap())
}

fn authorize(ledger: &mut Ledger, id: &str, cents: u64, decision: &str) -> Result<String, Code> {
    let command = requests::authorize(requests::charge(id.into(), cents, decision.into()), CARD);
    let Body::AuthorizationId(id) = apply(ledger, command)? else { panic!("no decision") };
    Ok(id)
}

fn void(ledger: &mut Ledger, id: &str) {
    apply(ledger, requests::void(id.into())).unwrap();
}

fn totals(ledger: &Ledger) -> Totals {
    let Ok(Body::Totals(totals)) = ask(ledger, requests::get_totals()) else { panic!("no totals") };
    agora_machine::decode(&totals).unwrap()
}

fn body(ledger: &Ledger) -> Vec<u8> {
    snapshot::chunks(ledger.records()).flat_map(Result::unwrap).collect()
}

fn restored(body: &[u8]) -> Ledger {
    let mut loader = Loader::new(&History::default());
    snapshot::postings(body).for_each(|posting| loader.post(posting.unwrap()).unwrap());
    loader.finish()
}

#[test]
fn the_first_decision_stands() {
    let ledger = &mut Ledger::default();
    assert_eq!(authorize(ledger, "t", 5, "first").unwrap(), "first");
    assert_eq!(authorize(ledger, "t", 5, "second").unwrap(), "first");
    assert_eq!(authorize(ledger, "t", 5, "").unwrap(), "first");
    assert_eq!(authorize(ledger, "u", 7, "").unwrap(), "");
    assert_eq!(authorize(ledger, "u", 8, "late").unwrap(), "");
    let Totals { approved, declined, .. } = totals(ledger);
    assert_eq!((approved, declined), (Total { count: 1, cents: 5 }, Total { count: 1, cents: 7 }));
}

#[test]
fn another_payment_under_the_same_id_is_refused() {
    let ledger = &mut Ledger::default();
    authorize(ledger, "t", 5, "a").unwrap();
    assert_eq!(authorize(ledger, "t", 6, "a"), Err(Code::IdempotencyKeyReused));
    let other_card = requests::authorize(requests::charge("t".into(), 5, "a".into()), [9; 4]);
    assert_eq!(apply(ledger, other_card), Err(Code::IdempotencyKeyReused));
    assert_eq!(totals(ledger).approved, Total { count: 1, cents: 5 });
}

#[test]
fn a_void_is_final_before_or_after_authorization() {
    let ledger = &mut Ledger::default();
    authorize(ledger, "t", 5, "a").unwrap();
    authorize(ledger, "kept", 7, "b").unwrap();
    ["t", "t", "late"].into_iter().for_each(|id| void(ledger, id));
    for (id, cents) in [("t", 5), ("t", 6), ("late", 9)] {
        assert_eq!(authorize(ledger, id, cents, "c").unwrap(), "");
    }
    let expected = Totals {
        approved: Total { count: 2, cents: 12 },
        declined: Total::default(),
        voided: Total { count: 1, cents: 5 },
        charged: Total { count: 1, cents: 7 },
        voided_unseen: 1,
    };
    assert_eq!(totals(ledger), expected);
}

#[test]
fn an_import_adds_only_what_is_missing() {
    let ledger = &mut Ledger::default();
    authorize(ledger, "known", 5, "a").unwrap();
    void(ledger, "voided");
    let charges = ["known", "voided", "lost"].map(|id| requests::charge(id.into(), 5, "a".into()));
    for added in [1, 0] {
        let Ok(Body::Imported(imported)) = apply(ledger, requests::import(charges.to_vec())) else {
            panic!()
        };
        assert_eq!((imported.added, imported.conflicting), (added, 1));
    }
    assert_eq!(authorize(ledger, "lost", 5, "").unwrap(), "a");
    assert_eq!(totals(ledger).charged, Total { count: 2, cents: 10 });
}

#[test]
fn only_an_approval_or_inherited_data_satisfies_a_witness() {
    let verified = |ledger: &Ledger, id: &str| {
        ask(ledger, agora_proto::ledger::query::Body::VerifyWitness(id.into()).into()).is_ok()
    };
    let ledger = &mut Ledger::default();
    authorize(ledger, "approved", 5, "a").unwrap();
    authorize(ledger, "declined", 5, "").unwrap();
    void(ledger, "voided");
    let ids = ["approved", "declined", "voided", "lost"];
    assert_eq!(ids.map(|id| verified(ledger, id)), [true, false, false, false]);
    assert!(verified(&restored(&body(ledger)), "lost"));
}

#[test]
fn full_disks_refuse_only_new_payments() {
    let ledger = &mut Ledger::default();
    authorize(ledger, "t", 5, "a").unwrap();
    ledger.apply(
        Timestamp(1),
        &report_command(Report { max_version: 7, members: vec![0], ..Report::default() }),
    );
    assert_eq!(authorize(ledger, "u", 5, "b"), Err(Code::RateLimited));
    assert_eq!(authorize(ledger, "t", 5, "a").unwrap(), "a");
    void(ledger, "t");
    assert_eq!(totals(ledger).voided.count, 1);
}

#[test]
fn a_command_beyond_the_bounds_is_malformed() {
    let charge = |id: &str, decision: &str| requests::charge(id.into(), 1, decision.into());
    for command in [
        Command::default(),
        requests::void(String::new()),
        requests::authorize(charge(&"t".repeat(513), "a"), CARD),
        requests::import(vec![charge("declined", "")]),
        requests::import(vec![charge("t", "a"); requests::IMPORTED_MAX + 1]),
    ] {
        assert!(Ledger::check(&command.encode_to_vec()).is_err());
        assert_eq!(apply(&mut Ledger::default(), command), Err(Code::MalformedRequest));
    }
}

#[test]
fn the_loader_refuses_a_transaction_that_is_decided_twice() {
    let approved = Entry::new("t".into(), 5, State::Approved, Some("a".into()));
    let mut loader = Loader::new(&History::default());
    loader.add(approved.clone()).unwrap();
    assert!(loader.add(approved.clone()).unwrap_err().contains("decided twice"));
    assert!(loader.add(Entry { state: State::Voided, amount_cents: 6, ..approved.clone() }).is_err());
    loader.add(Entry { state: State::Voided, ..approved }).unwrap();
    assert_eq!(totals(&loader.finish()).voided, Total { count: 1, cents: 5 });
}

#[test]
fn stored_changes_and_snapshots_give_back_the_same_ledger() {
    let (mut random, mut ledger, mut stored) = (StdRng::seed_from_u64(3), Ledger::default(), BTreeMap::new());
    for _ in 0..6000 {
        let id = format!("a-long-transaction-id-{}", random.random_range(0..3000));
        match random.random_range(0..4) {
            0 => void(&mut ledger, &id),
            kind => drop(authorize(&mut ledger, &id, random.random(), if kind == 1 { "" } else { "a" })),
        }
        stored.extend(ledger.take_changes().encoded().into_iter().map(|it| (it.key, it.value.unwrap())));
    }
    let loaded = Ledger::load(stored.into_iter().map(|(key, value)| agora_machine::Record { key, value }));
    assert!(loaded.unwrap().records().eq(ledger.records()));
    assert!(snapshot::chunks(ledger.records()).count() > 2);
    let restored = restored(&body(&ledger));
    assert!((totals(&restored), body(&restored)) == (totals(&ledger), body(&ledger)));
}

#[test]
fn an_altered_snapshot_yields_a_correct_prefix_and_then_an_error() {
    let ledger = &mut Ledger::default();
    (1..=3).for_each(|n| drop(authorize(ledger, &format!("t-{n}"), n, "a")));
    ["late", "t-1"].into_iter().for_each(|id| void(ledger, id));
    let whole = body(ledger);
    let expected: Vec<_> = snapshot::read(&whole[..]).map(Result::unwrap).collect();
    assert_eq!(expected.len(), 4);
    let check = |altered: &[u8]| {
        let mut items: Vec<_> = snapshot::read(altered).collect();
        assert!(items.pop().unwrap().is_err());
        assert!(expected.starts_with(&items.into_iter().map(Result::unwrap).collect::<Vec<_>>()));
    };
    let mut random = StdRng::seed_from_u64(1);
    for at in 0..whole.len() {
        check(&whole[..at]);
        check(&[&whole[..at], &whole[random.random_range(at + 1..=whole.len())..]].concat());
        check(&[&whole[..=at], &random.random::<[u8; 8]>(), &whole[at + 1..]].concat());
        let mut flipped = whole.clone();
        flipped[at] ^= 1 << random.random_range(0..8);
        check(&flipped);
    }
}

#[test]
fn a_mutated_record_is_rejected_or_round_trips() {
    let mut random = StdRng::seed_from_u64(2);
    let record = Entry::voided_unseen("t".into()).encode();
    assert_eq!(record, b"\x02\x01t\0\x02\0\0", "the stored format");
    for _ in 0..10_000 {
        let mut mutated = record.clone();
        mutated[random.random_range(0..record.len())] = random.random();
        mutated.extend((0..random.random_range(0..9)).map(|_| random.random::<u8>()));
        if let Ok(entry) = Entry::decode(&mutated) {
            assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
        }
    }
}
