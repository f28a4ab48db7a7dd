//! Purchases that expect lines, or a version of the saved cart.

use std::collections::BTreeSet;

use agora_machine::{CHECKOUT, EVENTS};
use rand::prelude::*;

use super::*;

#[derive(Debug, PartialEq)]
enum Begun {
    Yes,
    CartChanged,
    Refused(Code),
}

const CONFLICT: Begun = Begun::Refused(Code::SavedCartConflict);

impl Subject {
    /// Sessions 1 and 2 of one buyer both have the saved cart of version 1: two units of item 1, and one of item 2.
    fn with_two_devices() -> Self {
        let mut subject = Subject::with_buyer().at_version(CHECKOUT);
        subject.add(1, 1, 2).unwrap();
        subject.add(1, 2, 1).unwrap();
        subject.save(1, None).unwrap();
        subject.login(1, 2).unwrap();
        subject
    }

    /// The purchase's number is also its idempotency key.
    fn checkout(
        &mut self,
        session: u8,
        purchase: u8,
        lines: Option<&[(u64, u32)]>,
        version: Option<u64>,
    ) -> Begun {
        let Change::BeginPurchase(begin) = begin(session, purchase) else { unreachable!() };
        let line = |&(number, quantity): &(u64, u32)| CartLine { item: item(number), quantity };
        let checkout = v1::Checkout {
            order: Some(v1::BeginOrder { purchase: Some(begin), ..Default::default() }),
            expected_lines: lines.map(|lines| v1::CartLines { lines: lines.iter().map(line).collect() }),
            expected_saved_version: version,
        };
        match self.apply(key(purchase, 1), v1::command::Body::Checkout(checkout)) {
            Ok(v1::response::Body::Purchase(_)) => Begun::Yes,
            Ok(v1::response::Body::CartChanged(_)) => Begun::CartChanged,
            other => Begun::Refused(other.unwrap_err()),
        }
    }
}

const SAVED: &[(u64, u32)] = &[(2, 1), (1, 2)];

#[test]
fn other_lines_begin_nothing_and_the_same_in_any_order_do() {
    let mut subject = Subject::with_two_devices();
    // The system's tables count the stored refusals.
    let data = |db| Vec::from_iter(business_records(db).into_iter().filter(|(key, _)| key[0] < 0xf0));
    let before = subject.db.clone();
    let others: [&[_]; 5] = [&[], &[(1, 2)], &[(1, 2), (3, 1)], &[(1, 1), (2, 2)], &[(1, 2), (2, 1), (2, 1)]];
    for (lines, purchase) in others.into_iter().zip(1..) {
        assert_eq!(subject.checkout(1, purchase, Some(lines), Some(7)), Begun::CartChanged, "{lines:?}");
    }
    assert_eq!(data(&subject.db), data(&before));
    assert_eq!(subject.checkout(1, 9, Some(SAVED), None), Begun::Yes);
}

#[test]
fn a_retry_gets_its_first_answer_whatever_the_carts_are_by_then() {
    let mut subject = Subject::with_two_devices();
    assert_eq!(subject.checkout(1, 1, Some(SAVED), Some(1)), Begun::Yes);
    assert_eq!(subject.checkout(1, 1, Some(SAVED), Some(1)), Begun::Yes, "in flight");
    subject.run(complete(1, SAVED)).unwrap();
    assert_eq!(subject.checkout(1, 1, Some(SAVED), Some(1)), Begun::Yes, "completed");

    assert_eq!(subject.checkout(1, 2, Some(&[(5, 1)]), None), Begun::CartChanged);
    subject.add(1, 5, 1).unwrap();
    assert_eq!(subject.checkout(1, 2, Some(&[(5, 1)]), None), Begun::CartChanged, "a late duplicate");
}

#[test]
fn a_saved_cart_is_bought_once_and_a_decline_does_not_use_it_up() {
    let mut subject = Subject::with_two_devices();
    assert_eq!(subject.checkout(1, 1, None, Some(1)), Begun::Yes);
    subject.restart();
    assert_eq!(subject.checkout(2, 2, None, Some(1)), CONFLICT);
    subject.run(abort(1)).unwrap();
    assert_eq!(subject.checkout(2, 3, None, Some(1)), Begun::Yes);
    subject.run(complete(3, SAVED)).unwrap();
    assert_eq!(subject.checkout(1, 4, None, Some(1)), CONFLICT);
    assert_eq!(subject.cart(1).1, 2);
    assert_eq!(subject.checkout(1, 5, None, Some(2)), Begun::Yes, "the buyer was asked again");
}

#[test]
fn a_purchase_that_expects_nothing_is_never_refused_but_is_waited_for() {
    let mut subject = Subject::with_two_devices();
    subject.run(account(Role::Buyer, "eve")).unwrap();
    subject.login(2, 3).unwrap();
    subject.add(3, 1, 1).unwrap();
    assert_eq!(subject.checkout(3, 3, None, Some(0)), Begun::Yes, "another buyer");
    subject.run(begin(1, 1)).unwrap();
    assert_eq!(subject.checkout(2, 2, None, Some(1)), CONFLICT);
    subject.run(abort(1)).unwrap();
    assert_eq!(subject.checkout(2, 4, None, Some(1)), Begun::Yes);
    subject.run(begin(1, 5)).unwrap();
}

#[test]
fn it_waits_for_its_cluster_version() {
    let mut subject = Subject::with_buyer().at_version(EVENTS);
    subject.add(1, 1, 1).unwrap();
    assert_eq!(subject.checkout(1, 1, None, Some(0)), Begun::Refused(Code::Unavailable));
    assert_eq!(subject.at_version(CHECKOUT).checkout(1, 1, None, Some(0)), Begun::Yes);
}

#[test]
fn in_any_interleaving_each_version_buys_at_most_once() {
    let mut completed = 0;
    for seed in 0..100 {
        let (mut random, mut subject) = (StdRng::seed_from_u64(seed), Subject::with_two_devices());
        let (mut in_flight, mut used) = (Vec::new(), BTreeSet::new());
        for purchase in 1..=60 {
            let session = random.random_range(1..=2);
            let (lines, current) = subject.cart(session);
            match random.random_range(0..8) {
                0 | 1 => drop(subject.add(session, random.random_range(1..=6), 1)),
                2 => drop(subject.save(session, Some(current))),
                3 => subject.restart(),
                4 | 5 => {
                    let version = random.random_bool(0.8).then(|| current - random.random_range(0..=1));
                    if subject.checkout(session, purchase, Some(&lines), version) == Begun::Yes {
                        in_flight.push((purchase, lines, version));
                    }
                }
                _ if in_flight.is_empty() => {}
                _ => {
                    let (purchase, lines, version) =
                        in_flight.swap_remove(random.random_range(0..in_flight.len()));
                    if random.random_bool(0.3) {
                        subject.run(abort(purchase)).unwrap();
                        assert_eq!(subject.cart(session).1, current, "seed {seed}");
                    } else {
                        subject.run(complete(purchase, &lines)).unwrap();
                        assert!(version.is_none_or(|version| used.insert(version)), "seed {seed}");
                    }
                }
            }
        }
        completed += used.len();
    }
    assert!(completed > 100, "{completed}");
}
