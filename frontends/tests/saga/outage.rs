//! A backlog of voids during a payment outage must not delay releasing stock and sessions.

use std::sync::Arc;
use std::time::Instant;

use agora_db_client::{Customer, Database};
use agora_proto::common::{Code, ItemId, Refusal, Role};
use agora_proto::v1::customer::command::Body as Change;
use agora_proto::v1::customer::{
    AbortPurchase, AddToCart, BeginPurchase, Command, CreateAccount, GetPurchase, OpenSession, PurchaseState,
    Query, query, response,
};
use bytes::Bytes;
use uuid::Uuid;

use super::audit;
use super::points::{ANY, Points};
use crate::api::{User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape};
use crate::wait::{HANG, until};

const SESSIONS: u8 = 20;
/// The backlog is many times what all frontends claim at once.
const OWED_BY_EACH: usize = 50;

async fn change(customers: &Database<Customer>, change: Change) -> response::Body {
    let command = Command { idempotency: None, body: Some(change), ..Command::default() };
    let answer = customers.execute(&command, Instant::now() + HANG).await.unwrap();
    match answer.body {
        Some(response::Body::Refusal(refusal)) => panic!("{refusal:?}"),
        body => body.unwrap(),
    }
}

/// Creates aborted purchases that owe a void. A finisher that claims one is paused. Returns their ids.
async fn owe_voids(customers: &Database<Customer>, points: &Points, user_id: u64, session: u8) -> Vec<Uuid> {
    let token_hash = Bytes::copy_from_slice(&[session; 32]);
    let open = OpenSession { role: Role::Buyer.into(), user_id, token_hash: token_hash.clone() };
    change(customers, Change::OpenSession(open)).await;
    let item = Some(ItemId { category: 1, number: 1 });
    let add = AddToCart { token_hash: token_hash.clone(), item, quantity: 1, available: Some(1) };
    change(customers, Change::AddToCart(add)).await;
    let ids = Vec::from_iter((0..OWED_BY_EACH).map(|_| Uuid::new_v4()));
    for id in &ids {
        points.arm("claimed", &id.to_string());
        let purchase_id = Bytes::copy_from_slice(id.as_bytes());
        let (token_hash, begun) = (token_hash.clone(), purchase_id.clone());
        let begin = BeginPurchase { token_hash, purchase_id: begun, resume_only: false };
        change(customers, Change::BeginPurchase(begin)).await;
        let reason = Some(Refusal::new(Code::Unavailable, "the financial service can't be reached"));
        let abort = AbortPurchase { purchase_id, reason, void_owed: true };
        change(customers, Change::AbortPurchase(abort)).await;
    }
    ids
}

async fn state(customers: &Database<Customer>, purchase: &str) -> PurchaseState {
    let purchase_id = Bytes::copy_from_slice(Uuid::parse_str(purchase).unwrap().as_bytes());
    let query = Query { body: Some(query::Body::GetPurchase(GetPurchase { purchase_id })) };
    match customers.query(&query, Instant::now() + HANG).await.unwrap().body {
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
    let owing = (0..SESSIONS).map(|session| owe_voids(&customers, &points, created.user_id, session));
    let voids = futures::future::join_all(owing).await.concat();

    points.arm("reserved", ANY);
    let request = buyer.api.call("POST", "/purchases").json(card());
    let answer = tokio::spawn(request.attempt());
    let held = points.held("reserved", ANY).await;
    points.disarm("reserved", ANY);
    cluster.kill("buyer-1");
    let purchase = held.purchase.clone();
    drop(held);
    assert!(answer.await.unwrap().is_none());
    let paused_void = points.held("claimed", ANY).await;
    until("the purchase is ended", async || state(&customers, &purchase).await != PurchaseState::Started)
        .await;
    let owed = audit::unfinished(&customers).await;
    assert!(owed > voids.len() as u64, "{owed}: all voids are still owed, and one more");
    let elsewhere = buyer.api.at(&cluster.buyers[1]);
    assert_eq!(elsewhere.get(&format!("/items/{item}")).await.ok(200)["quantity"], 10, "nothing is held");

    cluster.run("financial");
    let financial = format!("http://{}", cluster.file.financial.members[0].address);
    cluster.wait_for(&format!("{financial}/healthz"));
    voids.iter().for_each(|id| points.disarm("claimed", &id.to_string()));
    drop(paused_void);
    audit::all_finished(&cluster).await;
    let buyer = User { api: elsewhere, ..buyer };
    audit::balance(&cluster, &financial, &[&buyer]).await;
}
