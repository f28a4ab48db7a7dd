//! Accounts and sessions.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_runtime::Admission;
use futures::future::join_all;
use memchr::memmem;
use serde_json::json;
use uuid::Uuid;

use crate::api::{Api, User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape, shared};
use crate::wait::{eventually, until};

#[tokio::test]
async fn a_username_is_taken_once_for_each_role() {
    let cluster = shared();
    let (buyers, sellers) = (Api::new(&cluster.buyers[0]), Api::new(&cluster.sellers[0]));
    let account = json!({"username": unique("ada"), "password": "p", "display_name": "Ada"});
    assert!(buyers.post("/buyers", account.clone()).await.ok(201)["buyer_id"].is_u64());
    assert!(sellers.post("/sellers", account.clone()).await.ok(201)["seller_id"].is_u64());
    buyers.at(&cluster.buyers[1]).post("/buyers", account.clone()).await.problem(409, "username_taken");
    sellers.at(&cluster.sellers[1]).post("/sellers", account).await.problem(409, "username_taken");
}

#[tokio::test]
async fn a_wrong_password_and_an_unknown_user_get_the_same_answer() {
    let cluster = shared();
    let buyer = User::buyer(&cluster).await;
    let api = buyer.api.without_token();
    let wrong = api.post("/sessions", json!({"username": buyer.username, "password": "wrong"})).await;
    let unknown = api.post("/sessions", json!({"username": unique("nobody"), "password": "wrong"})).await;
    wrong.problem(401, "bad_credentials");
    unknown.problem(401, "bad_credentials");
    assert_eq!(wrong.body["detail"], unknown.body["detail"]);
}

#[tokio::test]
async fn a_session_is_valid_at_every_frontend_until_logout() {
    let cluster = shared();
    let seller = User::seller(&cluster).await;
    let other = seller.log_in().await;
    let elsewhere = seller.api.at(&cluster.sellers[1]);
    assert_eq!(elsewhere.get("/rating").await.ok(200)["seller_id"], seller.id);
    elsewhere.delete("/session").await.ok(204);
    seller.api.get("/rating").await.problem(401, "invalid_session");
    other.api.get("/rating").await.ok(200);
}

