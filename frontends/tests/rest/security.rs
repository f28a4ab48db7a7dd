//! Password changes, closed accounts and the login throttle.

use std::time::Instant;

use futures::future::join_all;
use serde_json::json;

use crate::api::{Answer, Api, User, category, lamp, unique};
use crate::cluster::shared;
use crate::wait::HANG;

async fn log_in(api: &Api, username: &str, password: &str) -> Answer {
    api.post("/sessions", json!({"username": username, "password": password})).await
}

#[tokio::test]
async fn a_password_changes_once_and_ends_the_other_sessions() {
    let cluster = shared();
    let buyer = User::buyer(&cluster).await;
    let other = buyer.log_in().await;
    let change = |key, current, new| {
        let body = json!({"current_password": current, "new_password": new});
        buyer.api.call("PUT", "/password").key(key).json(body).send()
    };
    change("a", "wrong", "second").await.problem(401, "bad_credentials");
    other.api.get("/cart").await.ok(200);
    change("b", "secret", "second").await.ok(204);
    other.api.get("/cart").await.problem(401, "invalid_session");
    change("c", "second", "third").await.ok(204);
    change("b", "secret", "second").await.ok(204);
    change("b", "third", "second").await.problem(422, "idempotency_key_reused");
    log_in(&buyer.api, &buyer.username, "second").await.problem(401, "bad_credentials");
    log_in(&buyer.api, &buyer.username.to_uppercase(), "third").await.ok(201);
}

#[tokio::test]
async fn a_closed_seller_has_no_login_and_no_items_and_keeps_the_name() {
    let cluster = shared();
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = format!("/items/{}", seller.sell(lamp(category())).await);
    let close = |key, password| {
        seller.api.call("POST", "/account/close").key(key).json(json!({"password": password})).send()
    };
    close("a", "wrong").await.problem(401, "bad_credentials");
    buyer.api.get(&item).await.ok(200);
    close("b", "secret").await.ok(204);
    close("b", "secret").await.ok(204);
    close("c", "secret").await.problem(401, "invalid_session");
    buyer.api.get(&item).await.problem(404, "item_not_found");
    log_in(&seller.api, &seller.username, "secret").await.problem(401, "bad_credentials");
    let heir = json!({"username": seller.username.to_uppercase(), "password": "p", "display_name": "Heir"});
    seller.api.post("/sellers", heir).await.problem(409, "username_taken");
}

#[tokio::test]
async fn concurrent_wrong_passwords_are_throttled_across_frontends() {
    let cluster = shared();
    let buyer = User::buyer(&cluster).await;
    let strangers = [0, 1].map(|at| Api::new(&cluster.buyers[at]).at_another_address());
    for username in [&unique("nobody"), &buyer.username] {
        let (began, mut statuses) = (Instant::now(), Vec::new());
        while !statuses.contains(&429) {
            assert!(began.elapsed() < HANG, "{statuses:?}");
            let guesses = strangers.iter().cycle().take(8).map(|api| log_in(api, username, "wrong"));
            statuses.extend(join_all(guesses).await.iter().map(|answer| answer.status));
        }
        let judged = statuses.iter().filter(|status| **status == 401).count() as u64;
        assert!(judged <= 11 + began.elapsed().as_secs() / 5, "{statuses:?}");
    }
    log_in(&buyer.api, &buyer.username, "secret").await.ok(201);
}
