//! Snapshot isolation, and the snapshot format.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::support::*;
use super::*;

#[test]
fn later_payments_and_voids_are_not_in_a_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = filled(directory.path(), 2000);
    let pinned = ledger.snapshot();
    ledger.void("t-2").unwrap();
    ledger.authorize(&payment("later", 5)).unwrap();
    let found =
        entries(pinned).into_iter().map(|entry| (entry.transaction_id, entry.amount_cents, entry.state));
    let voided = [("late".into(), 0, State::Voided), ("t-1".into(), 1, State::Voided)];
    assert!(found.eq((2..=2000).map(|n| (format!("t-{n}"), n, State::Approved)).chain(voided)));
}

#[test]
fn an_altered_snapshot_yields_a_correct_prefix_and_then_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = filled(directory.path(), 3).snapshot();
    let (whole, expected) = (body(snapshot.clone()), entries(snapshot));
    let check = |altered: &[u8]| {
        let mut items: Vec<_> = dump::read(altered).collect();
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
    let record = Entry::voided_unseen("t".into()).encode().unwrap();
    assert_eq!(record, b"\x02\x01t\0\x02\0\0", "the stored format");
    for _ in 0..10_000 {
        let mut mutated = record.clone();
        mutated[random.random_range(0..record.len())] = random.random();
        mutated.extend((0..random.random_range(0..9)).map(|_| random.random::<u8>()));
        if let Ok(entry) = Entry::decode(&mutated) {
            assert_eq!(Entry::decode(&entry.encode().unwrap()), Ok(entry));
        }
    }
}
