//! Purchases, carts and orders across the loss of a whole store.

use std::sync::Arc;

use agora_net::{Dialer, HostPort};
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{DescribeRequest, RecoverRequest};
use serde_json::json;

use super::audit;
use super::points::{ANY, Points};
use crate::api::{User, card, category, lamp};
use crate::cluster::{Cluster, Shape};
use crate::wait::until;

/// Restarts a lone node on an empty directory, and waits until this server's `/readyz` says that it is foreign.
async fn empty(cluster: &Cluster, name: &str, server: &str) {
    cluster.kill(name);
    std::fs::remove_dir_all(cluster.file.data_of(name)).unwrap();
    cluster.run(name);
    until("it is reported", async || match reqwest::get(format!("{server}/readyz")).await {
        Ok(response) => response.status() == 503 && response.text().await.unwrap().contains("agora recover"),
        Err(_) => false,
    })
    .await;
}

async fn accept_loss(cluster: &Cluster, node: &HostPort) {
    let mut client = ShopClient::new(Dialer::default().connect_lazy(&node.endpoint().unwrap()));
    let group = client.describe(DescribeRequest::default()).await.unwrap().into_inner().group;
    until("it is recovered", async || {
        client.clone().recover(RecoverRequest { group, ..Default::default() }).await.is_ok()
    })
    .await;
    cluster.wait_for(&format!("{}/readyz", cluster.buyers[0]));
}

async fn start() -> (Arc<Cluster>, Points, String) {
    let points = Points::listen().await;
    let cluster = Arc::new(Cluster::start(Shape { crash_points: Some(points.address), ..Shape::SMALL }));
    let financial = format!("http://{}", cluster.file.financial.members[0].address);
    (cluster, points, financial)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loss_of_the_product_database_costs_no_buyer_money() {
    let (cluster, points, financial) = start().await;
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let (item, api) = (seller.sell(lamp(category())).await, buyer.api.at(&cluster.buyers[0]));
    let buy = |key: &str| api.call("POST", "/purchases").key(key).json(card());
    buyer.add_to_cart(&item, 1).await;
    let made = buy("made").send().await.ok(201);
    let cancel = format!("/purchases/{}/lines/{item}/cancel", made["purchase_id"].as_str().unwrap());
    buyer.add_to_cart(&item, 1).await;
    points.arm("authorized", ANY);
    tokio::spawn(api.at(&cluster.buyers[1]).call("POST", "/purchases").key("paid").json(card()).attempt());
    let _paid = points.held("authorized", ANY).await;
    cluster.kill("buyer-2");

    empty(&cluster, "product-1", &cluster.buyers[0]).await;
    let remove = || api.call("DELETE", &format!("/cart/items/{item}"));
    for call in [buy("new"), api.call("POST", &cancel), remove(), api.call("GET", "/cart")] {
        let refused = call.attempt().await.unwrap();
        refused.problem(503, "unavailable");
        assert!(refused.body["service"].is_null(), "{}", refused.body);
    }
    assert_eq!(buy("made").send().await.ok(201), made);
    cluster.run("buyer-2");
    cluster.wait_for(&format!("{}/healthz", cluster.buyers[1]));
    api.at(&cluster.buyers[1]).get("/purchases").await.ok(200);

    accept_loss(&cluster, &cluster.file.product[0].address).await;
    buy("paid").send().await.problem(409, "insufficient_stock");
    assert_eq!(api.get("/cart").await.ok(200)["total"], "0.00");
    remove().send().await.ok(200);
    api.post(&cancel, json!({})).await.ok(200);
    until("all money is back", async || {
        let totals = audit::ledger(&financial).await;
        totals["charged"] == totals["refunded"]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_that_outlives_its_purchase_voids_it_and_an_emptied_ledger_is_not_ready() {
    let (cluster, points, financial) = start().await;
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let item = seller.sell(lamp(category())).await;
    buyer.add_to_cart(&item, 1).await;
    points.arm("authorized", ANY);
    tokio::spawn(buyer.api.at(&cluster.buyers[0]).call("POST", "/purchases").json(card()).attempt());
    let paid = points.held("authorized", ANY).await;
    points.disarm("authorized", ANY);
    empty(&cluster, "customer-1", &cluster.buyers[0]).await;
    accept_loss(&cluster, &cluster.file.customer[0].address).await;
    drop(paid);
    until("it is voided", async || audit::ledger(&financial).await["charged"]["count"] == 0).await;

    let metrics = async || reqwest::get(format!("{financial}/metrics")).await.unwrap().text().await.unwrap();
    assert!(metrics().await.contains("\nagora_financial_accepts_payments 1\n"));
    let buyer = User::buyer(&cluster).await;
    buyer.add_to_cart(&item, 1).await;
    empty(&cluster, "financial", &financial).await;
    assert!(metrics().await.contains("\nagora_financial_accepts_payments 0\n"));
    until("the frontend knows", async || cluster.logged("buyer-1").contains("the ledger is not the shop's"))
        .await;
    let refused =
        buyer.api.at(&cluster.buyers[0]).call("POST", "/purchases").json(card()).attempt().await.unwrap();
    refused.problem(503, "unavailable");
    assert_eq!(refused.body["service"], "financial");
    assert!(refused.body["detail"].as_str().unwrap().ends_with("nothing happened"), "{}", refused.body);
}
