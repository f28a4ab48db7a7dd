//! One client cannot starve others of permits, connections or database queries.

use std::net::TcpStream;
use std::sync::Arc;

use agora_process::Admission;
use futures::future::{join_all, select_all};
use uuid::Uuid;

use crate::api::{Api, User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape};

#[tokio::test]
async fn stalled_purchases_are_bounded_even_after_their_clients_disconnect() {
    // Allows two purchases.
    let admission = || Admission { frontend_requests: 4, answer_within_ms: 10_000, ..Admission::default() };
    let cluster = Arc::new(Cluster::start(Shape { admission, frontends: 1, ..Shape::SMALL }));
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = seller.sell(lamp(category())).await;
    let sessions = join_all((0..3).map(|_| buyer.log_in())).await;
    for session in &sessions {
        session.add_to_cart(&item, 1).await;
    }
    cluster.signal("financial", "STOP");
    let key = unique("k");
    let buy = |nth: usize| {
        let call = sessions[nth].api.call("POST", "/purchases").key(&format!("{key}-{nth}")).json(card());
        Box::pin(call.send())
    };
    let (refused, nth, waiting) = select_all((0..3).map(buy)).await;
    refused.problem(503, "unavailable");
    assert!(refused.body["detail"].as_str().unwrap().contains("too many purchases"), "{refused:?}");
    buyer.api.get("/items").await.ok(200);
    drop(waiting);
    buy(nth).await.problem(503, "unavailable");
    buyer.api.get("/items").await.ok(200);

    cluster.signal("financial", "CONT");
    let bought = loop {
        let answer = buy(nth).await;
        if answer.status != 503 {
            break answer;
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    };
    bought.ok(201);
}

#[tokio::test]
async fn one_client_cannot_exhaust_a_low_file_limit() {
    let cluster = Arc::new(Cluster::start(Shape { frontends: 1, ..Shape::SMALL }));
    cluster.kill("buyer-1");
    cluster.run_with_open_files("buyer-1", 60, 200);
    cluster.wait_for(&format!("{}/readyz", cluster.buyers[0]));
    assert!(cluster.logged("buyer-1").contains("connection limit reduced"));
    let buyer = User::buyer(&cluster).await;
    buyer.api.get("/cart").await.ok(200);
    let _idle: Vec<_> =
        (0..250).map(|_| TcpStream::connect(cluster.file.buyer[0].address).unwrap()).collect();
    buyer.api.get("/cart").await.ok(200);
    buyer.api.at_another_address().get("/cart").await.ok(200);
}

#[tokio::test]
async fn invalid_tokens_are_rate_limited_apart_from_valid_sessions() {
    let admission =
        || Admission { client_requests_per_s: 5, answer_within_ms: 10_000, ..Admission::default() };
    let cluster = Arc::new(Cluster::start(Shape { admission, frontends: 1, ..Shape::SMALL }));
    let buyer = User::buyer(&cluster).await;
    let stranger = Api::new(&cluster.buyers[0]);
    let ask = async || stranger.with_token(&Uuid::new_v4().to_string()).get("/cart").await;
    let answers = join_all((0..40).map(|_| ask())).await;
    answers.into_iter().find(|answer| answer.status != 401).unwrap().problem(429, "rate_limited");
    buyer.api.get("/cart").await.ok(200);
}
