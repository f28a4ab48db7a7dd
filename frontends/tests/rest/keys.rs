//! Reuse of an idempotency key is detected across databases and scopes.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::api::{Api, Call, User, card, category, lamp, unique};
use crate::cluster::{Cluster, shared};
use crate::wait::until;

/// Claims for logins and logouts are best-effort, and are abandoned after this long.
const CLAIMED_WITHIN: Duration = Duration::from_millis(2_500);

/// Builds the requests of a user who may not exist yet.
struct TestUser {
    role: &'static str,
    username: String,
    /// Another seller's item.
    item: String,
}

impl TestUser {
    fn does(&self, what: &str, api: &Api) -> Call {
        let mut account = json!({"username": self.username, "password": "secret"});
        match what {
            "create" => {
                account["display_name"] = json!("Somebody");
                api.call("POST", &format!("/{}s", self.role)).json(account)
            }
            "log in" => api.call("POST", "/sessions").json(account),
            "log out" => api.call("DELETE", "/session"),
            "log out everywhere" => api.call("DELETE", "/sessions"),
            "add" => api.call("POST", "/cart/items").json(json!({"item_id": self.item, "quantity": 1})),
            "save" => api.call("PUT", "/saved-cart").json(json!({})),
            "buy" => api.call("POST", "/purchases").json(card()),
            "vote" => api.call("PUT", &format!("/items/{}/feedback", self.item)).json(json!({"vote": "up"})),
            "offer" => api.call("POST", "/items").json(lamp(category())),
            other => panic!("unknown call: {other}"),
        }
    }
}

/// Uses a key for `first`, and asserts that all other operations reject it. Repeats inconclusive runs.
async fn assert_single_use(cluster: &Arc<Cluster>, role: &'static str, first: &str, all: &[&str]) {
    let is_conclusive = async || check_single_use(cluster, role, first, all).await;
    until(&format!("the databases take the key of {role}: {first}"), is_conclusive).await;
}

/// Returns false if the key was accepted again after its claim may have been abandoned.
async fn check_single_use(cluster: &Arc<Cluster>, role: &'static str, first: &str, all: &[&str]) -> bool {
    let base = if role == "buyer" { &cluster.buyers[0] } else { &cluster.sellers[0] };
    let item = User::seller(cluster).await.sell(lamp(category())).await;
    let (api, key, user) = (Api::new(base), unique("key"), TestUser { role, username: unique(role), item });
    let in_time = Cell::new(true);
    let send_with_key = async |call: Call| {
        let began = Instant::now();
        let answer = call.key(&key).send().await;
        in_time.set(in_time.get() && began.elapsed() < CLAIMED_WITHIN);
        answer
    };
    let creation = user.does("create", &api);
    let created = if first == "create" { send_with_key(creation).await } else { creation.send().await };
    created.ok(201);
    let log_in = async || {
        let session = user.does("log in", &api).send().await.ok(201);
        api.with_token(session["token"].as_str().unwrap())
    };
    let (session, other) = (log_in().await, log_in().await);
    if role == "buyer" {
        user.does("add", &session).send().await.ok(200);
    }
    if first != "create" {
        let answer = send_with_key(user.does(first, &session)).await;
        assert!((200..300).contains(&answer.status), "{role}: {first}: {answer:?}");
    }
    for then in all.iter().filter(|then| **then != first && **then != "create") {
        let answer = send_with_key(user.does(then, &other)).await;
        if answer.status != 422 && !in_time.get() {
            return false;
        }
        assert_eq!(answer.status, 422, "{role}: {first}, then {then}: {answer:?}");
        answer.problem(422, "idempotency_key_reused");
    }
    // None of them had an effect: the session is valid, and nothing was added.
    let (path, rows) = if role == "buyer" { ("/cart", "lines") } else { ("/items", "items") };
    let rows = other.get(path).await.ok(200)[rows].as_array().unwrap().len();
    assert_eq!(rows, usize::from(first == "offer"), "{role}: {first}");
    true
}

#[tokio::test]
#[ignore = "slow"]
async fn a_key_cannot_be_reused_for_any_other_operation() {
    let cluster = shared();
    let buyers = ["create", "log in", "add", "save", "buy", "vote", "log out", "log out everywhere"];
    for first in buyers.into_iter().filter(|first| *first != "log out everywhere") {
        assert_single_use(&cluster, "buyer", first, &buyers).await;
    }
    let sellers = ["create", "log in", "offer", "log out", "log out everywhere"];
    for first in sellers.into_iter().filter(|first| *first != "log out everywhere") {
        assert_single_use(&cluster, "seller", first, &sellers).await;
    }
}
