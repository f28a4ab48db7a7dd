//! A purchase that expects the cart that was shown.

use std::sync::Arc;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::api::{User, card, category, lamp};
use crate::cluster::{Cluster, Shape, shared};

/// A buyer with one unit each of two lamps that cost the same, and a third such lamp.
async fn with_cart() -> (User, [String; 3]) {
    let cluster = shared();
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let items = [
        seller.sell(lamp(category())).await,
        seller.sell(lamp(category())).await,
        seller.sell(lamp(category())).await,
    ];
    buyer.add_to_cart(&items[0], 1).await;
    buyer.add_to_cart(&items[1], 1).await;
    (buyer, items)
}

async fn payment_for_shown_cart(buyer: &User) -> Value {
    let cart = buyer.api.get("/cart").await.ok(200);
    let lines = cart["lines"].as_array().unwrap().iter();
    let lines =
        Vec::from_iter(lines.map(|line| json!({"item_id": line["item_id"], "quantity": line["quantity"]})));
    json!({"card": card()["card"], "expected_total": cart["total"], "expected_lines": lines,
           "expected_saved_version": cart["saved_version"]})
}

async fn purchases(buyer: &User) -> usize {
    buyer.api.get("/purchases").await.ok(200)["purchases"].as_array().unwrap().len()
}

#[tokio::test]
async fn an_item_that_was_swapped_for_one_of_the_same_price_is_not_bought() {
    let (buyer, [_, shown, other]) = with_cart().await;
    let stale = payment_for_shown_cart(&buyer).await;
    buyer.api.delete(&format!("/cart/items/{shown}")).await.ok(200);
    buyer.add_to_cart(&other, 1).await;
    buyer.api.post("/purchases", stale).await.problem(409, "cart_changed");
    for item in [shown, other] {
        assert_eq!(buyer.api.get(&format!("/items/{item}")).await.ok(200)["quantity"], 10);
    }

    let mut payment = payment_for_shown_cart(&buyer).await;
    let pay = async |payment: &Value| {
        buyer.api.call("POST", "/purchases").key("k").json(payment.clone()).send().await
    };
    let bought = pay(&payment).await.ok(201);
    payment["expected_lines"].as_array_mut().unwrap().reverse();
    assert_eq!(pay(&payment).await.ok(201), bought, "a retry, in another order and with an empty cart");
    for (field, value) in
        [("expected_lines", json!([])), ("expected_lines", json!(null)), ("expected_saved_version", json!(1))]
    {
        let mut another = payment.clone();
        another[field] = value;
        pay(&another).await.problem(422, "idempotency_key_reused");
    }
    assert_eq!(purchases(&buyer).await, 1);
}

/// The frontend still believes in the session, and the request names the lines, so it could reserve too early.
#[tokio::test]
async fn a_session_that_logged_out_elsewhere_reserves_nothing() {
    let (buyer, [item, ..]) = with_cart().await;
    buyer.api.put("/saved-cart", json!({})).await.ok(200);
    let payment = payment_for_shown_cart(&buyer).await;
    let pay =
        async |user: &User| user.api.call("POST", "/purchases").key("k").json(payment.clone()).send().await;
    buyer.api.at(&buyer.cluster.buyers[1]).delete("/session").await.ok(204);
    assert_eq!(pay(&buyer).await.status, 401);
    let buyer = buyer.log_in().await;
    assert_eq!(buyer.api.get(&format!("/items/{item}")).await.ok(200)["quantity"], 10);
    // A hold that was made and released would have left a tombstone under this key's purchase id.
    pay(&buyer).await.ok(201);
}

#[tokio::test]
async fn of_devices_that_pay_for_one_saved_cart_one_buys_it() {
    let (buyer, _) = with_cart().await;
    buyer.api.put("/saved-cart", json!({})).await.ok(200);
    let payment = payment_for_shown_cart(&buyer).await;
    let mut devices = Vec::new();
    for frontend in buyer.cluster.buyers.iter().cycle().take(4) {
        devices.push(buyer.log_in().await.api.at(frontend));
    }
    let mut answers = join_all(devices.iter().map(|device| device.post("/purchases", payment.clone()))).await;
    answers.push(buyer.api.post("/purchases", payment).await);
    answers.sort_by_key(|answer| answer.status);
    answers.remove(0).ok(201);
    answers.iter().for_each(|answer| answer.problem(409, "saved_cart_conflict"));
    assert_eq!(purchases(&buyer).await, 1);
}