/// `100 Continue` shows that the frontend has processed the head.
#[tokio::test]
async fn a_change_whose_body_comes_after_the_logout_is_refused() {
    let cluster = shared();
    let seller = User::seller(&cluster).await;
    let body = lamp(1).to_string();
    let head = format!(
        "POST /v1/items HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {}\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n",
        token(&seller),
        body.len()
    );
    let mut stream = TcpStream::connect(cluster.file.seller[0].address.to_string()).unwrap();
    stream.write_all(head.as_bytes()).unwrap();
    let mut interim = [0; 25];
    stream.read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    seller.api.delete("/session").await.ok(204);
    stream.write_all(body.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 401 ") && answer.contains("invalid_session"), "{answer}");
}

#[tokio::test]
async fn a_logout_everywhere_ends_all_sessions_of_the_user_at_once() {
    let cluster = shared();
    let (buyer, other) = (User::buyer(&cluster).await, User::buyer(&cluster).await);
    let (phone, key) = (buyer.log_in().await.api.at(&cluster.buyers[1]), unique("key"));
    phone.get("/cart").await.ok(200);
    for _ in 0..2 {
        buyer.api.call("DELETE", "/sessions").key(&key).send().await.ok(204);
    }
    phone.get("/cart").await.problem(401, "invalid_session");
    buyer.api.get("/cart").await.problem(401, "invalid_session");
    other.api.get("/cart").await.ok(200);
    buyer.log_in().await.api.get("/cart").await.ok(200);
}

#[tokio::test]
async fn reading_in_a_session_costs_the_customer_database_no_write() {
    let cluster = Arc::new(Cluster::start(Shape { frontends: 1, ..Shape::SMALL }));
    let buyer = User::buyer(&cluster).await;
    let customers = cluster.customers();
    let status = async || customers.status(0, false).await.ok();
    let applied = async || eventually("the node tells its status", &status).await.applied;
    let began = Instant::now();
    let before = applied().await;
    for _ in 0..200 {
        buyer.api.get("/cart").await.ok(200);
    }
    let written = applied().await - before;
    // Only clock ticks and occasional session touches are written.
    assert!(written <= 2 + began.elapsed().as_secs(), "{written} writes in {:?}", began.elapsed());
}

#[tokio::test]
async fn login_returns_the_idle_timeout() {
    let cluster = shared();
    let buyer = User::buyer(&cluster).await;
    let login = json!({"username": buyer.username, "password": "secret"});
    let session = buyer.api.without_token().post("/sessions", login).await.ok(201);
    assert_eq!(session["idle_timeout_s"], 300);
    assert_eq!(session["buyer_id"], buyer.id);
    assert!(uuid::Uuid::parse_str(session["token"].as_str().unwrap()).is_ok());
}

#[tokio::test]
async fn authentication_errors_take_precedence() {
    let cluster = shared();
    let (buyer, seller) = (User::buyer(&cluster).await, User::seller(&cluster).await);
    let of_sellers = "GET /rating, GET /sellers/1/rating, POST /items, GET /items, PATCH /items/1-1, POST /items/1-1/units, \
                      DELETE /items/1-1, DELETE /session, GET /items?limit=0, DELETE /items/nonsense";
    let of_buyers = "GET /items, GET /items/1-1, GET /cart, POST /cart/items, DELETE /cart/items/1-1, PUT /saved-cart, \
                     DELETE /cart, POST /purchases, GET /purchases, PUT /items/1-1/feedback, GET /sellers/1/rating, \
                     DELETE /session, GET /items?limit=0, GET /items/nonsense";
    for (own, foreign, operations) in [(&seller, &buyer, of_sellers), (&buyer, &seller, of_buyers)] {
        let foreign_token = own.api.with_token(&token(foreign));
        for operation in operations.split(", ") {
            let (method, path) = operation.trim().split_once(' ').unwrap();
            own.api.without_token().call(method, path).send().await.problem(401, "missing_token");
            let unknown = own.api.with_token(&uuid::Uuid::new_v4().to_string());
            unknown.call(method, path).send().await.problem(401, "invalid_session");
            own.api.with_token("nonsense").call(method, path).send().await.problem(401, "invalid_session");
            foreign_token.call(method, path).send().await.problem(403, "wrong_role");
        }
    }
    // None of these calls with the other's token has ended the session.
    buyer.api.get("/cart").await.ok(200);
    seller.api.get("/rating").await.ok(200);
}

fn token(user: &User) -> String {
    user.api.token().unwrap().to_owned()
}

#[tokio::test]
async fn account_creation_and_login_are_idempotent_across_frontends() {
    let cluster = shared();
    let (here, there) = (Api::new(&cluster.sellers[0]), Api::new(&cluster.sellers[1]));
    let account = json!({"username": unique("eva"), "password": "secret", "display_name": "Eva"});
    let key = unique("key");
    let first = here.call("POST", "/sellers").key(&key).json(account.clone()).send().await.ok(201);
    let again = there.call("POST", "/sellers").key(&key).json(account.clone()).send().await.ok(201);
    assert_eq!(first, again);
    for (field, value) in [("username", "other"), ("password", "other"), ("display_name", "other")] {
        let mut changed = account.clone();
        changed[field] = json!(value);
        let answer = there.call("POST", "/sellers").key(&key).json(changed).send().await;
        answer.problem(422, "idempotency_key_reused");
    }
    let login = json!({"username": account["username"], "password": "secret"});
    let key = unique("key");
    let first = here.call("POST", "/sessions").key(&key).json(login.clone()).send().await.ok(201);
    let again = there.call("POST", "/sessions").key(&key).json(login.clone()).send().await.ok(201);
    assert_eq!(first, again);
    let other = here.call("POST", "/sessions").key(&unique("key")).json(login.clone()).send().await.ok(201);
    assert_ne!(first["token"], other["token"]);
    let wrong = json!({"username": account["username"], "password": "wrong"});
    there.call("POST", "/sessions").key(&key).json(wrong).send().await.problem(401, "bad_credentials");
}

#[tokio::test]
async fn a_logout_is_replayed_only_for_its_key() {
    let cluster = shared();
    let buyer = User::buyer(&cluster).await;
    let key = unique("key");
    buyer.api.call("DELETE", "/session").key(&key).send().await.ok(204);
    buyer.api.at(&cluster.buyers[1]).call("DELETE", "/session").key(&key).send().await.ok(204);
    buyer.api.call("DELETE", "/session").key(&unique("key")).send().await.problem(401, "invalid_session");
    buyer.api.delete("/session").await.problem(401, "invalid_session");
}

#[tokio::test]
async fn a_logout_without_a_session_leaves_a_sellers_key_free() {
    let cluster = shared();
    let (seller, key) = (User::seller(&cluster).await, unique("key"));
    // Puts the session into the frontend's cache.
    seller.api.get("/rating").await.ok(200);
    seller.api.delete("/session").await.ok(204);
    seller.api.call("DELETE", "/session").key(&key).send().await.problem(401, "invalid_session");
    let again = seller.log_in().await;
    let item = lamp(crate::api::category());
    again.api.call("POST", "/items").key(&key).json(item).send().await.ok(201);
}

#[tokio::test]
async fn a_logout_with_a_stale_cached_session_leaves_key_claims_unchanged() {
    let cluster = shared();
    let (seller, free, used) = (User::seller(&cluster).await, unique("free"), unique("used"));
    let item = lamp(category());
    let list = |key: &str| seller.api.call("POST", "/items").key(key).json(item.clone());
    let first = list(&used).send().await.ok(201);
    for key in [&used, &free] {
        let session = seller.log_in().await.api.at(&cluster.sellers[0]);
        session.get("/rating").await.ok(200);
        session.call("DELETE", "/session").key(&used).send().await.problem(422, "idempotency_key_reused");
        session.at(&cluster.sellers[1]).delete("/session").await.ok(204);
        session.call("DELETE", "/session").key(key).send().await.problem(401, "invalid_session");
    }
    assert_eq!(list(&used).send().await.ok(201), first);
    let again = list(&free).send().await;
    assert!(again.status < 300, "{again:?}");
}

#[tokio::test]
async fn a_key_with_a_purpose_prefix_works_only_for_that_operation() {
    let cluster = shared();
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let feedback = format!("/items/{}/feedback", seller.sell(lamp(category())).await);
    let vote = |vote: &str| buyer.api.call("PUT", &feedback).json(json!({"vote": vote}));
    let login = json!({"username": seller.username, "password": "secret"});
    let log_in =
        |frontend: usize| Api::new(&cluster.sellers[frontend]).call("POST", "/sessions").json(login.clone());
    let log_out = |frontend: usize, path| seller.api.at(&cluster.sellers[frontend]).call("DELETE", path);
    let keys = ["agora.login.1", "agora.logout.1", "agora.feedback.1"];
    let [for_login, for_logout, for_feedback] = keys;
    for key in keys {
        let others = [
            (key != for_login).then(|| log_in(0)),
            (key != for_logout).then(|| log_out(0, "/session")),
            (key != for_feedback).then(|| vote("up")),
            Some(seller.api.call("POST", "/items").json(lamp(category()))),
            Some(buyer.api.call("DELETE", "/cart")),
            Some(log_out(0, "/sessions")),
        ];
        for call in others.into_iter().flatten() {
            call.key(key).send().await.problem(422, "idempotency_key_reused");
        }
    }

    let first = vote("up").key(for_feedback).send().await.ok(200);
    vote("down").key(for_feedback).send().await.problem(422, "idempotency_key_reused");
    assert_ne!(vote("down").send().await.ok(200), first);
    assert_eq!(vote("up").key(for_feedback).send().await.ok(200), first);
    buyer.api.at(&cluster.buyers[1]).call("DELETE", "/session").key(for_logout).send().await.ok(204);
    vote("up").key("agora.feedback.2").send().await.problem(401, "invalid_session");

    assert_eq!(log_in(0).key(for_login).send().await.ok(201), log_in(1).key(for_login).send().await.ok(201));
    for frontend in [0, 0, 1] {
        log_out(frontend, "/session").key(for_logout).send().await.ok(204);
    }
    log_out(0, "/session").key("agora.logout.2").send().await.problem(401, "invalid_session");
}

#[tokio::test]
async fn two_users_may_use_the_same_key() {
    let cluster = shared();
    let (one, other) = (User::seller(&cluster).await, User::seller(&cluster).await);
    let category = crate::api::category();
    let first = one.api.call("POST", "/items").key("shared").json(lamp(category)).send().await.ok(201);
    let second = other.api.call("POST", "/items").key("shared").json(lamp(category)).send().await.ok(201);
    assert_ne!(first["item_id"], second["item_id"]);
}

#[tokio::test]
async fn two_users_may_log_in_with_the_same_key_and_get_sessions_of_their_own() {
    let cluster = shared();
    let (one, other) = (User::buyer(&cluster).await, User::buyer(&cluster).await);
    let log_in = async |user: &User| {
        let login = json!({"username": user.username, "password": "secret"});
        let call = user.api.without_token().call("POST", "/sessions").key("1").json(login);
        call.send().await.ok(201)
    };
    let (ours, theirs) = (log_in(&one).await, log_in(&other).await);
    assert_eq!((&ours["buyer_id"], &theirs["buyer_id"]), (&json!(one.id), &json!(other.id)));
    assert_ne!(ours["token"], theirs["token"]);
    assert_eq!(log_in(&one).await, ours);
}

#[tokio::test]
async fn queueing_for_a_hash_does_not_use_up_the_database_timeout() {
    const AT_ONCE: usize = 50;
    const ANSWER_WITHIN_MS: u64 = 200;
    let admission =
        || Admission { password_hashes: 1, answer_within_ms: ANSWER_WITHIN_MS, ..Admission::default() };
    let cluster = Cluster::start(Shape { admission, frontends: 1, ..Shape::SMALL });
    let api = Api::new(&cluster.buyers[0]);
    let is_created_late = async |began: Instant| {
        let account = json!({"username": unique("patient"), "password": "p", "display_name": "P"});
        let answer = api.post("/buyers", account).await;
        // The queue and the database call have their own bounds, which some requests may exceed.
        assert!([201, 503, 504].contains(&answer.status), "{answer:?}");
        answer.status == 201 && began.elapsed() > Duration::from_millis(ANSWER_WITHIN_MS)
    };
    until("an account is created after a long wait", async || {
        let began = Instant::now();
        join_all((0..AT_ONCE).map(|_| is_created_late(began))).await.contains(&true)
    })
    .await;
}

#[tokio::test]
async fn no_secret_gets_into_a_log_or_a_data_directory() {
    const CARD: &str = "4111111111111111";
    let cluster = shared();
    let api = Api::new(&cluster.buyers[0]);
    let (username, password) = (unique("quiet"), unique("password-of-the-quiet"));
    let account = json!({"username": username, "password": password, "display_name": "Q"});
    api.post("/buyers", account).await.ok(201);
    let session = api.post("/sessions", json!({"username": username, "password": password})).await.ok(201);
    let token = session["token"].as_str().unwrap();
    api.with_token(token).post("/purchases", crate::api::card()).await.problem(409, "cart_empty");
    for (_, name, _) in cluster.file.processes() {
        let log = cluster.logged(name);
        for secret in [&password, token, CARD] {
            assert!(!log.contains(secret), "{name} has logged a secret");
        }
    }
    let data = bytes_below(&cluster.file.data);
    let is_kept = |what: &[u8]| memmem::find(&data, what).is_some();
    assert!(is_kept(username.as_bytes()), "accounts are kept somewhere else");
    let parsed = Uuid::parse_str(token).unwrap();
    let forms = [token.as_bytes(), parsed.simple().to_string().as_bytes(), parsed.as_bytes()].map(is_kept);
    assert_eq!((is_kept(password.as_bytes()), forms, is_kept(CARD.as_bytes())), (false, [false; 3], false));
}

/// The contents of all files under a directory. Files may be replaced during the scan.
fn bytes_below(directory: &Path) -> Vec<u8> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let read = |path: PathBuf| {
        if path.is_dir() { bytes_below(&path) } else { std::fs::read(path).unwrap_or_default() }
    };
    entries.flat_map(read).collect()
}

