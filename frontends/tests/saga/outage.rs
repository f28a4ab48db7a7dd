//! A backlog of voids during a payment outage must not delay releasing stock and sessions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_db_client::{Customer, Database};
use agora_proto::common::{Code, ItemId, Refusal, Role};
use agora_proto::customer::command::Body as Change;
use agora_proto::customer::{
    AbortPurchase, AddToCart, BeginPurchase, Command, CreateAccount, GetPurchase, OpenSession, PurchaseState,
    Query, query, response,
};
use bytes::Bytes;
use uuid::Uuid;

use super::audit::{self, RECOVERY_MAX, TIMEOUT};
use super::points::{ANY, Points};
use crate::api::{User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape};

const SESSIONS: u8 = 20;
/// Three frontends that claim 16 voids per 4 s timeout need about 90 s to try them all.
const OWED_BY_EACH: usize = 50;

async fn change(customers: &Database<Customer>, change: Change) -> response::Body {
    let command = Command { idempotency: None, body: Some(change), ..Command::default() };
    let answer = customers.execute(&command, Instant::now() + TIMEOUT).await.unwrap();
    match answer.body {
        Some(response::Body::Refusal(refusal)) => panic!("{refusal:?}"),
        body => body.unwrap(),
    }
}

/// Creates aborted purchases that owe a void.
async fn owe_voids(customers: &Database<Customer>, user_id: u64, session: u8) {
    let token_hash = Bytes::copy_from_slice(&[session; 32]);
    let open = OpenSession { role: Role::Buyer.into(), user_id, token_hash: token_hash.clone() };
    change(customers, Change::OpenSession(open)).await;
    let item = Some(ItemId { category: 1, number: 1 });
    let add = AddToCart { token_hash: token_hash.clone(), item, quantity: 1, available: Some(1) };
    change(customers, Change::AddToCart(add)).await;
    for _ in 0..OWED_BY_EACH {
        let purchase_id = Bytes::copy_from_slice(Uuid::new_v4().as_bytes());
        let (token_hash, begun) = (token_hash.clone(), purchase_id.clone());
        let begin = BeginPurchase { token_hash, purchase_id: begun, only_go_on: false };
        change(customers, Change::BeginPurchase(begin)).await;
        let reason = Some(Refusal::new(Code::Unavailable, "the financial service can't be reached"));
        let abort = AbortPurchase { purchase_id, reason, void_owed: true };
        change(customers, Change::AbortPurchase(abort)).await;
    }
}

async fn state(customers: &Database<Customer>, purchase: &str) -> PurchaseState {
    let purchase_id = Bytes::copy_from_slice(Uuid::parse_str(purchase).unwrap().as_bytes());
    let query = Query { body: Some(query::Body::GetPurchase(GetPurchase { purchase_id })) };
    match customers.query(&query, Instant::now() + TIMEOUT).await.unwrap().body {
        Some(response::Body::Purchase(purchase)) => purchase.state(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn recovery_does_not_wait_for_pending_voids() {
    let points = Points::listen().await;
    let cluster = Arc::new(Cluster::start(Shape { crash_points: Some(points.address), ..Shape::SMALL }));
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = seller.sell(lamp(category())).await;
    buyer.add_to_cart(&item, 4).await;
    cluster.kill("financial");

    let customers = cluster.customers();
    let account = CreateAccount {
        role: Role::Buyer.into(),
        username: unique("owing"),
        display_name: "Somebody".into(),
        password_hash: "$none$".into(),
    };
    let response::Body::AccountCreated(created) = change(&customers, Change::CreateAccount(account)).await
    else {
        panic!("no account")
    };
    let owing = (0..SESSIONS).map(|session| owe_voids(&customers, created.user_id, session));
    futures::future::join_all(owing).await;

    points.arm("reserved", ANY);
    let request = buyer.api.call("POST", "/purchases").json(card());
    let answer = tokio::spawn(request.attempt());
    let held = points.held("reserved", ANY).await;
    points.disarm("reserved", ANY);
    cluster.kill("buyer-1");
    let (died, purchase) = (Instant::now(), held.purchase.clone());
    drop(held);
    assert!(answer.await.unwrap().is_none());
    while state(&customers, &purchase).await == PurchaseState::Started {
        assert!(died.elapsed() < RECOVERY_MAX, "the session can't buy after {:?}", died.elapsed());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    println!("it was ended {:?} after the death", died.elapsed());
    let owed = audit::unfinished(&customers).await;
    assert!(
        owed > u64::from(SESSIONS) * OWED_BY_EACH as u64,
        "{owed}: all voids are still owed, and one more"
    );
    let elsewhere = buyer.api.at(&cluster.buyers[1]);
    assert_eq!(elsewhere.get(&format!("/items/{item}")).await.ok(200)["quantity"], 10, "nothing is held");

    cluster.run("financial");
    let financial = format!("http://{}", cluster.file.financial.address);
    cluster.wait_for(&format!("{financial}/healthz"));
    audit::all_finished(&cluster, Instant::now()).await;
    let buyer = User { api: elsewhere, ..buyer };
    audit::balance(&cluster, &financial, &[&buyer]).await;
}
