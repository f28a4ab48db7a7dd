//! Each query has a bound on its steps, which a scan of one buyer's or one seller's orders would exceed.

use agora_machine::{CLUSTER_VERSION, steps};

use super::orders::{BUYER, SELLER};
use super::*;
use crate::limits::PURCHASES_SEARCHED;

const ORDERS: u128 = 5_000;
const LIMIT: u32 = 100;

/// No wildcard, so that a new query needs a bound.
fn bound(query: &Question) -> usize {
    use Question::*;
    match query {
        GetCredentials(_) | GetSession(_) | GetCart(_) | GetSavedCart(_) | GetAccount(_)
        | GetChallenge(_) => 20,
        GetUnfinished(_) | GetUnfinishedRefunds(_) | GetSigningKeys(_) | MatchKey(_) => 20,
        GetLastBackup(_) | GetAnyPurchase(_) | GetPurchase(_) | GetPurchaseDetails(_) | GetOrder(_) => 20,
        GetSoldLine(_) | ListSalesOfOrder(_) => 20,
        ListPurchases(_) | ListOrders(_) | ListSales(_) | ListSoldLines(_) | ListEvents(_) => {
            12 * LIMIT as usize
        }
        GetOver(_) | FindAccount(_) | ListWithdrawals(_) => 12 * LIMIT as usize,
        HasBought(_) => 4 * PURCHASES_SEARCHED,
    }
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only debug builds count steps")]
fn every_query_stays_within_its_steps() {
    let mut shop = Subject::shop(CLUSTER_VERSION);
    let id = |number: u128| Bytes::copy_from_slice(&number.to_be_bytes());
    for purchase_id in (1..=ORDERS).map(id) {
        shop.add(BUYER, 1, 1).unwrap();
        let begin =
            BeginPurchase { token_hash: token(BUYER), purchase_id: purchase_id.clone(), resume_only: false };
        shop.run(Change::BeginPurchase(begin)).unwrap();
        let Change::CompletePurchase(complete) = complete(0, &[(1, 1)]) else { unreachable!() };
        shop.run(Change::CompletePurchase(CompletePurchase { purchase_id, ..complete })).unwrap();
    }
    // Unfinished work: refunds, purchases, and closed sellers whose items are due to go.
    for n in 1..=ORDERS {
        let token_hash = Bytes::from(id(n).repeat(2));
        let cancel =
            ChangeLine { token_hash: token(BUYER), purchase_id: id(n), item: item(1), ..Default::default() };
        shop.run(Change::ChangeLine(ChangeLine { to: LineStatus::Cancelled.into(), ..cancel })).unwrap();
        shop.run(login(Role::Buyer, 2, token_hash.clone())).unwrap();
        let add =
            AddToCart { token_hash: token_hash.clone(), item: item(1), quantity: 1, available: Some(1) };
        shop.run(Change::AddToCart(add)).unwrap();
        let begin = BeginPurchase { token_hash, purchase_id: id(ORDERS + n), resume_only: false };
        shop.run(Change::BeginPurchase(begin)).unwrap();
        shop.db.security.withdrawals.insert(n as u64 + 100, 0);
    }
    shop.run_as(key(1, 1), account(Role::Buyer, "keyed")).unwrap();
    let (buyer, seller_id) = (Role::Buyer.into(), SELLER.into());
    let named = |role: Role, name: &str| GetCredentials { role: role.into(), username: name.into() };
    let (cart, order) = (GetCart { token_hash: token(BUYER) }, GetPurchase { purchase_id: id(7) });
    let purchases = ListPurchases { token_hash: token(BUYER), limit: LIMIT, after: None };
    let sales = ListSales { seller_id, limit: LIMIT, after: None };
    let lines =
        |status: Option<LineStatus>| ListSoldLines { page: Some(sales), status: status.map(Into::into) };
    for query in [
        Question::GetCredentials(named(Role::Buyer, "ada")),
        Question::GetSession(GetSession { token_hash: token(BUYER) }),
        Question::GetCart(cart.clone()),
        Question::GetSavedCart(cart),
        Question::GetAccount(GetAccount { role: buyer, user_id: 1 }),
        Question::GetChallenge(GetChallenge { role: buyer, username: "ada".into(), ..Default::default() }),
        Question::GetUnfinished(Default::default()),
        Question::GetUnfinishedRefunds(Default::default()),
        Question::ListWithdrawals(Default::default()),
        Question::GetSigningKeys(Default::default()),
        Question::MatchKey(key(1, 1).unwrap()),
        Question::GetLastBackup(Default::default()),
        Question::GetAnyPurchase(Default::default()),
        Question::GetPurchase(order.clone()),
        Question::GetPurchaseDetails(order.clone()),
        Question::GetOrder(order),
        Question::GetSoldLine(GetSoldLine { seller_id, purchase_id: id(7), item: item(1) }),
        Question::ListSalesOfOrder(ListSalesOfOrder { lines: Some(lines(None)), purchase_id: id(7) }),
        Question::ListPurchases(purchases.clone()),
        Question::ListOrders(purchases),
        Question::ListSales(sales),
        Question::ListSoldLines(lines(None)),
        Question::ListSoldLines(lines(Some(LineStatus::Refunded))),
        Question::ListEvents(ListEvents { token_hash: token(SELLER), limit: LIMIT, start: None }),
        Question::GetOver(GetOver { purchase_ids: (1..=LIMIT.into()).map(id).collect() }),
        Question::FindAccount(named(Role::Buyer, "ada")),
        Question::FindAccount(named(Role::Seller, "s9")),
        Question::HasBought(HasBought { buyer_id: 1, item: item(2) }),
    ] {
        let taken = steps::of(|| assert!(shop.ask(query.clone()).is_ok(), "{query:?}"));
        assert!(taken <= bound(&query), "{taken} steps: {query:?}");
        assert!(bound(&query) <= 20 || taken > 0, "nothing was counted: {query:?}");
    }
}
