//! Delivery addresses, and shipping, cancelling and refunding lines.

use std::sync::Arc;

use agora_frontends::payment::{PaymentClient, PaymentError};
use agora_proto::Cents;
use serde_json::{Value, json};

use crate::api::{User, address, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape, shared};
use crate::wait::{PAYMENT_TIMEOUTS, until};

/// Two of ten lamps at 12.50 are bought.
struct Order {
    seller: User,
    buyer: User,
    item: String,
    id: String,
}

impl Order {
    async fn place(cluster: &Arc<Cluster>) -> Order {
        let (seller, buyer) = (User::seller(cluster).await, User::buyer(cluster).await);
        let item = seller.sell(lamp(category())).await;
        Order { id: buyer.order(&item, 2).await, seller, buyer, item }
    }

    fn path(&self, action: &str) -> String {
        let Order { id, item, .. } = self;
        match action {
            "cancel" => format!("/purchases/{id}/lines/{item}/cancel"),
            _ => format!("/sales/{id}/{item}/{action}"),
        }
    }

    async fn purchase(&self) -> Value {
        self.buyer.api.get("/purchases").await.ok(200)["purchases"][0].clone()
    }

    async fn sales(&self, query: &str) -> Vec<Value> {
        self.seller.api.get(&format!("/sales{query}")).await.ok(200)["sales"].as_array().unwrap().clone()
    }

    /// Units on sale, sold, and purchased.
    async fn units(&self) -> [u64; 3] {
        let on_sale = self.seller.api.get("/items").await.ok(200)["items"][0]["quantity"].as_u64();
        let sold = self.seller.api.get("/rating").await.ok(200)["items_sold"].as_u64();
        let purchased = self.buyer.api.get("/purchases").await.ok(200)["items_purchased"].as_u64();
        [on_sale.unwrap_or(0), sold.unwrap(), purchased.unwrap()]
    }

    /// Asserts that the whole charge is paid back: not one more cent can be.
    async fn assert_repaid(&self) {
        let bank = bank(&self.buyer.cluster);
        until("it is paid back", async || self.purchase().await["lines"][0]["refund_pending"] != true).await;
        assert_eq!(self.purchase().await["refunded"], "25.00");
        assert_eq!(bank.refund(&self.id, &unique("probe"), Cents(1)).await, Ok(false));
    }
}

fn bank(cluster: &Cluster) -> PaymentClient {
    PaymentClient::new(format!("http://{}/", cluster.file.financial.members[0].address), PAYMENT_TIMEOUTS)
        .unwrap()
}

#[tokio::test]
async fn one_order_is_found_by_its_number_and_only_by_its_parties() {
    let (cluster, unknown) = (shared(), "00000000-0000-0000-0000-000000000001");
    let (earlier, other) = (Order::place(&cluster).await, Order::place(&cluster).await);
    let second = earlier.seller.sell(lamp(category())).await;
    earlier.buyer.add_to_cart(&second, 1).await;
    earlier.buyer.add_to_cart(&other.item, 1).await;
    let order = Order { id: earlier.buyer.order(&earlier.item, 1).await, ..earlier };
    let id = &order.id;

    assert_eq!(order.buyer.api.get(&format!("/purchases/{id}")).await.ok(200), order.purchase().await);
    let foreign = other.buyer.api.get(&format!("/purchases/{id}")).await;
    foreign.problem(404, "purchase_not_found");
    assert_eq!(foreign.body, other.buyer.api.get(&format!("/purchases/{unknown}")).await.body);
    order.buyer.api.get("/purchases/7").await.at_fault("purchase_id");

    order.seller.api.post(&order.path("ship"), json!({})).await.ok(200);
    let lines = order.sales(&format!("?purchase_id={id}")).await;
    assert_eq!(lines, order.sales("").await[..2]);
    let paid = order.sales(&format!("?purchase_id={id}&status=paid")).await;
    assert_eq!((paid.len(), &paid[0]["item_id"]), (1, &json!(second)));
    let first = order.seller.api.get(&format!("/sales?purchase_id={id}&limit=1")).await.ok(200);
    let cursor = first["next_cursor"].as_str().unwrap();
    assert_eq!(order.sales(&format!("?purchase_id={id}&cursor={cursor}")).await, lines[1..]);
    order.seller.api.get(&format!("/sales?cursor={cursor}")).await.at_fault("cursor");
    for id in [&other.id, unknown] {
        assert!(order.sales(&format!("?purchase_id={id}")).await.is_empty());
    }
    order.seller.api.get("/sales?purchase_id=7").await.at_fault("purchase_id");
}

