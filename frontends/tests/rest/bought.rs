//! An order records what was bought, and sellers find their own items.

use agora_proto::limits::{CART_LINES, IMAGE_URL_CHARS, TITLE_CHARS};
use serde_json::{Value, json};

use crate::api::{User, card, category, lamp};
use crate::cluster::shared;

const FIELDS: [&str; 3] = ["title", "sku", "image_url"];

fn item(category: u32, details: &Value) -> Value {
    let mut item = lamp(category);
    item.as_object_mut().unwrap().extend(details.as_object().unwrap().clone());
    item
}

/// The details of each of these lines, by SKU.
fn details(lines: &Value) -> Vec<Value> {
    let of = |line: &Value| {
        FIELDS.into_iter().filter_map(|field| Some((field, line.get(field)?.clone()))).collect()
    };
    let mut details: Vec<Value> = lines.as_array().unwrap().iter().map(of).collect();
    details.sort_by_key(|it| it["sku"].as_str().map(str::to_owned));
    details
}

/// Buys the items, renames them all, removes the last, and checks every view of the order.
async fn assert_kept(bought: Vec<Value>) {
    let (cluster, category) = (shared(), category());
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let mut paths = Vec::new();
    for details in &bought {
        let id = seller.sell(item(category, details)).await;
        buyer.add_to_cart(&id, 1).await;
        paths.push(format!("/items/{id}"));
    }
    let purchase = buyer.api.call("POST", "/purchases").key("k").json(card());
    let made = purchase.again().send().await.ok(201);
    for path in paths.iter().take(3) {
        let spoon = json!({"title": "Plastic spoon", "sku": "SPOON", "image_url": "/spoon.png"});
        seller.api.call("PATCH", path).json(spoon).send().await.ok(200);
    }
    seller.api.delete(paths.last().unwrap()).await.ok(204);

    assert_eq!(details(&made["lines"]), bought);
    assert_eq!(purchase.send().await.ok(201), made);
    assert_eq!(details(&buyer.api.get("/purchases").await.ok(200)["purchases"][0]["lines"]), bought);
    assert_eq!(details(&seller.api.get("/sales?limit=100").await.ok(200)["sales"]), bought);
    let events = details(&seller.api.get("/events?limit=100").await.ok(200)["events"]);
    assert!(
        events
            .iter()
            .map(|it| (&it["title"], &it["sku"]))
            .eq(bought.iter().map(|it| (&it["title"], &it["sku"])))
    );
}

#[tokio::test]
async fn an_order_keeps_what_was_bought_when_its_items_are_changed_or_removed() {
    let coat = |size| json!({"title": format!("Coat, {size}"), "sku": format!("C-{size}"), "image_url": "/coat.png"});
    assert_kept(vec![json!({}), coat(44), coat(46)]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn so_does_the_largest_cart() {
    let (title, image_url) = ("🦀".repeat(TITLE_CHARS), format!("/{}", "🦀".repeat(IMAGE_URL_CHARS - 1)));
    let details = |line| json!({"title": title, "sku": format!("{line:03}"), "image_url": image_url});
    assert_kept((0..CART_LINES).map(details).collect()).await;
}

#[tokio::test]
async fn a_seller_searches_and_gets_only_their_own_items() {
    let (cluster, category) = (shared(), category());
    let (seller, other) = (User::seller(&cluster).await, User::seller(&cluster).await);
    let mill = |sku| item(category, &json!({"title": "Salt & pepper mill", "sku": sku, "quantity": 0}));
    let ids = [seller.sell(mill("A")).await, seller.sell(lamp(category)).await, seller.sell(mill("B")).await];
    other.sell(mill("A")).await;

    let first = seller.api.get("/items?q=salt+and+pepper&limit=1").await.ok(200);
    let cursor = first["next_cursor"].as_str().unwrap();
    let second = seller.api.get(&format!("/items?q=salt+and+pepper&cursor={cursor}")).await.ok(200);
    let path = |at: usize| format!("/items/{}", ids[at]);
    assert_eq!(first["items"], json!([seller.api.get(&path(0)).await.ok(200)]));
    assert_eq!(second, json!({"items": [seller.api.get(&path(2)).await.ok(200)], "next_cursor": null}));
    seller.api.get(&format!("/items?q=lamp&cursor={cursor}")).await.at_fault("cursor");
    seller.api.get(&format!("/items?q={}", "x".repeat(129))).await.at_fault("q");
    other.api.get(&path(0)).await.problem(403, "not_owner");
    seller.api.delete(&path(0)).await.ok(204);
    seller.api.get(&path(0)).await.problem(404, "item_not_found");
}