#[tokio::test]
async fn a_quote_buys_only_what_its_cart_showed() {
    let cluster = shared();
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let items = [seller.sell(lamp(category())).await, seller.sell(lamp(category())).await];
    let edit = async |index: usize, body| {
        seller.api.call("PATCH", &format!("/items/{}", items[index])).json(body).send().await.ok(200)
    };
    let quoted =
        async || json!({"card": card()["card"], "quote": buyer.api.get("/cart").await.ok(200)["quote"]});
    for (index, item) in items.iter().enumerate() {
        edit(index, json!({"price": "10.00"})).await;
        buyer.add_to_cart(item, 1).await;
    }
    let stale = quoted().await;
    edit(0, json!({"price": "15.00"})).await;
    edit(1, json!({"price": "5.00"})).await;
    buyer.api.post("/purchases", stale).await.problem(409, "price_changed");
    let edits =
        json!([{"name": "Shard"}, {"condition": "used"}, {"title": "A shard"}, {"image_url": "/shard.png"}]);
    for change in edits.as_array().unwrap() {
        let stale = quoted().await;
        edit(0, change.clone()).await;
        buyer.api.post("/purchases", stale).await.problem(409, "price_changed");
    }
    let stale = quoted().await;
    buyer.add_to_cart(&items[1], 1).await;
    buyer.api.post("/purchases", stale).await.problem(409, "price_changed");
    assert_eq!(buyer.api.get(&format!("/items/{}", items[0])).await.ok(200)["quantity"], 10);
    assert_eq!(purchases(&buyer).await, 0);

    let payment = quoted().await;
    edit(0, json!({"description": "No cart shows this.", "keywords": ["other"]})).await;
    seller.api.post(&format!("/items/{}/units", items[0]), json!({"delta": -3})).await.ok(200);
    let pay =
        async |payment| buyer.api.call("POST", "/purchases").key("k").json(payment).send().await.ok(201);
    let bought = pay(payment).await;
    assert_eq!(bought["total"], "25.00");
    assert_eq!(pay(quoted().await).await, bought, "a retry after another look at the cart");
}

#[tokio::test]
async fn of_devices_with_one_quote_one_buys_if_the_cart_was_saved() {
    let (buyer, [item, ..]) = with_cart().await;
    let quoted = async |user: &User| json!({"card": card()["card"], "quote": user.api.get("/cart").await.ok(200)["quote"]});
    let other = buyer.log_in().await;
    other.add_to_cart(&item, 1).await;
    let unsaved = quoted(&buyer).await;
    other.api.post("/purchases", quoted(&other).await).await.ok(201);
    buyer.api.post("/purchases", unsaved).await.ok(201);

    buyer.add_to_cart(&item, 1).await;
    buyer.api.put("/saved-cart", json!({})).await.ok(200);
    let (other, payment) = (buyer.log_in().await, quoted(&buyer).await);
    buyer.api.post("/purchases", payment.clone()).await.ok(201);
    other.api.post("/purchases", payment).await.problem(409, "saved_cart_conflict");
    // Neither a first look after the purchase nor a further line makes the copy new.
    other.add_to_cart(&item, 1).await;
    other.api.post("/purchases", quoted(&other).await).await.problem(409, "saved_cart_conflict");
    assert_eq!(purchases(&buyer).await, 3);

    other.api.delete(&format!("/cart/items/{item}")).await.ok(200);
    other.add_to_cart(&item, 1).await;
    other.api.post("/purchases", quoted(&other).await).await.ok(201);
}

#[tokio::test]
async fn before_the_databases_know_quotes_only_the_named_parts_of_a_cart_are_checked() {
    let cluster = Arc::new(Cluster::start(Shape { max_cluster_version: Some(12), ..Shape::SMALL }));
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = seller.sell(lamp(category())).await;
    let quote = buyer.add_to_cart(&item, 1).await["quote"].clone();
    let bare = json!({"card": card()["card"], "quote": quote});
    buyer.api.post("/purchases", bare).await.problem(503, "unavailable");
    let mut payment = payment_for_shown_cart(&buyer).await;
    payment["quote"] = quote;
    let mut stale = payment.clone();
    stale["expected_total"] = json!("1.00");
    buyer.api.post("/purchases", stale).await.problem(409, "price_changed");
    buyer.api.post("/purchases", payment).await.ok(201);
}

#[tokio::test]
async fn malformed_expectations_name_their_field() {
    let (buyer, _) = with_cart().await;
    let line = json!({"item_id": "3-1", "quantity": 1});
    let too_many =
        Vec::from_iter((1..=101).map(|number| json!({"item_id": format!("3-{number}"), "quantity": 1})));
    let lines = json!([line, [line, line], too_many, [{"item_id": "3-1"}], [{"item_id": "x", "quantity": 1}],
        [{"item_id": "3-1", "quantity": 0}], [{"item_id": "3-1", "quantity": 1, "price": "1.00"}]]);
    for (field, values) in [
        ("expected_lines", lines),
        ("expected_saved_version", json!([-1, "1", 1.5])),
        ("quote", json!([1, "", "1-ab"])),
    ] {
        for value in values.as_array().unwrap() {
            buyer.api.post("/purchases", json!({"card": card()["card"], field: value})).await.at_fault(field);
        }
    }
    assert_eq!(purchases(&buyer).await, 0);
}
