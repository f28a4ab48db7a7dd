//! Purchases while the financial service is slow, answers garbage, loses its answers, or can't be reached.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use agora_db_node::financial::{Decisions, serve};
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::audit::{self, History};
use super::points::{ANY, Points};
use crate::api::{User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape};

/// A fault-injecting proxy in front of the financial service. The amount selects the fault, which then
/// applies to the whole transaction.
#[derive(Clone)]
struct FaultyProxy {
    real: String,
    http: reqwest::Client,
    enabled: Arc<AtomicBool>,
    /// The fault of each transaction id.
    seen: Arc<parking_lot::Mutex<Vec<(String, Fault)>>>,
    /// Signals a retry of the transaction whose responses are late.
    retried: Arc<Notify>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The response arrives after the timeout.
    Late,
    /// The response is not SOAP.
    Garbage,
    /// The response has invalid values.
    Nonsense,
    /// The payment is decided, but there is no response.
    Lost,
    /// The response is a client fault.
    Refused,
}

/// The fault for each price.
const FAULTS: [(&str, Fault); 5] = [
    ("1.01", Fault::Late),
    ("1.02", Fault::Garbage),
    ("1.03", Fault::Nonsense),
    ("1.04", Fault::Lost),
    ("1.05", Fault::Refused),
];

impl FaultyProxy {
    /// Takes the place of a cluster's financial service, with the real one behind it.
    async fn in_place_of(address: SocketAddr, data: &Path) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let real = format!("http://{}", listener.local_addr().unwrap());
        let decisions = Decisions { approval_rate: 1.0, seed: 7 };
        tokio::spawn(serve(listener, data.to_owned(), decisions, CancellationToken::new()));
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let proxy = FaultyProxy {
            real,
            http,
            enabled: Arc::new(AtomicBool::new(true)),
            seen: Arc::default(),
            retried: Arc::default(),
        };
        let listener = TcpListener::bind(address).await.unwrap();
        let router = Router::new().fallback(inject).with_state(proxy.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        proxy
    }

    fn fault(&self, message: &str) -> Option<Fault> {
        let value = |name: &str| {
            let (_, rest) = message.split_once(&format!("{name}>"))?;
            Some(rest.split_once('<')?.0.to_owned())
        };
        let transaction = value("transaction_id")?;
        let mut seen = self.seen.lock();
        if let Some(cents) = value("amount_cents") {
            let paid = FAULTS.iter().find(|(price, _)| price.replace('.', "") == cents)?;
            seen.push((transaction, paid.1));
            return Some(paid.1);
        }
        seen.iter().find(|(id, _)| *id == transaction).map(|(_, fault)| *fault)
    }
}