#[tokio::test]
async fn an_order_is_shipped_and_then_refunded() {
    let order = Order::place(&shared()).await;
    let to_ship = order.sales("?status=paid").await;
    let purchase = order.purchase().await;
    assert_eq!((&purchase["refunded"], &purchase["details_recorded"]), (&json!("0.00"), &json!(true)));
    assert_eq!((&to_ship[0]["ship_to"], &order.purchase().await["ship_to"]), (&address(), &address()));

    let ship = order.seller.api.call("POST", &order.path("ship")).key("k").json(json!({"tracking": "DHL 1"}));
    for call in [ship.again(), ship] {
        assert_eq!(call.send().await.ok(200), json!({"status": "shipped"}));
    }
    let reused = order.seller.api.call("POST", &order.path("refund")).key("k").send().await;
    reused.problem(422, "idempotency_key_reused");
    let reused = order.seller.api.call("POST", "/items").key("k").json(lamp(category())).send().await;
    reused.problem(422, "idempotency_key_reused");
    assert_eq!((order.sales("?status=paid").await.len(), order.sales("?status=shipped").await.len()), (0, 1));
    order.buyer.api.post(&order.path("cancel"), json!({})).await.problem(409, "status_conflict");

    assert_eq!(order.seller.api.post(&order.path("refund"), json!({})).await.ok(200)["status"], "refunded");
    order.assert_repaid().await;
    let line = &order.purchase().await["lines"][0];
    assert_eq!((&line["status"], &line["tracking"]), (&json!("refunded"), &json!("DHL 1")));
    assert_eq!(order.units().await, [8, 2, 2]);
    order
        .seller
        .api
        .post(&order.path("refund"), json!({"restock": true}))
        .await
        .problem(409, "status_conflict");
}

#[tokio::test]
async fn a_seller_reads_one_sale_and_corrects_its_tracking_while_it_is_shipped() {
    let order = Order::place(&shared()).await;
    let (api, path) = (&order.seller.api, format!("/sales/{}/{}", order.id, order.item));
    let correct = |body| api.call("PATCH", &path).json(body);
    assert_eq!([api.get(&path).await.ok(200)], *order.sales("").await);
    correct(json!({"tracking": "DHL 2"})).send().await.problem(409, "status_conflict");
    api.post(&order.path("ship"), json!({"tracking": "DHL 1"})).await.ok(200);

    let first = correct(json!({"tracking": "DHL 2"})).key("k");
    let corrected = first.again().send().await.ok(200);
    assert_eq!((&corrected["tracking"], &corrected["ship_to"]), (&json!("DHL 2"), &address()));
    assert_eq!(order.purchase().await["lines"][0]["tracking"], "DHL 2");
    correct(json!({"tracking": "DHL 3"})).key("k").send().await.problem(422, "idempotency_key_reused");
    correct(json!({"tracking": ""})).send().await.ok(200);
    assert_eq!(first.send().await.ok(200).get("tracking"), None, "a late duplicate changes nothing");
    for body in [json!({}), json!({"tracking": 7}), json!({"tracking": "x".repeat(256)})] {
        correct(body).send().await.at_fault("tracking");
    }

    let stranger = User::seller(&order.seller.cluster).await.api;
    stranger.get(&path).await.problem(404, "purchase_not_found");
    stranger
        .call("PATCH", &path)
        .json(json!({"tracking": "x"}))
        .send()
        .await
        .problem(404, "purchase_not_found");
    api.get(&format!("/sales/{}/0-999999", order.id)).await.problem(404, "purchase_not_found");
}

#[tokio::test]
async fn cancelling_returns_stock_and_money_once() {
    let cluster = shared();
    let order = Order::place(&cluster).await;
    let elsewhere = order.buyer.log_in().await.api.at(&cluster.buyers[1]);
    for api in [&order.buyer.api, &elsewhere] {
        let answer = api.call("POST", &order.path("cancel")).key("k").send().await;
        assert_eq!((answer.ok(200), order.units().await), (json!({"status": "cancelled"}), [10, 0, 0]));
    }
    order.assert_repaid().await;
    for action in ["ship", "refund"] {
        order.seller.api.post(&order.path(action), json!({})).await.problem(409, "status_conflict");
    }
    assert_eq!(bank(&cluster).void(&order.id).await, Ok(false), "a void would pay it back again");
}