#[tokio::test]
async fn a_cached_session_cannot_mutate_after_a_logout_elsewhere() {
    let cluster = shared();
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = seller.sell(lamp(category())).await;
    let (one, vote) = (json!({"item_id": item, "quantity": 1}), json!({"vote": "up"}));
    let feedback = format!("/items/{item}/feedback");
    for (method, path, body) in [
        ("PUT", feedback.as_str(), &vote),
        ("POST", "/cart/items", &one),
        ("POST", "/cart/items", &json!({"item_id": item, "quantity": 0})),
        ("POST", "/purchases", &card()),
        ("PUT", "/saved-cart", &json!({})),
        ("DELETE", "/cart", &json!({})),
        ("DELETE", "/session", &json!({})),
    ] {
        for key in [None, Some(unique("k"))] {
            let session = buyer.log_in().await.api.at(&cluster.buyers[0]);
            session.call("POST", "/cart/items").json(one.clone()).send().await.ok(200);
            session.get("/cart").await.ok(200);
            session.at(&cluster.buyers[1]).delete("/session").await.ok(204);
            let call = session.call(method, path).json(body.clone());
            let call = if let Some(key) = &key { call.key(key) } else { call };
            let answer = call.send().await;
            assert_eq!(answer.status, 401, "{method} {path} with {key:?}: {answer:?}");
            answer.problem(401, "invalid_session");
        }
    }
    assert_eq!(buyer.api.get(&format!("/items/{item}")).await.ok(200)["thumbs_up"], 0);
    assert_eq!(buyer.api.get("/purchases").await.ok(200)["purchases"], json!([]));
}
