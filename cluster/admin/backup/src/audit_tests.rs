//! Each state of the purchase saga balances, and each kind of corruption is named.

use std::collections::BTreeMap;
use std::sync::Arc;

use agora_proto::common::{ItemId, Role};
use agora_proto::v1::customer::{Purchase, PurchaseLine, PurchaseState, Refund, RefundStep};
use agora_proto::v1::product::{Reservation, ReservationState, ReservedLine, ReturnLine};

use crate::books::{Charge, Repayment, Rows};

/// Books that a test can edit.
#[derive(Clone)]
struct Books {
    accounts: BTreeMap<(Role, u64), u64>,
    purchases: BTreeMap<String, Purchase>,
    owners: BTreeMap<ItemId, u64>,
    reservations: BTreeMap<String, Reservation>,
    sold_by_seller: BTreeMap<u64, u64>,
    units_sold: u64,
    charges: BTreeMap<String, Charge>,
    refunds: BTreeMap<String, Refund>,
    returns: BTreeMap<String, ReturnLine>,
    repayments: BTreeMap<String, Repayment>,
    declined: BTreeMap<String, ()>,
}

impl Books {
    fn audit(self) -> crate::Audit {
        self.finish().audit()
    }

    fn finish(self) -> crate::Books {
        let Books { accounts, owners, sold_by_seller, units_sold, .. } = self;
        let (purchases, reservations) = (Arc::new(self.purchases), Arc::new(self.reservations));
        let (charges, completed) = (Arc::new(self.charges), Default::default());
        crate::Books {
            accounts,
            purchases,
            owners,
            reservations,
            sold_by_seller,
            units_sold,
            charges,
            completed,
            refunds: Arc::new(self.refunds),
            returns: Arc::new(self.returns),
            repayments: Arc::new(self.repayments),
            declined: Arc::new(self.declined),
        }
    }
}

impl<T: Clone + std::fmt::Debug + Send + Sync> Rows<T> for BTreeMap<String, T> {
    fn get(&self, id: &str) -> Option<T> {
        BTreeMap::get(self, id).cloned()
    }

    fn scan(&self) -> Box<dyn Iterator<Item = (String, T)> + '_> {
        Box::new(self.clone().into_iter())
    }
}

const LAMP: ItemId = ItemId { category: 3, number: 17 };

/// Buyer 1 buys two lamps at 1.50 from seller 7, as purchase "p", and has been charged.
fn books(purchase: PurchaseState, reservation: ReservationState) -> Books {
    let (item, quantity, price_cents, seller_id, total_cents) = (Some(LAMP), 2, 150, 7, 300);
    let bought = if purchase == PurchaseState::Completed { 2 } else { 0 };
    let units_sold = if reservation == ReservationState::Committed { 2 } else { 0 };
    let purchase = Purchase {
        buyer_id: 1,
        state: purchase.into(),
        lines: vec![PurchaseLine { item, quantity, price_cents, seller_id, name: "lamp".into() }],
        total_cents,
        authorization_id: "a".into(),
        ..Purchase::default()
    };
    let reservation = Reservation {
        state: reservation.into(),
        lines: vec![ReservedLine { item, quantity, price_cents, seller_id, name: "lamp".into() }],
        total_cents,
        authorization_id: "a".into(),
        ..Reservation::default()
    };
    Books {
        accounts: [((Role::Buyer, 1), bought), ((Role::Seller, 7), 0), ((Role::Seller, 8), 0)].into(),
        purchases: [("p".into(), purchase)].into(),
        owners: [(LAMP, 7)].into(),
        reservations: [("p".into(), reservation)].into(),
        sold_by_seller: [(7, units_sold)].into(),
        units_sold,
        charges: [("p".into(), Charge { amount_cents: 300, authorization_id: "a".into() })].into(),
        refunds: BTreeMap::new(),
        returns: BTreeMap::new(),
        repayments: BTreeMap::new(),
        declined: BTreeMap::new(),
    }
}

fn sold() -> Books {
    books(PurchaseState::Completed, ReservationState::Committed)
}

#[track_caller]
fn finds<T>(mut books: Books, change: impl FnOnce(&mut Books) -> T, expected: &[&str]) {
    change(&mut books);
    let audit = books.audit();
    assert_eq!(audit.mismatches.iter().map(ToString::to_string).collect::<Vec<_>>(), expected);
    assert_eq!(audit.balanced, expected.is_empty());
}

#[test]
fn every_state_of_the_saga_balances() {
    for state in [ReservationState::Held, ReservationState::Released] {
        finds(books(PurchaseState::Started, state), |_| (), &[]);
        finds(books(PurchaseState::Started, state), |it| it.charges.clear(), &[]);
    }
    finds(books(PurchaseState::Started, ReservationState::Committed), |_| (), &[]);
    finds(sold(), |_| (), &[]);
    finds(sold(), |it| it.reservations.clear(), &[]);
    finds(sold(), |it| it.owners.clear(), &[]);
    let aborted = books(PurchaseState::Aborted, ReservationState::Released);
    finds(aborted.clone(), |it| it.purchases.get_mut("p").unwrap().void_owed = true, &[]);
    finds(aborted, |it| it.charges.clear(), &[]);
}

