//! What one client can't do to others, whatever it takes: places, connections, questions to the databases.

use std::net::TcpStream;
use std::sync::Arc;

use agora_process::Admission;
use futures::future::{join_all, select_all};
use uuid::Uuid;

use crate::api::{Api, User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape};

#[tokio::test]
async fn purchases_that_wait_for_their_payment_leave_room_also_when_their_clients_have_left() {
    // Half of that are purchases: two.
    let admission = || Admission { frontend_requests: 4, answer_within_ms: 10_000, ..Admission::default() };
    let cluster = Arc::new(Cluster::start(Shape { admission, frontends: 1, ..Shape::SMALL }));
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = seller.offers(lamp(category())).await;
    let sessions = join_all((0..3).map(|_| buyer.log_in())).await;
    for session in &sessions {
        session.wants(&item, 1).await;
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
async fn idle_connections_of_one_client_leave_room_also_where_few_files_may_be_open() {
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
async fn who_makes_tokens_up_is_told_to_come_back_and_no_session_at_its_address_is() {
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