#[tokio::test]
async fn the_units_of_a_removed_item_do_not_come_back() {
    let order = Order::place(&shared()).await;
    order.seller.api.delete(&format!("/items/{}", order.item)).await.ok(204);
    order.seller.api.post(&order.path("refund"), json!({"restock": true})).await.ok(200);
    order.assert_repaid().await;
    assert_eq!(order.units().await, [0, 0, 0]);
}

#[tokio::test]
async fn of_a_racing_cancel_and_ship_one_wins() {
    let mut order = Order::place(&shared()).await;
    let mut shipped = 0;
    for _ in 0..4 {
        let (cancel, ship) = (order.path("cancel"), order.path("ship"));
        let (cancel, ship) =
            tokio::join!(order.buyer.api.post(&cancel, json!({})), order.seller.api.post(&ship, json!({})));
        let (won, lost) = if cancel.status == 200 { (cancel, ship) } else { (ship, cancel) };
        lost.problem(409, "status_conflict");
        let status = won.ok(200)["status"].clone();
        shipped += if status == "shipped" { 2 } else { 0 };
        assert_eq!(order.purchase().await["lines"][0]["status"], status);
        assert_eq!(order.units().await, [10 - shipped, shipped, shipped]);
        order.id = order.buyer.order(&order.item, 2).await;
    }
}

#[tokio::test]
async fn strangers_and_bad_input_change_nothing() {
    let cluster = shared();
    let order = Order::place(&cluster).await;
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    buyer.api.post(&order.path("cancel"), json!({})).await.problem(404, "purchase_not_found");
    for action in ["ship", "refund"] {
        seller.api.post(&order.path(action), json!({})).await.problem(404, "purchase_not_found");
    }
    let api = &order.seller.api;
    api.without_token().post(&order.path("ship"), json!({})).await.problem(401, "missing_token");
    api.post(&order.path("ship"), json!({"tracking": "x".repeat(256)})).await.at_fault("tracking");
    api.post(&order.path("refund"), json!({"restock": "yes"})).await.at_fault("restock");
    api.post(&order.path("refund"), json!({"amount": "1.00"})).await.at_fault("amount");
    api.post("/sales/x/1-1/ship", json!({})).await.at_fault("purchase_id");
    api.get("/sales?status=open").await.at_fault("status");
    assert_eq!(order.sales("?status=paid").await.len(), 1);

    buyer.add_to_cart(&order.item, 1).await;
    let secret = "Secret".repeat(50);
    for (field, value) in
        [("city", json!(" ")), ("street", json!(secret)), ("postal_code", json!(9)), ("zip", json!(""))]
    {
        let mut body = json!({"card": card()["card"], "ship_to": address()});
        body["ship_to"][field] = value;
        let answer = buyer.api.post("/purchases", body).await;
        answer.at_fault(&format!("ship_to.{field}"));
        assert!(!answer.body.to_string().contains("Secret"), "{answer:?}");
    }
    let mut body = json!({"card": card()["card"], "ship_to": address()});
    buyer.api.call("POST", "/purchases").key("k").json(body.clone()).send().await.ok(201);
    body["ship_to"]["city"] = "Paris".into();
    buyer
        .api
        .call("POST", "/purchases")
        .key("k")
        .json(body)
        .send()
        .await
        .problem(422, "idempotency_key_reused");
    for (_, name, _) in cluster.file.processes() {
        assert!(!cluster.logged(name).contains("Secret Lane"), "{name} logged an address");
    }
}

#[tokio::test]
async fn a_closed_account_keeps_its_address_only_until_shipping() {
    let order = Order::place(&shared()).await;
    order.buyer.api.post("/account/close", json!({"password": "secret"})).await.ok(204);
    assert_eq!(order.sales("").await[0]["ship_to"], address());
    order.seller.api.post(&order.path("ship"), json!({})).await.ok(200);
    assert_eq!(order.sales("").await[0].get("ship_to"), None);
}

