//! Addresses, the statuses of lines, and the refund saga's state.

use std::collections::BTreeMap;

use agora_proto::limits::PURCHASE_LEASE;
use agora_proto::v1::customer::command::Body as OrderChange;
use agora_proto::v1::customer::query::Body as OrderQuestion;
use agora_proto::v1::customer::response::Body as Answer;
use agora_proto::v1::customer::{
    Address, AdvanceRefund, BeginOrder, ChangeLine, HasBought, LineStatus, ListSoldLines, OrderPage,
    RefundStep, SoldLine,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::limits::{SWEEP_MAX, ms};

/// Sessions. The seller of all items is number 9.
pub(super) const BUYER: u8 = 1;
pub(super) const SELLER: u8 = 9;
pub(super) const OTHER_SELLER: u8 = 8;
const OTHER_BUYER: u8 = 2;
const STREET: &str = "12 Secret Lane";
const STATUSES: [LineStatus; 4] =
    [LineStatus::Paid, LineStatus::Shipped, LineStatus::Cancelled, LineStatus::Refunded];

fn address() -> Address {
    let [name, street, city, country] = ["Ada", STREET, "London", "GB"].map(String::from);
    Address { name, street, city, country, ..Default::default() }
}

fn answer(response: &[u8]) -> Result<Answer, Code> {
    match Response::decode(response).unwrap().body.unwrap() {
        Answer::Refusal(refusal) => Err(refusal.code()),
        body => Ok(body),
    }
}

fn begin_order(purchase: u8, ship_to: Address) -> OrderChange {
    let Change::BeginPurchase(begin) = begin(BUYER, purchase) else { unreachable!() };
    OrderChange::BeginOrder(BeginOrder { purchase: Some(begin), ship_to: Some(ship_to) })
}

pub(super) fn change(session: u8, purchase: u8, number: u64, to: LineStatus) -> OrderChange {
    let (token_hash, purchase_id, item) = (token(session), purchase_id(purchase), item(number));
    OrderChange::ChangeLine(ChangeLine {
        token_hash,
        purchase_id,
        item,
        to: to.into(),
        tracking: "T1".into(),
        ..Default::default()
    })
}

fn advance(purchase: u8, number: u64, done: RefundStep) -> OrderChange {
    let (purchase_id, item) = (purchase_id(purchase), item(number));
    OrderChange::AdvanceRefund(AdvanceRefund { purchase_id, item, done: done.into() })
}

pub(super) fn party(to: LineStatus) -> u8 {
    if to == LineStatus::Cancelled { BUYER } else { SELLER }
}

impl Subject {
    pub(super) fn shop(version: u32) -> Self {
        let mut subject = Subject::with_buyer().at_version(version);
        subject.run(account(Role::Buyer, "eve")).unwrap();
        subject.login(2, OTHER_BUYER).unwrap();
        for id in 1..=SELLER {
            subject.run(account(Role::Seller, &format!("s{id}"))).unwrap();
        }
        for id in [SELLER, OTHER_SELLER] {
            subject.run(login(Role::Seller, id.into(), token(id))).unwrap();
        }
        subject
    }

    pub(super) fn order_as(
        &mut self,
        idempotency: Option<Idempotency>,
        body: OrderChange,
    ) -> Result<Answer, Code> {
        let command = Command { idempotency, body: Some(body), ..Default::default() }.encode_to_vec();
        assert!(
            CustomerDb::check(&command).is_ok()
                && CustomerDb::command_sender(&command) == agora_machine::Sender::Frontend
        );
        assert!(self.db.command_reads_history(&command));
        answer(&self.db.apply(Timestamp(self.now), &command))
    }

    pub(super) fn order(&mut self, body: OrderChange) -> Result<Answer, Code> {
        self.order_as(None, body)
    }

    fn ask_orders(&self, body: OrderQuestion) -> Answer {
        let query = Query { body: Some(body) }.encode_to_vec();
        answer(&self.db.query(Timestamp(self.now), &query).unwrap()).unwrap()
    }

    /// Buys two units each of items 1 and 2, with an address.
    pub(super) fn buy(&mut self, purchase: u8) {
        self.add(BUYER, 1, 2).unwrap();
        self.add(BUYER, 2, 2).unwrap();
        self.order(begin_order(purchase, address())).unwrap();
        self.run(complete(purchase, &[(1, 2), (2, 2)])).unwrap();
    }

    fn orders_of(&self, session: u8) -> OrderPage {
        let list = ListPurchases { token_hash: token(session), limit: 100, after: None };
        let Answer::OrderPage(page) = self.ask_orders(OrderQuestion::ListOrders(list)) else {
            panic!("no page")
        };
        page
    }

    /// All pages.
    fn sales_of(&self, seller: u8, status: Option<LineStatus>) -> Vec<SoldLine> {
        let (mut sales, mut after) = (Vec::new(), None);
        loop {
            let page = Some(ListSales { seller_id: seller.into(), limit: 3, after });
            let list = ListSoldLines { page, status: status.map(i32::from) };
            let Answer::SoldLinePage(page) = self.ask_orders(OrderQuestion::ListSoldLines(list)) else {
                panic!("no page")
            };
            sales.extend(page.sales);
            after = page.next;
            if after.is_none() {
                return sales;
            }
        }
    }

    fn stored_addresses(&self) -> usize {
        self.db
            .records()
            .filter(|it| it.value.windows(STREET.len()).any(|it| it == STREET.as_bytes()))
            .count()
    }

    fn claim_refunds(&mut self, claim: u8, voids: bool) -> Vec<u64> {
        let claim = ClaimPurchases { claim_id: purchase_id(100 + claim), limit: 16, voids };
        let Ok(Answer::Refunds(claimed)) = self.order(OrderChange::ClaimRefunds(claim)) else {
            panic!("no claim")
        };
        claimed.refunds.iter().map(|it| it.line.as_ref().unwrap().item.unwrap().number).collect()
    }

    fn reload(&mut self) {
        let loaded = CustomerDb::load(self.db.records()).unwrap();
        assert!(loaded.records().eq(self.db.records()) && self.db.records().is_sorted_by_key(|it| it.key));
        self.db = loaded;
    }

    fn close(&mut self, session: u8) {
        let proof = Proof { attempt: Some(Attempt::default()), password_hash: PASSWORD_HASH.into() };
        self.run(Change::CloseAccount(CloseAccount { token_hash: token(session), proof: Some(proof) }))
            .unwrap();
    }
}

#[test]
fn before_version_8_an_order_leaves_the_state_of_an_unknown_command() {
    let mut subject = Subject::shop(7);
    subject.add(BUYER, 1, 2).unwrap();
    let mut old_build = subject.db.clone();
    old_build.apply(Timestamp(subject.now), &[]);
    assert_eq!(subject.order_as(key(1, 1), begin_order(1, address())), Err(Code::Unavailable));
    assert!(subject.db.records().eq(old_build.records()));
    subject.close(BUYER);
    assert!(subject.db.orders.erasures.is_empty());
}

#[test]
fn earlier_purchases_read_as_paid_and_can_be_cancelled() {
    let mut subject = Subject::shop(4);
    subject.add(BUYER, 1, 2).unwrap();
    subject.run(begin(BUYER, 1)).unwrap();
    subject.run(complete(1, &[(1, 2)])).unwrap();
    let order = subject.orders_of(BUYER).orders.remove(0);
    assert_eq!((order.ship_to, order.lines[0].status()), (None, LineStatus::Paid));
    let mut subject = subject.at_version(8);
    assert_eq!(subject.sales_of(SELLER, Some(LineStatus::Paid)).len(), 1);
    subject.order(change(BUYER, 1, 1, LineStatus::Cancelled)).unwrap();
    assert_eq!(subject.sales_of(SELLER, Some(LineStatus::Paid)), []);
}

#[test]
fn only_the_buyer_and_the_seller_see_or_change_an_order() {
    let mut subject = Subject::shop(8);
    subject.buy(1);
    assert_eq!(subject.orders_of(BUYER).orders[0].ship_to, Some(address()));
    assert_eq!(subject.sales_of(SELLER, None)[0].ship_to, Some(address()));
    assert!(
        subject.orders_of(OTHER_BUYER).orders.is_empty() && subject.sales_of(OTHER_SELLER, None).is_empty()
    );
    assert!(!format!("{:?}{:?}", subject.orders_of(BUYER), address()).contains(STREET));
    let before = business_records(&subject.db);
    for to in &STATUSES[1..] {
        for session in [BUYER, OTHER_BUYER, SELLER, OTHER_SELLER].into_iter().filter(|it| *it != party(*to)) {
            assert_eq!(subject.order(change(session, 1, 1, *to)), Err(Code::PurchaseNotFound));
        }
        assert_eq!(subject.order(change(party(*to), 1, 3, *to)), Err(Code::PurchaseNotFound));
    }
    assert_eq!(business_records(&subject.db), before);
}

#[test]
fn an_address_is_validated_kept_by_a_retry_and_dropped_with_an_aborted_purchase() {
    let mut subject = Subject::shop(8);
    subject.add(BUYER, 1, 2).unwrap();
    assert_eq!(subject.order(begin_order(1, Address::default())), Err(Code::InvalidField));
    subject.order_as(key(1, 1), begin_order(1, address())).unwrap();
    let mut elsewhere = address();
    elsewhere.street = "1 Other Road".into();
    subject.order(begin_order(1, elsewhere)).unwrap();
    assert_eq!(subject.stored_addresses(), 1);
    subject.run(abort(1)).unwrap();
    subject.order_as(key(1, 1), begin_order(1, address())).unwrap();
    assert_eq!(subject.stored_addresses(), 0);
}

#[test]
fn closing_the_account_erases_each_address_once_no_line_is_open() {
    let mut subject = Subject::shop(8);
    subject.buy(1);
    subject.buy(2);
    for (purchase, number) in [(1, 1), (1, 2), (2, 1)] {
        subject.order(change(SELLER, purchase, number, LineStatus::Shipped)).unwrap();
    }
    let visible =
        |subject: &Subject| subject.sales_of(SELLER, None).iter().filter(|it| it.ship_to.is_some()).count();
    assert_eq!((visible(&subject), subject.stored_addresses()), (4, 2));
    subject.close(BUYER);
    assert_eq!(visible(&subject), 2);
    subject.reload();
    let sweep = subject.db.maintenance(Timestamp(subject.now)).unwrap();
    subject.db.apply(Timestamp(subject.now), &sweep);
    assert_eq!((visible(&subject), subject.stored_addresses()), (2, 1));
    assert_eq!(subject.db.maintenance(Timestamp(subject.now)), None);
    subject.order(change(SELLER, 2, 2, LineStatus::Refunded)).unwrap();
    assert_eq!((visible(&subject), subject.stored_addresses()), (0, 0));
}

#[test]
fn a_line_that_nobody_can_ship_keeps_no_address() {
    for order in [[BUYER, SELLER], [SELLER, BUYER]] {
        let mut subject = Subject::shop(8);
        subject.buy(1);
        subject.buy(2);
        let left = order.map(|session| {
            subject.close(session);
            (0..5).for_each(|_| subject.db.erase_addresses(1));
            (subject.stored_addresses(), subject.db.orders.erasures.len())
        });
        assert_eq!(left, [(2, 0), (0, 0)]);
    }
}

#[test]
fn no_record_keeps_the_address_of_a_purchase_that_completes_after_its_parties_have_left() {
    for (version, kept) in [(8, 1), (9, 0)] {
        let mut subject = Subject::shop(version);
        subject.add(BUYER, 1, 2).unwrap();
        subject.order_as(key(1, 1), begin_order(1, address())).unwrap();
        for session in [BUYER, SELLER] {
            subject.close(session);
            subject.db.erase_addresses(SWEEP_MAX);
        }
        subject.run(complete(1, &[(1, 2)])).unwrap();
        assert_eq!(subject.stored_addresses(), kept);
    }
}

#[test]
fn erasure_takes_bounded_steps() {
    let mut subject = Subject::shop(8);
    for purchase in 1..=5 {
        subject.buy(purchase);
        (1..=2).for_each(|line| {
            drop(subject.order(change(SELLER, purchase, line, LineStatus::Shipped)).unwrap())
        });
    }
    subject.close(BUYER);
    let left = [2, 2, SWEEP_MAX].map(|most| {
        subject.db.erase_addresses(most);
        (subject.stored_addresses(), subject.db.orders.erasures.len())
    });
    assert_eq!(left, [(3, 1), (1, 1), (0, 0)]);
}

#[test]
fn a_retry_gets_the_first_answer_and_a_new_key_a_conflict() {
    let mut subject = Subject::shop(8);
    subject.buy(1);
    let cancel = change(BUYER, 1, 1, LineStatus::Cancelled);
    let first = subject.order_as(key(1, 1), cancel.clone()).unwrap();
    subject.order(advance(1, 1, RefundStep::Return)).unwrap();
    assert_eq!(subject.order_as(key(1, 1), cancel.clone()), Ok(first));
    assert_eq!(subject.order_as(key(2, 1), cancel), Err(Code::PurchaseConflict));
    assert_eq!(subject.orders_of(BUYER).items_purchased, 2);
}

#[test]
fn an_abandoned_refund_is_claimed_step_by_step() {
    let mut subject = Subject::shop(8);
    subject.buy(1);
    assert_eq!(subject.order(advance(1, 1, RefundStep::Return)), Err(Code::PurchaseConflict));
    subject.order(change(BUYER, 1, 1, LineStatus::Cancelled)).unwrap();
    subject.order(change(SELLER, 1, 2, LineStatus::Refunded)).unwrap();
    assert_eq!(subject.order(advance(1, 1, RefundStep::Repay)), Err(Code::PurchaseConflict));
    subject.order(advance(1, 2, RefundStep::Return)).unwrap();
    assert_eq!(subject.claim_refunds(1, false), [0; 0], "the lease still runs");
    subject.now += ms(PURCHASE_LEASE);
    subject.reload();
    assert!(subject.db.maintenance(Timestamp(subject.now)).is_some(), "an idle group advances its time");
    assert_eq!((subject.claim_refunds(2, false), subject.claim_refunds(3, true)), (vec![1], vec![2]));
    for step in [RefundStep::Return, RefundStep::Repay, RefundStep::Return, RefundStep::Repay] {
        (1..=2).for_each(|line| drop(subject.order(advance(1, line, step)).unwrap()));
    }
    let unfinished = subject.ask_orders(OrderQuestion::GetUnfinishedRefunds(GetUnfinished {}));
    assert_eq!(unfinished, Answer::Unfinished(Unfinished::default()));
    assert!(subject.db.scan_refunds().map(|it| (it.restock, it.pending)).eq([(true, 0), (false, 0)]));
}

#[test]
fn an_operator_refunds_each_open_line_once_and_any_frontend_takes_over_at_once() {
    let refund = |numbers: &[u64]| {
        let items = numbers.iter().filter_map(|number| item(*number)).collect();
        OrderChange::RefundLines(agora_proto::v1::customer::RefundLines {
            purchase_id: purchase_id(1),
            items,
            restock: false,
        })
    };
    let mut older = Subject::shop(agora_machine::REPAIRS);
    older.buy(1);
    assert_eq!(older.apply(None, refund(&[1])), Err(Code::Unavailable));

    let mut subject = Subject::shop(agora_machine::QUOTES);
    subject.buy(1);
    subject.order(change(SELLER, 1, 1, LineStatus::Shipped)).unwrap();
    subject.order(change(BUYER, 1, 2, LineStatus::Cancelled)).unwrap();
    subject.close(SELLER);
    assert_eq!(subject.apply(None, refund(&[1, 3])), Err(Code::PurchaseNotFound));
    assert_eq!(subject.apply(None, refund(&[1; 101])), Err(Code::InvalidField));
    assert_eq!(subject.claim_refunds(1, false), [0; 0]);
    subject.apply(None, refund(&[1, 1, 2])).unwrap();
    subject.reload();
    assert_eq!(subject.claim_refunds(2, false), [1]);
    subject.apply(None, refund(&[1, 2])).unwrap();
    assert_eq!(subject.claim_refunds(3, false), [0; 0]);
    let lines = subject.orders_of(BUYER).orders.remove(0).lines;
    let states = Vec::from_iter(lines.iter().map(|line| (line.status(), line.restock)));
    assert_eq!(states, [(LineStatus::Refunded, false), (LineStatus::Cancelled, true)]);
    let command = Command::from(refund(&[1])).encode_to_vec();
    assert!(CustomerDb::command_sender(&command) == agora_machine::Sender::Operator);
}

#[test]
fn a_cancelled_line_is_no_proof_of_purchase() {
    let mut subject = Subject::shop(8);
    subject.buy(1);
    subject.order(change(BUYER, 1, 1, LineStatus::Cancelled)).unwrap();
    let answers = [(1, 1), (1, 2), (1, 3), (2, 2)].map(|(buyer_id, number)| {
        subject.ask_orders(OrderQuestion::HasBought(HasBought { buyer_id, item: item(number) }))
    });
    assert_eq!(answers, [false, true, false, false].map(Answer::HasBought));
}

#[test]
fn random_changes_agree_with_a_model_across_restarts() {
    for seed in 0..20 {
        let (mut random, mut subject) = (StdRng::seed_from_u64(seed), Subject::shop(8));
        // By purchase and item, in the order of the sales.
        let mut model = BTreeMap::new();
        for purchase in 1..=5 {
            subject.now += 1;
            subject.buy(purchase);
            model.extend([1, 2].map(|number| ((purchase, number), LineStatus::Paid)));
        }
        for _ in 0..25 {
            let line = (random.random_range(1..=5), random.random_range(1..=2));
            let (from, to) = (model[&line], STATUSES[random.random_range(1..4)]);
            let is_allowed =
                from == LineStatus::Paid || (from, to) == (LineStatus::Shipped, LineStatus::Refunded);
            let refusal = subject.order(change(party(to), line.0, line.1, to)).err();
            assert_eq!(refusal, (!is_allowed).then_some(Code::PurchaseConflict), "seed {seed}");
            model.insert(line, if is_allowed { to } else { from });
            if random.random_bool(0.3) {
                subject.reload();
            }
            for filter in STATUSES.map(Some).into_iter().chain([None]) {
                let listed = subject.sales_of(SELLER, filter).into_iter().map(|it| {
                    let sale = it.sale.unwrap();
                    (
                        (sale.purchase_id[0], sale.line.unwrap().item.unwrap().number),
                        it.state.unwrap().status(),
                    )
                });
                let expected =
                    model.clone().into_iter().rev().filter(|(_, it)| filter.is_none_or(|to| to == *it));
                assert_eq!(listed.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "seed {seed}");
            }
        }
        let kept = model.values().filter(|it| **it != LineStatus::Cancelled).count() as u64;
        assert_eq!(subject.orders_of(BUYER).items_purchased, 2 * kept, "seed {seed}");
    }
}
