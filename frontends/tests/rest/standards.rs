//! HTTP conventions that generic clients and browsers rely on.

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::api::{Api, User, category, lamp};
use crate::cluster::{Cluster, Shape, shared};

#[tokio::test]
async fn a_quoted_key_equals_the_unquoted_one() {
    let (seller, item) = (User::seller(&shared()).await, lamp(category()));
    let sell = |key| seller.api.call("POST", "/items").key(key).json(item.clone()).send();
    assert_eq!(sell(r#""a\"b""#).await.ok(201), sell(r#"a"b"#).await.ok(201));
}

#[tokio::test]
async fn the_challenge_names_an_error_only_if_there_was_a_token() {
    let cluster = shared();
    let challenge = async |api: Api| api.get("/cart").await.headers["www-authenticate"].clone();
    let api = Api::new(&cluster.buyers[0]);
    assert_eq!(challenge(api.with_token("a.b.c")).await, r#"Bearer realm="agora", error="invalid_token""#);
    assert_eq!(challenge(api).await, r#"Bearer realm="agora""#);
}

#[tokio::test]
async fn a_login_with_a_bom_and_a_half_close_gets_an_uncacheable_token() {
    let buyer = User::buyer(&shared()).await;
    let body = format!("\u{feff}{}", json!({"username": buyer.username, "password": "secret"}));
    let head = "POST /v1/sessions HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length";
    let mut stream = TcpStream::connect(buyer.cluster.file.buyer[0].address.to_string()).await.unwrap();
    stream.write_all(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 201") && answer.contains("cache-control: no-store"), "{answer}");
}

#[tokio::test]
async fn cors_and_the_password_length_follow_the_cluster_file() {
    const SHOP: &str = "https://shop.example";
    let mut cluster = Cluster::start(Shape { frontends: 1, ..Shape::SMALL });
    let api = Api::new(&cluster.buyers[0]).over_new_connections();
    let allows = async |method, origin| {
        let answer = api.call(method, "/cart").header("Origin", origin).send().await;
        answer.headers.get("access-control-allow-origin").is_some_and(|allowed| allowed == origin)
    };
    let account = |name, password| json!({"username": name, "password": password, "display_name": name});
    api.post("/buyers", account("old", "short")).await.ok(201);
    assert!(!allows("GET", SHOP).await);

    (cluster.file.http.cors_origins, cluster.file.accounts.min_password_length) = (vec![SHOP.into()], 8);
    cluster.set_admission(Shape::patient());
    cluster.kill("buyer-1");
    cluster.run("buyer-1");
    cluster.wait_for(&format!("{}/readyz", cluster.buyers[0]));
    assert!(allows("OPTIONS", SHOP).await && allows("GET", SHOP).await);
    assert!(!allows("OPTIONS", "https://other.example").await);
    api.post("/buyers", account("new", "1234567")).await.at_fault("password");
    api.post("/buyers", account("new", "12345678")).await.ok(201);
    api.post("/sessions", json!({"username": "old", "password": "short"})).await.ok(201);
}