#[tokio::test]
async fn soap_refunds_are_decided_once_and_never_exceed_the_charge() {
    let cluster = shared();
    let (order, bank) = (Order::place(&cluster).await, bank(&cluster));
    let [first, second, third] = [(); 3].map(|()| unique("refund"));
    for (id, cents, refunded) in
        [(&first, 2000, true), (&first, 2000, true), (&second, 501, false), (&third, 500, true)]
    {
        assert_eq!(bank.refund(&order.id, id, Cents(cents)).await, Ok(refunded), "{cents}");
    }
    assert!(matches!(bank.refund(&order.id, &first, Cents(1)).await, Err(PaymentError::Refused(_))));
    assert_eq!(bank.refund("unknown", &unique("refund"), Cents(1)).await, Ok(false));
}

#[tokio::test]
async fn feedback_can_need_a_purchase() {
    let cluster = Arc::new(Cluster::start(Shape::SMALL));
    let (mut file, order) = (cluster.file.clone(), Order::place(&cluster).await);
    file.shop.feedback_needs_purchase = true;
    cluster.rewrite(&file);
    cluster.kill("buyer-2");
    cluster.run("buyer-2");
    cluster.wait_for(&format!("{}/readyz", cluster.buyers[1]));
    let (path, stranger) = (format!("/items/{}/feedback", order.item), User::buyer(&cluster).await);
    let vote = async |user: &User, frontend: usize| {
        user.api.at(&cluster.buyers[frontend]).put(&path, json!({"vote": "up"})).await
    };
    vote(&stranger, 1).await.problem(403, "purchase_required");
    assert_eq!(vote(&order.buyer, 1).await.ok(200)["thumbs_up"], 1);
    assert_eq!(vote(&stranger, 0).await.ok(200)["thumbs_up"], 2);
    let second = Order { id: order.buyer.order(&order.item, 1).await, ..order };
    let purchases = second.buyer.api.get("/purchases").await.ok(200)["purchases"].clone();
    for (purchase, votes) in [(0, 2), (1, 1)] {
        let id = purchases[purchase]["purchase_id"].as_str().unwrap();
        let cancel = format!("/purchases/{id}/lines/{}/cancel", second.item);
        second.buyer.api.at(&cluster.buyers[1]).post(&cancel, json!({})).await.ok(200);
        assert_eq!(
            second.seller.api.get("/rating").await.ok(200)["thumbs_up"],
            votes,
            "the last line allows it"
        );
    }
    vote(&second.buyer, 1).await.problem(403, "purchase_required");
}

#[tokio::test]
async fn a_shop_takes_another_currency_only_until_it_has_an_item() {
    let cluster = Arc::new(Cluster::start(Shape::SMALL));
    let restart_in = |code| {
        let mut file = cluster.file.clone();
        file.shop.currency = agora_proto::Currency::from_code(code).unwrap();
        cluster.rewrite(&file);
        cluster.kill("buyer-2");
        cluster.run("buyer-2");
    };
    restart_in("EUR");
    cluster.wait_for(&format!("{}/readyz", cluster.buyers[1]));
    let order = Order::place(&cluster).await;
    let other = order.buyer.api.at(&cluster.buyers[1]).over_new_connections();
    restart_in("JPY");
    cluster.wait_for(&format!("{}/healthz", cluster.buyers[1]));
    let refusal = other.get("/purchases").await;
    refusal.problem(503, "unavailable");
    assert!(
        format!("{refusal:?}").contains("are in USD, but this frontend's cluster file says JPY"),
        "{refusal:?}"
    );
    restart_in("USD");
    cluster.wait_for(&format!("{}/readyz", cluster.buyers[1]));
    assert_eq!(other.get("/purchases").await.ok(200)["purchases"][0]["total"], "25.00");
}

#[tokio::test]
async fn the_saved_cart_can_be_read_from_another_session() {
    let order = Order::place(&shared()).await;
    let other = order.buyer.log_in().await;
    order.buyer.add_to_cart(&order.item, 3).await;
    let version = order.buyer.api.put("/saved-cart", json!({})).await.ok(200)["saved_version"].clone();
    let expected = json!({"lines": [{"item_id": order.item, "quantity": 3}], "saved_version": version});
    assert_eq!(other.api.get("/saved-cart").await.ok(200), expected);
}
