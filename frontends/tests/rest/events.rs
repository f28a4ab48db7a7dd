//! The feed of order events: pages, long polls and server-sent events.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_process::Admission;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::server::text;
use crate::api::{Api, User, category, lamp};
use crate::cluster::{Cluster, Shape, shared};
use crate::wait::HANG;

/// The longest wait of a long poll. Unless a notice wakes it, the poll then ends without reading again.
const WAIT: Duration = Duration::from_secs(30);

struct Shop {
    seller: User,
    buyer: User,
    item: String,
}

impl Shop {
    async fn open(cluster: &Arc<Cluster>) -> Shop {
        let (seller, buyer) = (User::seller(cluster).await, User::buyer(cluster).await);
        Shop { item: seller.sell(lamp(category())).await, seller, buyer }
    }

    async fn order(&self) -> String {
        self.buyer.order(&self.item, 1).await
    }
}

/// Starts a long poll, which has made its first read by the time that this returns.
async fn poll(api: &Api, cursor: &str) -> impl Future<Output = Value> + use<> {
    let response = api.call("GET", &format!("/events?cursor={cursor}&wait={}", WAIT.as_secs())).open().await;
    assert_eq!(response.status(), 200);
    async { timeout(HANG, response.json()).await.expect("it does not end").unwrap() }
}

struct Stream {
    response: reqwest::Response,
    unread: String,
}

impl Stream {
    async fn open(api: &Api, query: &str, last_event_id: &str) -> Stream {
        let call = api.call("GET", &format!("/events{query}")).header("Accept", "text/event-stream");
        let response = call.header("Last-Event-ID", last_event_id).open().await;
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Stream { response, unread: String::new() }
    }

    /// The next message that is no heartbeat. `None` at the end of the stream.
    async fn message(&mut self) -> Option<String> {
        let next = async {
            loop {
                while let Some((message, rest)) = self.unread.clone().split_once("\n\n") {
                    self.unread = rest.into();
                    if message != ":" {
                        return Some(message.to_owned());
                    }
                }
                self.unread += str::from_utf8(&self.response.chunk().await.unwrap()?).unwrap();
            }
        };
        // Without a notice, a stream reads only when it refreshes its session, which is later than this.
        timeout(HANG, next).await.expect("it was not woken")
    }

    async fn event(&mut self) -> Value {
        let message = self.message().await.unwrap();
        let (head, data) = message.split_once("\ndata: ").unwrap();
        let event: Value = serde_json::from_str(data).unwrap();
        assert_eq!(head, format!("id: {}\nevent: {}", string(&event["id"]), string(&event["type"])));
        event
    }
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap()
}

#[tokio::test]
async fn each_acknowledged_call_is_in_the_next_read_at_any_frontend() {
    let cluster = shared();
    let Shop { seller, buyer, item } = Shop::open(&cluster).await;
    let mut cursor = seller.api.get("/events").await.ok(200)["next_cursor"].clone();
    let (mut all, other) = (Vec::new(), seller.api.at(&cluster.sellers[1]));
    let mut expect = async |kind: &str, purchase: &str| {
        let page = other.get(&format!("/events?cursor={}", string(&cursor))).await.ok(200);
        let (id, at) = (&page["next_cursor"], &page["events"][0]["at"]);
        let event = json!({"id": id, "type": kind, "at": at, "purchase_id": purchase, "item_id": item,
                           "quantity": 2, "price": "12.50"});
        assert_eq!(page["events"], json!([event]));
        cursor = id.clone();
        all.push(event);
    };
    let first = buyer.order(&item, 2).await;
    expect("sale.paid", &first).await;
    let second = buyer.order(&item, 2).await;
    expect("sale.paid", &second).await;
    seller.api.post(&format!("/sales/{first}/{item}/ship"), json!({})).await.ok(200);
    expect("sale.shipped", &first).await;
    buyer.api.post(&format!("/purchases/{second}/lines/{item}/cancel"), json!({})).await.ok(200);
    expect("sale.cancelled", &second).await;
    seller.api.post(&format!("/sales/{first}/{item}/refund"), json!({})).await.ok(200);
    expect("sale.refunded", &first).await;

    let page = seller.api.get("/events?limit=3&wait=30").await.ok(200);
    assert_eq!(page, json!({"events": all[..3], "next_cursor": all[2]["id"]}));
    let end = json!({"events": [], "next_cursor": cursor});
    for query in ["cursor=now".into(), format!("cursor={}&wait=1", string(&cursor))] {
        assert_eq!(seller.api.get(&format!("/events?{query}")).await.ok(200), end);
    }
    assert_eq!(all[1]["at"], seller.api.get("/sales?status=cancelled").await.ok(200)["sales"][0]["at"]);
}

