//! The feed of order events: pages, long polls and server-sent events.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_runtime::Admission;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::server::text;
use crate::api::{Api, User, category, lamp};
use crate::cluster::{Cluster, Shape, shared};
use crate::wait::{HANG, eventually, until};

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

/// Starts a long poll from now at the first frontend, which nobody else may use. The poll has made its first read by
/// the time that this returns.
async fn poll(cluster: &Cluster, api: &Api) -> impl Future<Output = Value> + use<> {
    let counter = r#"agora_frontend_requests_total{method="GET",route="/v1/events""#;
    let before = metric(&cluster.sellers[0], counter).await;
    let call = api.call("GET", &format!("/events?cursor=now&wait={}", WAIT.as_secs()));
    let answer = tokio::spawn(call.send());
    until("the poll waits", async || metric(&cluster.sellers[0], counter).await > before).await;
    async { timeout(HANG, answer).await.expect("it does not end").unwrap().ok(200) }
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

    /// `None` at the end of the stream.
    async fn line(&mut self) -> Option<String> {
        loop {
            if let Some((line, rest)) = self.unread.clone().split_once('\n') {
                self.unread = rest.into();
                return Some(line.to_owned());
            }
            self.unread += str::from_utf8(&self.response.chunk().await.unwrap()?).unwrap();
        }
    }

    /// The next message, or comment that is no heartbeat. `None` at the end of the stream.
    async fn message(&mut self) -> Option<String> {
        let next = async {
            let mut fields = Vec::new();
            loop {
                match &*self.line().await? {
                    ":" => {}
                    "" if fields.is_empty() => panic!("a blank line dispatches an empty message"),
                    "" => return Some(fields.join("\n")),
                    comment if comment.starts_with(':') => return Some(comment.to_owned()),
                    field => fields.push(field.to_owned()),
                }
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
    let cluster = Arc::new(Cluster::start(Shape::SMALL));
    let shop = Shop::open(&cluster).await;
    shop.order().await;
    let start = shop.seller.api.get("/events").await.ok(200)["next_cursor"].clone();
    let mut stream = Stream::open(&shop.seller.api, "?cursor=now", "").await;
    assert_eq!(stream.event().await, json!({"id": start, "type": "feed.start"}));
    assert_eq!(timeout(HANG, stream.line()).await.unwrap().unwrap(), ":", "a quiet stream has a heartbeat");
    let mut events = Vec::new();
    for _ in 0..3 {
        let purchase = shop.order().await;
        events.push(stream.event().await);
        assert_eq!(events.last().unwrap()["purchase_id"], purchase);
    }
    let elsewhere = shop.seller.log_in().await.api.at(&cluster.sellers[1]);
    let mut resumed = Stream::open(&elsewhere, "?cursor=now&limit=1", string(&start)).await;
    assert_eq!([resumed.event().await, resumed.event().await, resumed.event().await], events[..]);

    let (asked, polled) = (Instant::now(), poll(&cluster, &shop.seller.api).await);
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
        polls.push(poll(&cluster, &shop.seller.api).await);
    }
    assert_eq!(metric(&cluster.sellers[0], "agora_event_listeners").await, 50.0);
    shop.seller.api.get("/rating").await.ok(200);
    let purchase = shop.order().await;
    assert!(join_all(polls).await.iter().all(|page| page["events"][0]["purchase_id"] == purchase));

    let mut stream = Stream::open(&shop.seller.api, "", "").await;
    stream.event().await;
    let polled = poll(&cluster, &shop.seller.api).await;
    cluster.terminate("seller-1");
    assert_eq!(polled.await["events"], json!([]));
    assert_eq!([stream.message().await, stream.message().await], [Some(": unavailable".into()), None]);
    assert!(cluster.ended("seller-1").success() && !cluster.logged("seller-1").contains("still in flight"));
}

#[tokio::test]
async fn a_long_poll_has_no_status_until_it_has_its_page() {
    let cluster = Arc::new(Cluster::start(Shape { frontends: 1, ..Shape::SMALL }));
    let seller = User::seller(&cluster).await;
    let page = seller.api.get("/events?wait=1").await;
    assert!(page.headers.contains_key("content-length"), "{page:?}");
    let call = seller.api.call("GET", &format!("/events?wait={}", WAIT.as_secs()));
    let head = tokio::spawn(call.try_open());
    until("it waits", async || metric(&cluster.sellers[0], "agora_event_listeners").await == 1.0).await;
    cluster.kill("seller-1");
    // On a host that stalled for the whole wait, the page was there first.
    assert!(head.await.unwrap().is_none_or(|response| response.content_length().is_some()));
}

#[tokio::test]
async fn a_resumed_stream_over_the_rate_limit_ends_at_once_instead_of_being_refused() {
    let admission = || Admission { client_requests_per_s: 1, ..Shape::patient() };
    let cluster = Cluster::start(Shape { frontends: 1, admission, ..Shape::SMALL });
    let api = Api::new(&cluster.sellers[0]).with_token(&uuid::Uuid::new_v4().to_string());
    let limited = async |accept, last_event_id| {
        let ask = || {
            api.call("GET", "/events").header("Accept", accept).header("Last-Event-ID", last_event_id).send()
        };
        eventually("it is limited", async || Some(ask().await).filter(|answer| answer.status != 401)).await
    };
    limited("application/json", "01").await.problem(429, "rate_limited");
    limited("text/event-stream", "").await.problem(429, "rate_limited");
    let stream = limited("text/event-stream", "01").await;
    assert_eq!(stream.headers["content-type"], "text/event-stream");
    assert_eq!(stream.headers["retry-after"], "1");
    assert_eq!((stream.status, stream.body), (200, json!(": rate_limited\n")));
}

#[tokio::test]
#[ignore = "slow"]
async fn the_longest_wait_outlasts_the_timeouts_of_requests_and_connections() {
    let (cluster, asked) = (shared(), Instant::now());
    let page = User::seller(&cluster).await.api.get(&format!("/events?wait={}", WAIT.as_secs())).await;
    assert!(page.ok(200)["events"] == json!([]) && asked.elapsed() >= WAIT);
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
