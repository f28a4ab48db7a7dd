//! Probes, metrics, limits, startup and shutdown.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use agora_runtime::Admission;
use futures::future::join_all;
use serde_json::json;

use crate::api::{Answer, Api, User, lamp, unique};
use crate::cluster::{Cluster, Shape, shared};
use crate::wait::{eventually, until};

pub async fn text(base: &str, path: &str) -> (u16, String) {
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let response = http.get(format!("{base}{path}")).send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

/// Sends bursts of a request until one gets another status than the usual one, and returns that answer.
pub async fn first_refusal(usual: u16, ask: impl AsyncFn() -> Answer) -> Answer {
    eventually("a request is refused", async || {
        join_all((0..40).map(|_| ask())).await.into_iter().find(|answer| answer.status != usual)
    })
    .await
}

#[tokio::test]
async fn health_metrics_and_openapi_are_served() {
    let cluster = shared();
    let buyer = User::buyer(&cluster).await;
    buyer.api.get("/cart").await.ok(200);
    buyer.api.get("/nothing").await.problem(404, "not_found");
    let base = &cluster.buyers[0];
    assert_eq!(text(base, "/healthz").await.0, 200);
    cluster.wait_for(&format!("{base}/readyz"));
    let (status, metrics) = text(base, "/metrics").await;
    assert_eq!(status, 200);
    let line = "agora_frontend_requests_total{method=\"GET\",route=\"/v1/cart\",status=\"200\"}";
    assert!(metrics.contains(line), "{metrics}");
    assert!(
        metrics.contains("agora_frontend_request_seconds_bucket{method=\"GET\",route=\"/v1/cart\",le="),
        "{metrics}"
    );
    assert!(metrics.contains("route=\"none\",status=\"404\""), "{metrics}");
    let (status, description) = text(base, "/openapi.json").await;
    let description: serde_json::Value = serde_json::from_str(&description).unwrap();
    assert_eq!((status, description["openapi"].as_str().is_some()), (200, true));
    assert!(description["paths"]["/v1/purchases"]["post"].is_object());
}

#[tokio::test]
async fn a_request_keeps_its_id() {
    let cluster = shared();
    let api = Api::new(&cluster.buyers[0]);
    let answer = api.call("GET", "/cart").header("X-Request-Id", "abc-1").send().await;
    assert_eq!(answer.headers["x-request-id"], "abc-1");
    let answer = api.call("GET", "/cart").header("X-Request-Id", "not plain!").send().await;
    assert_ne!(answer.headers["x-request-id"], "not plain!");
}

#[tokio::test]
async fn a_full_frontend_returns_503() {
    const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
    let admission = || Admission { frontend_requests: 1, ..Admission::default() };
    let cluster = Arc::new(Cluster::start(Shape { admission, frontends: 1, ..Shape::SMALL }));
    let (address, api) = (cluster.file.buyer[0].address.clone(), Api::new(&cluster.buyers[0]));
    // A request with a withheld body holds the only permit. `100 Continue` shows that it was admitted.
    let mut slow = TcpStream::connect(address.to_string()).unwrap();
    let head = "POST /v1/buyers HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\
                Expect: 100-continue\r\n\r\n";
    slow.write_all(head.as_bytes()).unwrap();
    let mut interim = [0; CONTINUE.len()];
    slow.read_exact(&mut interim).unwrap();
    assert_eq!(interim.as_slice(), CONTINUE);
    api.get("/nothing").await.problem(503, "unavailable");
    assert_eq!(text(&cluster.buyers[0], "/healthz").await.0, 200, "probes are exempt");
    let mut answer = String::new();
    slow.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 408"), "{answer}");
    api.get("/nothing").await.problem(404, "not_found");
}

#[tokio::test]
async fn a_withheld_body_returns_408() {
    let cluster = shared();
    let buyer = User::buyer(&cluster).await;
    let token = buyer.api.token().unwrap();
    let all = ["POST /v1/cart/items", "DELETE /v1/cart", "PUT /v1/saved-cart", "POST /v1/purchases"];
    let waiting = all.map(|what| {
        let mut stream = TcpStream::connect(cluster.file.buyer[0].address.to_string()).unwrap();
        let head = format!(
            "{what} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\n\
             Content-Length: 100\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).unwrap();
        stream
    });
    for (what, mut stream) in all.into_iter().zip(waiting) {
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 408"), "{what}: {answer}");
    }
}

#[tokio::test]
async fn malformed_http_gets_a_problem_document() {
    let cluster = shared();
    let ask = |request: &[u8]| {
        let mut stream = TcpStream::connect(cluster.file.buyer[0].address.to_string()).unwrap();
        stream.write_all(request).unwrap();
        let mut answer = Vec::new();
        // Unread input may cause a reset after the response.
        drop(stream.read_to_end(&mut answer));
        String::from_utf8(answer).unwrap()
    };
    let long_path = format!("GET /{} HTTP/1.1\r\nHost: x\r\n\r\n", "x".repeat(70_000));
    let many_headers = format!("GET / HTTP/1.1\r\nHost: x\r\n{}\r\n", "a: b\r\n".repeat(200));
    for (request, status, code) in [
        (b"\x16\x03\x01 garbage\r\n\r\n".as_slice(), 400, "malformed_request"),
        (b"GET / HTTP/9.9\r\n\r\n", 400, "malformed_request"),
        (long_path.as_bytes(), 431, "headers_too_large"),
        (many_headers.as_bytes(), 431, "headers_too_large"),
    ] {
        let answer = ask(request);
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{code}: {answer}"));
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{head}");
        assert!(head.contains("application/problem+json"), "{head}");
        let body: serde_json::Value = serde_json::from_str(body).unwrap();
        assert_eq!((&body["code"], &body["status"]), (&json!(code), &json!(status)));
    }
    assert_eq!(text(&cluster.buyers[0], "/healthz").await.0, 200);
}

#[tokio::test]
async fn the_rate_limit_is_per_session() {
    let admission = || Admission { client_requests_per_s: 5, ..Shape::patient() };
    let cluster = Arc::new(Cluster::start(Shape { admission, frontends: 1, ..Shape::SMALL }));
    let (often, seldom) = (User::buyer(&cluster).await, User::buyer(&cluster).await);
    first_refusal(200, async || often.api.get("/cart").await).await.problem(429, "rate_limited");
    seldom.api.get("/cart").await.ok(200);
    assert_eq!(text(&cluster.buyers[0], "/healthz").await.0, 200, "probes are exempt");
}

const DATABASE_TIMEOUT_MS: u64 = 1_000;

/// Sends the body after the initial deadline, so that no attempt succeeds unless the deadline is renewed.
async fn assert_a_late_body_renews_the_deadline(cluster: &Cluster, seller: &User) {
    let (token, body) = (seller.api.token().unwrap(), lamp(1).to_string());
    let head = format!(
        "POST /v1/items HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    until("the item is put on sale", async || {
        let mut stream = TcpStream::connect(cluster.file.seller[0].address.to_string()).unwrap();
        stream.write_all(head.as_bytes()).unwrap();
        tokio::time::sleep(Duration::from_millis(DATABASE_TIMEOUT_MS + 200)).await;
        stream.write_all(body.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer.starts_with("HTTP/1.1 20")
    })
    .await;
}

#[tokio::test]
async fn without_a_quorum_the_database_timeout_ends_a_request() {
    let cluster = Arc::new(Cluster::start(Shape { nodes: 3, frontends: 1, ..Shape::SMALL }));
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    // Shortened only now, because the calls before must succeed.
    cluster.set_admission(Admission { answer_within_ms: DATABASE_TIMEOUT_MS, ..Admission::default() });
    for (name, url) in [("seller-1", &cluster.sellers[0]), ("buyer-1", &cluster.buyers[0])] {
        cluster.kill(name);
        cluster.run(name);
        cluster.wait_for(&format!("{url}/readyz"));
    }
    assert_a_late_body_renews_the_deadline(&cluster, &seller).await;
    cluster.kill("product-1");
    cluster.kill("product-2");
    let (seller, buyer) = (seller.api.over_new_connections(), buyer.api.over_new_connections());
    let (read, change) = tokio::join!(buyer.get("/items"), seller.post("/items", lamp(1)));
    // The hard deadline gives the same statuses, but names no database and logs no command.
    read.problem(503, "unavailable");
    assert!(read.body["detail"].as_str().unwrap().contains("database can't be reached"), "{read:?}");
    if change.status != 503 {
        change.problem(504, "outcome_unknown");
        let is_logged = async || cluster.logged("seller-1").contains("the outcome of a command is unknown");
        until("the command is given up", is_logged).await;
    }
}

#[tokio::test]
async fn sigterm_shuts_down_gracefully() {
    let cluster = Arc::new(Cluster::start(Shape { frontends: 1, ..Shape::SMALL }));
    let buyer = User::buyer(&cluster).await;
    buyer.api.get("/cart").await.ok(200);
    cluster.terminate("buyer-1");
    assert!(cluster.ended("buyer-1").success());
    assert!(cluster.logged("buyer-1").contains("stopped"));
}

#[tokio::test]
async fn without_a_database_a_frontend_is_alive_and_not_ready() {
    let cluster = Arc::new(Cluster::start(Shape { frontends: 1, ..Shape::SMALL }));
    let buyer = User::buyer(&cluster).await;
    cluster.kill("product-1");
    assert_eq!(text(&cluster.buyers[0], "/healthz").await.0, 200);
    // Only one database is named, and it may be the other one if that stalls.
    until("the product database is named", async || {
        let (status, body) = text(&cluster.buyers[0], "/readyz").await;
        assert_eq!(status, 503);
        body.contains("product database")
    })
    .await;
    let account = json!({"username": unique("late"), "password": "p", "display_name": "L"});
    buyer.api.without_token().post("/buyers", account).await.ok(201);
    cluster.run("product-1");
    cluster.wait_for(&format!("{}/readyz", cluster.buyers[0]));
    buyer.api.get("/items").await.ok(200);
}

#[test]
fn usage_and_configuration_errors_have_different_exit_codes() {
    let run = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_buyer-frontend")).args(arguments).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let (code, text) = run(&["--nonsense"]);
    assert_eq!(code, Some(2), "{text}");
    let (code, text) = run(&["--name", "buyer-1", "--config", "/nowhere/cluster.toml"]);
    assert_eq!(code, Some(1));
    assert!(text.contains("/nowhere/cluster.toml"), "{text}");
}