#[tokio::test]
async fn a_wrong_request_for_events_names_its_fault() {
    let cluster = shared();
    let Shop { seller, buyer, .. } = Shop::open(&cluster).await;
    let foreign = User::seller(&cluster).await.api.get("/events").await.ok(200)["next_cursor"].clone();
    for (field, value) in [
        ("cursor", string(&foreign)),
        ("cursor", ""),
        ("wait", "31"),
        ("wait", "-1"),
        ("limit", "0"),
        ("since", "1"),
    ] {
        seller.api.get(&format!("/events?{field}={value}")).await.at_fault(field);
    }
    let stream = seller.api.call("GET", "/events").header("Accept", "text/event-stream");
    stream.header("Last-Event-ID", "7").send().await.at_fault("cursor");
    seller.api.without_token().get("/events?wait=x").await.problem(401, "missing_token");
    buyer.api.at(&cluster.sellers[0]).get("/events").await.problem(403, "wrong_role");
    seller.api.at(&cluster.sellers[1]).delete("/session").await.ok(204);
    seller.api.get("/events?cursor=x").await.problem(401, "invalid_session");
}

#[tokio::test]
async fn a_stream_resumes_at_its_last_id_and_ends_with_its_session() {
    let cluster = shared();
    let shop = Shop::open(&cluster).await;
    shop.order().await;
    let mut stream = Stream::open(&shop.seller.api, "?cursor=now", "").await;
    let start = stream.message().await.unwrap().strip_prefix("id: ").unwrap().to_owned();
    let mut events = Vec::new();
    for _ in 0..3 {
        let purchase = shop.order().await;
        events.push(stream.event().await);
        assert_eq!(events.last().unwrap()["purchase_id"], purchase);
    }
    let elsewhere = shop.seller.log_in().await.api.at(&cluster.sellers[1]);
    let mut resumed = Stream::open(&elsewhere, "?cursor=now&limit=1", &start).await;
    assert_eq!([resumed.event().await, resumed.event().await, resumed.event().await], events[..]);

    let (asked, polled) = (Instant::now(), poll(&shop.seller.api, "now").await);
    shop.seller.api.at(&cluster.sellers[1]).delete("/session").await.ok(204);
    assert_eq!([stream.message().await, stream.message().await], [Some(": invalid_session".into()), None]);
    assert_eq!(polled.await, json!({"events": [], "next_cursor": events[2]["id"]}));
    assert!(asked.elapsed() < WAIT, "the poll ended with its wait, and not with its session");
    let purchase = shop.order().await;
    assert_eq!(resumed.event().await["purchase_id"], purchase, "another session's stream goes on");
}

async fn metric(base: &str, name: &str) -> f64 {
    let (_, metrics) = text(base, "/metrics").await;
    let values = metrics.lines().filter(|line| line.starts_with(name));
    values.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

#[tokio::test]
async fn listeners_take_no_admission_slot_and_do_not_delay_a_shutdown() {
    let admission = || Admission { frontend_requests: 4, ..Shape::patient() };
    let cluster = Arc::new(Cluster::start(Shape { frontends: 1, admission, ..Shape::SMALL }));
    let shop = Shop::open(&cluster).await;
    let mut polls = Vec::new();
    for _ in 0..50 {
        polls.push(poll(&shop.seller.api, "now").await);
    }
    assert_eq!(metric(&cluster.sellers[0], "agora_event_listeners").await, 50.0);
    shop.seller.api.get("/rating").await.ok(200);
    let purchase = shop.order().await;
    assert!(join_all(polls).await.iter().all(|page| page["events"][0]["purchase_id"] == purchase));

    let mut stream = Stream::open(&shop.seller.api, "", "").await;
    stream.event().await;
    let polled = poll(&shop.seller.api, "now").await;
    cluster.terminate("seller-1");
    assert_eq!(polled.await["events"], json!([]));
    assert_eq!([stream.message().await, stream.message().await], [Some(": unavailable".into()), None]);
    assert!(cluster.ended("seller-1").success() && !cluster.logged("seller-1").contains("still in flight"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_stream_goes_on_whichever_node_dies_or_freezes_and_ends_when_the_majority_does() {
    let cluster = Arc::new(Cluster::start(Shape { nodes: 3, frontends: 1, ..Shape::SMALL }));
    let shop = Shop::open(&cluster).await;
    let mut stream = Stream::open(&shop.seller.api, "", "").await;
    for node in ["customer-1", "customer-2", "customer-3"] {
        cluster.signal(node, "STOP");
        assert_eq!(json!(shop.order().await), stream.event().await["purchase_id"], "{node} is frozen");
        cluster.kill(node);
        assert_eq!(json!(shop.order().await), stream.event().await["purchase_id"], "{node} is dead");
        cluster.run(node);
        cluster.wait_for_node(node).await;
    }
    ["customer-1", "customer-2"].into_iter().for_each(|node| cluster.kill(node));
    assert_eq!([stream.message().await, stream.message().await], [Some(": unavailable".into()), None]);
}