async fn inject(State(proxy): State<FaultyProxy>, message: String) -> Response {
    let ask = async |message: String| {
        let answer = proxy
            .http
            .post(&proxy.real)
            .header("content-type", "text/xml")
            .body(message)
            .send()
            .await
            .unwrap();
        (StatusCode::from_u16(answer.status().as_u16()).unwrap(), answer.text().await.unwrap())
    };
    let (status, text) = ask(message.clone()).await;
    let answer = (status, text.clone()).into_response();
    if !proxy.enabled.load(Ordering::Relaxed) {
        return answer;
    }
    match proxy.fault(&message) {
        None => answer,
        Some(Fault::Late) => {
            // A retry shows that the attempt before it has timed out.
            proxy.retried.notify_waiters();
            proxy.retried.notified().await;
            answer
        }
        Some(Fault::Garbage) => "<html>It works!</html>".into_response(),
        Some(Fault::Nonsense) => text.replace("auth-", "").replace(">true<", ">maybe<").into_response(),
        Some(Fault::Lost) => std::future::pending().await,
        Some(Fault::Refused) => ask("no SOAP".into()).await.into_response(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_approval_is_voided_and_the_key_can_be_retried() {
    let cluster = Arc::new(Cluster::start(Shape { frontends: 1, ..Shape::SMALL }));
    cluster.kill("financial");
    let data = tempfile::tempdir().unwrap();
    let proxy = FaultyProxy::in_place_of(
        cluster.file.financial.members[0].address.to_string().parse().unwrap(),
        data.path(),
    )
    .await;
    let seller = User::seller(&cluster).await;
    let mut carts = Vec::new();
    for (price, _) in FAULTS {
        let buyer = User::buyer(&cluster).await;
        let mut offer = lamp(category());
        offer["price"] = json!(price);
        let item = seller.sell(offer).await;
        buyer.add_to_cart(&item, 1).await;
        carts.push((buyer, item, unique("k")));
    }
    let buy_all = async || {
        let requests = carts
            .iter()
            .map(|(buyer, _, key)| buyer.api.call("POST", "/purchases").key(key).json(card()).send());
        futures::future::join_all(requests).await
    };
    // A purchase that waited until the request's hard deadline would get 504.
    for answer in buy_all().await {
        answer.problem(503, "unavailable");
        assert_eq!(answer.body["service"], "financial");
    }
    for (buyer, item, _) in &carts {
        assert_eq!(buyer.api.get(&format!("/items/{item}")).await.ok(200)["quantity"], 10, "nothing is held");
        assert_eq!(buyer.api.get("/cart").await.ok(200)["lines"][0]["item_id"], *item.as_str());
    }
    assert_eq!(audit::ledger(&proxy.real).await["approved"]["count"], FAULTS.len(), "all were approved");
    assert_ne!(audit::unfinished(&cluster.customers()).await, 0, "no void was confirmed");

    proxy.enabled.store(false, Ordering::Relaxed);
    audit::all_finished(&cluster).await;
    let buyers: Vec<_> = carts.iter().map(|(buyer, ..)| buyer).collect();
    audit::balance(&cluster, &proxy.real, &buyers).await;
    for answer in buy_all().await {
        answer.ok(201);
    }
    audit::balance(&cluster, &proxy.real, &buyers).await;
    let ledger = audit::ledger(&proxy.real).await;
    assert_eq!((&ledger["charged"]["count"], &ledger["charged"]["cents"]), (&json!(5), &json!(515)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_allows_sixteen_attempts() {
    let cluster = Arc::new(Cluster::start(Shape { frontends: 1, ..Shape::SMALL }));
    cluster.kill("financial");
    let data = tempfile::tempdir().unwrap();
    let proxy = FaultyProxy::in_place_of(
        cluster.file.financial.members[0].address.to_string().parse().unwrap(),
        data.path(),
    )
    .await;
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let mut offer = lamp(category());
    offer["price"] = json!("1.05");
    buyer.add_to_cart(&seller.sell(offer).await, 1).await;
    let buy = async |key: &str| buyer.api.call("POST", "/purchases").key(key).json(card()).send().await;
    for _ in 0..16 {
        buy("k").await.problem(503, "unavailable");
    }
    buy("k").await.problem(409, "purchase_failed");
    proxy.enabled.store(false, Ordering::Relaxed);
    buy("k").await.problem(409, "purchase_failed");
    buy("l").await.ok(201);
    audit::all_finished(&cluster).await;
    audit::balance(&cluster, &proxy.real, &[&buyer]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_charge_whose_frontend_died_is_voided_even_if_the_repeat_finds_no_financial_service() {
    let points = Points::listen().await;
    let cluster = Arc::new(Cluster::start(Shape { crash_points: Some(points.address), ..Shape::SMALL }));
    let financial = format!("http://{}", cluster.file.financial.members[0].address);
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = seller.sell(lamp(category())).await;
    buyer.add_to_cart(&item, 4).await;
    points.arm("authorized", ANY);
    let request = buyer.api.call("POST", "/purchases").key("k").json(card());
    let answer = tokio::spawn(request.attempt());
    let held = points.held("authorized", ANY).await;
    points.disarm("authorized", ANY);
    cluster.kill("buyer-1");
    cluster.kill("financial");
    drop(held);
    assert!(answer.await.unwrap().is_none());

    let elsewhere = buyer.api.at(&cluster.buyers[1]);
    let repeat = async || elsewhere.call("POST", "/purchases").key("k").json(card()).send().await;
    repeat().await.problem(503, "unavailable");
    cluster.run("financial");
    cluster.wait_for(&format!("{financial}/healthz"));
    audit::all_finished(&cluster).await;
    let ledger = audit::ledger(&financial).await;
    assert_eq!((&ledger["voided"]["count"], &ledger["charged"]["count"]), (&json!(1), &json!(0)), "{ledger}");
    let made = repeat().await.ok(201);
    assert_eq!(repeat().await.ok(201), made);
    let buyer = User { api: elsewhere, ..buyer };
    audit::balance(&cluster, &financial, &[&buyer]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reserved_price_survives_item_changes_and_a_crash() {
    let points = Points::listen().await;
    let cluster = Arc::new(Cluster::start(Shape { crash_points: Some(points.address), ..Shape::SMALL }));
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = seller.sell(lamp(category())).await;
    buyer.add_to_cart(&item, 2).await;
    let mut payment = card();
    payment["expected_total"] = json!("25.00");
    points.arm("reserved", ANY);
    points.arm("committed", ANY);
    let request = buyer.api.call("POST", "/purchases").key("k").json(payment.clone());
    let answer = tokio::spawn(request.attempt());
    let reserved = points.held("reserved", ANY).await;
    seller.api.call("PATCH", &format!("/items/{item}")).json(json!({"price": "99.99"})).send().await.ok(200);
    seller.api.delete(&format!("/items/{item}")).await.ok(204);
    drop(reserved);
    let committed = points.held("committed", ANY).await;
    points.disarm("reserved", ANY);
    points.disarm("committed", ANY);

    // The frontend crashes after the commit, and the buyer retries.
    cluster.kill("buyer-1");
    drop(committed);
    assert!(answer.await.unwrap().is_none());
    let elsewhere = buyer.api.at(&cluster.buyers[1]);
    let made = elsewhere.call("POST", "/purchases").key("k").json(payment).send().await.ok(201);
    assert_eq!((&made["total"], &made["lines"][0]["price"]), (&json!("25.00"), &json!("12.50")));
    let buyer = User { api: elsewhere, ..buyer };
    assert_eq!(History::of(&buyer).await.cents, 2_500);
    let financial = format!("http://{}", cluster.file.financial.members[0].address);
    audit::balance(&cluster, &financial, &[&buyer]).await;
}
