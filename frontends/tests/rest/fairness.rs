//! One client cannot starve others of permits, connections or database queries.

use std::net::TcpStream;
use std::sync::Arc;

use agora_runtime::Admission;
use futures::future::join_all;
use uuid::Uuid;

use super::server::first_refusal;
use crate::api::{Api, User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape};
use crate::saga::points::{ANY, Points};
use crate::wait::eventually;

#[tokio::test]
async fn stalled_purchases_are_bounded_even_after_their_clients_disconnect() {
    // Allows two purchases.
    let admission = || Admission { frontend_requests: 4, ..Shape::patient() };
    let points = Points::listen().await;
    let shape = Shape { admission, frontends: 1, crash_points: Some(points.address), ..Shape::SMALL };
    let cluster = Arc::new(Cluster::start(shape));
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = seller.sell(lamp(category())).await;
    let sessions = join_all((0..3).map(|_| buyer.log_in())).await;
    for session in &sessions {
        session.add_to_cart(&item, 1).await;
    }
    let key = unique("k");
    let buy =
        |nth: usize| sessions[nth].api.call("POST", "/purchases").key(&format!("{key}-{nth}")).json(card());
    let assert_only_purchases_are_refused = async || {
        let refused = buy(2).send().await;
        refused.problem(503, "unavailable");
        assert!(refused.body["detail"].as_str().unwrap().contains("too many purchases"), "{refused:?}");
        buyer.api.get("/items").await.ok(200);
    };
    points.arm("reserved", ANY);
    let clients = [0, 1].map(|nth| tokio::spawn(buy(nth).attempt()));
    let stalled = [points.held("reserved", ANY).await, points.held("reserved", ANY).await];
    points.disarm("reserved", ANY);
    assert_only_purchases_are_refused().await;
    clients.iter().for_each(|client| client.abort());
    assert_only_purchases_are_refused().await;

    drop(stalled);
    let admitted = async || Some(buy(2).send().await).filter(|answer| answer.status != 503);
    eventually("a purchase is admitted again", admitted).await.ok(201);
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
        (0..250).map(|_| TcpStream::connect(cluster.file.buyer[0].address.to_string()).unwrap()).collect();
    buyer.api.get("/cart").await.ok(200);
    buyer.api.at_another_address().get("/cart").await.ok(200);
}

#[tokio::test]
async fn invalid_tokens_are_rate_limited_apart_from_valid_sessions() {
    let admission = || Admission { client_requests_per_s: 5, ..Shape::patient() };
    let cluster = Arc::new(Cluster::start(Shape { admission, frontends: 1, ..Shape::SMALL }));
    let buyer = User::buyer(&cluster).await;
    let stranger = Api::new(&cluster.buyers[0]);
    let ask = async || stranger.with_token(&Uuid::new_v4().to_string()).get("/cart").await;
    first_refusal(401, ask).await.problem(429, "rate_limited");
    buyer.api.get("/cart").await.ok(200);
}