#[test]
fn stock_and_purchase_mismatches_are_named() {
    finds(
        books(PurchaseState::Completed, ReservationState::Held),
        |_| (),
        &[
            "stock: seller 7: 2 units bought, 0 taken from stock",
            "stock: in total: 2 units bought, 0 taken from stock",
            "purchase: purchase p is completed, but its reservation was not committed",
        ],
    );
    finds(
        sold(),
        |it| it.purchases.clear(),
        &[
            "stock: seller 7: 0 units bought, 2 taken from stock",
            "stock: in total: 0 units bought, 2 taken from stock",
            "purchase: purchase p is not on record, but its stock was sold",
            "purchase: buyer 1: 0 units bought, 2 on the account",
            "charge: purchase p is not on record, but was charged 3.00",
        ],
    );
    finds(
        books(PurchaseState::Aborted, ReservationState::Held),
        |_| (),
        &[
            "purchase: purchase p is aborted, but it holds stock",
            "charge: purchase p is aborted, but was charged 3.00",
        ],
    );
    finds(
        sold(),
        |it| it.reservations.get_mut("p").unwrap().lines[0].price_cents = 1,
        &["purchase: purchase p is completed, but its items or prices differ from its reservation"],
    );
}

#[test]
fn charge_mismatches_are_named() {
    for paid in [sold(), books(PurchaseState::Started, ReservationState::Committed)] {
        finds(paid.clone(), |it| it.charges.clear(), &["charge: purchase p of 3.00 has no charge"]);
        finds(
            paid.clone(),
            |it| it.charges.get_mut("p").unwrap().amount_cents = 301,
            &["charge: purchase p of 3.00 was charged 3.01"],
        );
        finds(
            paid,
            |it| it.charges.get_mut("p").unwrap().authorization_id = "b".into(),
            &["charge: purchase p of 3.00 has authorization a, the ledger b"],
        );
    }
}

#[test]
fn owner_mismatches_are_named() {
    finds(
        sold(),
        |it| it.accounts.clear(),
        &[
            "purchase: buyer 1: 2 units bought, 0 on the account",
            "owner: item 3-17: seller 7 has no account",
            "owner: purchase p: buyer 1 has no account",
            "owner: purchase p: seller 7 of item 3-17 has no account",
        ],
    );
    finds(
        sold(),
        |it| it.owners.insert(LAMP, 8),
        &["owner: purchase p: item 3-17 was sold by seller 7, but belongs to 8"],
    );
}

#[test]
fn a_flood_of_mismatches_is_counted_instead_of_listed() {
    let mut books = sold();
    let charge = books.charges["p"].clone();
    books.charges.extend((0..10_005).map(|n| (format!("stray {n}"), charge.clone())));
    let audit = books.audit();
    assert_eq!((audit.charges, audit.mismatches.len()), (10_006, 10_001));
    assert_eq!(audit.mismatches[10_000].to_string(), "charge: and 5 more");
}

const LINE: &str = "p/3-17";

/// The purchase was cancelled, and its saga has made `steps` of its two changes to the other stores.
fn cancelled(pending: RefundStep, steps: usize) -> Books {
    let mut books = sold();
    let line = books.purchases["p"].lines.first().cloned();
    books
        .refunds
        .insert(LINE.into(), Refund { line, restock: true, pending: pending.into(), ..Default::default() });
    books.accounts.insert((Role::Buyer, 1), 0);
    if steps > 0 {
        books.returns.insert(LINE.into(), ReturnLine { restocked: 2, ..Default::default() });
        (books.units_sold, books.sold_by_seller) = (0, BTreeMap::new());
    }
    if steps > 1 {
        books.repayments.insert(LINE.into(), Repayment { transaction_id: "p".into(), amount_cents: 300 });
    }
    books
}

#[test]
fn every_state_of_a_refund_balances() {
    for (pending, steps) in [(RefundStep::Return, 0..3), (RefundStep::Repay, 1..3), (RefundStep::None, 2..3)]
    {
        for audit in steps.map(|steps| cancelled(pending, steps).audit()) {
            let in_flight = usize::from(pending != RefundStep::None);
            assert_eq!((audit.mismatches, audit.refunds, audit.in_flight), (vec![], 1, in_flight));
        }
    }
}

#[test]
fn refund_mismatches_are_named() {
    let done = || cancelled(RefundStep::None, 2);
    finds(cancelled(RefundStep::Repay, 0), |_| (), &["refund: line p/3-17 was never returned"]);
    finds(
        cancelled(RefundStep::Repay, 1),
        |it| it.declined.insert(LINE.into(), ()),
        &["refund: line p/3-17 has a refund that the ledger declined: run `agora recover financial`"],
    );
    finds(done(), |it| it.repayments.clear(), &["refund: line p/3-17 of 3.00 was not paid back"]);
    finds(
        done(),
        |it| it.repayments.get_mut(LINE).unwrap().amount_cents = 299,
        &["refund: line p/3-17 of 3.00 was paid back with 2.99 of p"],
    );
    finds(
        done(),
        |it| it.returns.get_mut(LINE).unwrap().restocked = 1,
        &["refund: line p/3-17 had 1 units restocked, not 2"],
    );
    finds(
        cancelled(RefundStep::Return, 0),
        |it| it.repayments = done().repayments,
        &["refund: line p/3-17 was paid back before its return"],
    );
    finds(
        sold(),
        |it| (it.returns, it.repayments) = (done().returns, done().repayments),
        &[
            "refund: line p/3-17 is neither cancelled nor refunded, but was returned",
            "refund: line p/3-17 is neither cancelled nor refunded, but 3.00 was paid back",
        ],
    );
}
