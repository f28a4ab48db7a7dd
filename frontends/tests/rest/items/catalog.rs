//! Item details, category names, sorting and the public catalog.

use serde_json::{Value, json};

use crate::api::{Api, User, category, lamp, unique};
use crate::cluster::{Cluster, Shape, shared};

fn with(mut item: Value, fields: Value) -> Value {
    item.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    item
}

fn in_category_named(name: &str) -> Value {
    let mut item = with(lamp(0), json!({"category_name": name}));
    item.as_object_mut().unwrap().remove("category");
    item
}

#[tokio::test]
async fn details_are_shown_kept_by_other_edits_and_cleared() {
    let (cluster, category) = (shared(), category());
    let (seller, buyer) = tokio::join!(User::seller(&cluster), User::buyer(&cluster));
    let details = json!({"sku": "LM300C", "title": "Brass desk lamp", "description": "Warm.\n\t<b>Bright</b>",
        "tags": ["art deco"], "image_url": "https://example.com/a.jpg"});
    let id = seller.sell(with(lamp(category), details.clone())).await;
    let path = format!("/items/{id}");
    let shown = buyer.api.get(&path).await.ok(200);
    assert_eq!(with(shown.clone(), details), shown);
    assert_eq!(seller.api.get("/items").await.ok(200)["items"], json!([shown]));
    let mut summary = shown.clone();
    summary.as_object_mut().unwrap().remove("description");
    for query in ["keyword=desk", "q=LM-300C", "q=brass+deco", "sort=price"] {
        let found = buyer.api.get(&format!("/items?category={category}&{query}")).await.ok(200);
        assert_eq!(found["items"], json!([summary]), "{query}");
    }
    for cart in [buyer.add_to_cart(&id, 1).await, buyer.api.get("/cart").await.ok(200)] {
        let line = &cart["lines"][0];
        assert_eq!((&line["title"], &line["image_url"]), (&shown["title"], &shown["image_url"]));
    }

    let edit = async |key, body| seller.api.call("PATCH", &path).key(key).json(body).send().await;
    let priced = with(shown, json!({"price": "1.00"}));
    assert_eq!(edit("a", json!({"price": "1"})).await.ok(200), priced);
    let retitled = edit("b", json!({"title": "Lantern"})).await.ok(200);
    assert_eq!(retitled, with(priced.clone(), json!({"title": "Lantern"})));
    let nothing = json!({"sku": "", "title": null, "description": "", "tags": [], "image_url": null});
    assert_eq!(edit("c", nothing).await.ok(200).as_object().unwrap().len(), 10);
    assert_eq!(edit("b", json!({"title": "Lantern"})).await.ok(200), retitled);
    assert_eq!(edit("a", json!({"price": "1"})).await.ok(200), priced);
    edit("b", json!({"title": "Torch"})).await.problem(422, "idempotency_key_reused");
}

#[tokio::test]
async fn skus_keep_items_apart_and_empty_details_are_none() {
    let (cluster, category) = (shared(), category());
    let seller = User::seller(&cluster).await;
    let post = async |key, fields| {
        seller.api.call("POST", "/items").key(key).json(with(lamp(category), fields)).send().await
    };
    let first = post("a", json!({"sku": "A1"})).await.ok(201);
    post("b", json!({"sku": "A2"})).await.ok(201);
    assert_eq!(post("a", json!({"sku": "A1"})).await.ok(201), first);
    assert_eq!(post("c", json!({"sku": "A1"})).await.ok(200), with(first, json!({"quantity": 20})));
    let plain = post("d", json!({})).await.ok(201);
    assert_eq!(
        post("d", json!({"sku": "", "title": null, "tags": [], "category_name": ""})).await.ok(201),
        plain
    );
}

#[tokio::test]
async fn categories_are_named_listed_and_renamed() {
    let cluster = shared();
    let (seller, other, buyer) =
        tokio::join!(User::seller(&cluster), User::seller(&cluster), User::buyer(&cluster));
    let (name, renamed) = (unique("Lamps"), unique("Lights"));
    let own = format!("/items/{}", seller.sell(in_category_named(&name)).await);
    let others = format!("/items/{}", other.sell(in_category_named(&name.to_uppercase())).await);
    let shown = buyer.api.get(&others).await.ok(200);
    assert_eq!(
        (&shown["category"], &shown["category_name"]),
        (&buyer.api.get(&own).await.ok(200)["category"], &json!(name))
    );
    let refused = other
        .api
        .post("/items", with(lamp(0), json!({"category": shown["category"], "category_name": "x"})))
        .await;
    refused.at_fault("category_name");
    assert!(refused.body["detail"].as_str().unwrap().contains(&name), "{refused:?}");
    let rename = |user: &User, path, name: Value| {
        user.api.call("PATCH", path).json(json!({"category_name": name})).send()
    };
    rename(&other, &others, json!(renamed)).await.at_fault("category_name");
    rename(&seller, &own, Value::Null).await.at_fault("category_name");
    assert_eq!(rename(&seller, &own, json!(renamed)).await.ok(200)["category_name"], renamed);
    seller.sell(with(lamp(category()), json!({"category_name": unique("Other")}))).await;
    for user in [&buyer, &seller] {
        let (mut listed, mut query) = (Vec::new(), Some(String::new()));
        while let Some(cursor) = query {
            let page = user.api.get(&format!("/categories?limit=1{cursor}")).await.ok(200);
            listed.extend(page["categories"].as_array().unwrap().clone());
            query = page["next_cursor"].as_str().map(|next| format!("&cursor={next}"));
        }
        assert!(
            listed.len() >= 2 && listed.contains(&json!({"category": shown["category"], "name": renamed}))
        );
    }
}

#[tokio::test]
async fn each_wrong_detail_is_named_and_uses_up_no_key() {
    let cluster = shared();
    let (seller, item) = (User::seller(&cluster).await, lamp(category()));
    let path = format!("/items/{}", seller.sell(item.clone()).await);
    for (field, values) in [
        ("sku", json!([" ", 7, "x".repeat(65)])),
        ("title", json!(["a\nb", "x".repeat(256)])),
        ("description", json!(["a\u{0}", ["a"], "x".repeat(8_001)])),
        ("tags", json!(["a", [""], [1], ["x".repeat(65)], vec!["a"; 51]])),
        (
            "image_url",
            json!(["javascript:void(0)", "data:,", "//example.com/a", "/\\a", "a.png", "http://", 1]),
        ),
        ("category_name", json!([" ", 1, "x".repeat(256)])),
    ] {
        for value in values.as_array().unwrap() {
            let wrong = json!({field: value});
            seller
                .api
                .call("POST", "/items")
                .key("k")
                .json(with(item.clone(), wrong.clone()))
                .send()
                .await
                .at_fault(field);
            seller.api.call("PATCH", &path).key("k").json(wrong).send().await.at_fault(field);
        }
    }
    seller.api.call("PATCH", &path).key("k").json(json!({"image_url": "/a.svg"})).send().await.ok(200);
}

#[tokio::test]
async fn the_largest_item_fits_even_if_every_character_is_escaped() {
    let cluster = shared();
    let (seller, text) = (User::seller(&cluster).await, |chars| "🦀".repeat(chars));
    let details = json!({"name": text(32), "sku": text(64), "title": text(255), "description": text(8_000),
        "tags": vec![text(64); 50], "image_url": format!("/{}", text(2_047)), "category_name": text(255)});
    let post = |body: String| {
        seller.api.call("POST", "/items").header("Content-Type", "application/json").body(body).send()
    };
    post(with(lamp(category()), details.clone()).to_string().replace('🦀', r"\ud83e\udd80")).await.ok(201);
    let shown = seller.api.get("/items").await.ok(200)["items"][0].clone();
    assert_eq!(with(shown.clone(), details), shown);
    post(json!({"description": text(50_000)}).to_string()).await.problem(413, "payload_too_large");
}

#[tokio::test]
async fn results_are_sorted_by_price_page_by_page() {
    let (cluster, category) = (shared(), category());
    let (seller, buyer) = tokio::join!(User::seller(&cluster), User::buyer(&cluster));
    for (sku, price) in ["20", "5", "100", "5"].iter().enumerate() {
        seller.sell(with(lamp(category), json!({"sku": sku.to_string(), "price": price}))).await;
    }
    let get = async |query: &str| buyer.api.get(&format!("/items?category={category}&limit=1&{query}")).await;
    for (query, expected) in [
        ("sort=price", "1302"),
        ("sort=-price&keyword=desk", "2031"),
        ("sort=price&q=lam&min_price=6", "02"),
        ("sort=price&keyword=none", ""),
    ] {
        let (mut skus, mut next) = (String::new(), Some(String::new()));
        while let Some(cursor) = next {
            let page = get(&format!("{query}{cursor}")).await.ok(200);
            skus.extend(page["items"][0]["sku"].as_str());
            next = page["next_cursor"].as_str().map(|next| format!("&cursor={next}"));
        }
        assert_eq!(skus, expected, "{query}");
    }
    let cursor = get("sort=price").await.ok(200)["next_cursor"].as_str().unwrap().to_owned();
    get(&format!("sort=-price&cursor={cursor}")).await.at_fault("cursor");
    get(&format!("cursor={cursor}")).await.at_fault("cursor");
    get("sort=name").await.at_fault("sort");
}

#[tokio::test]
async fn a_public_catalog_serves_buyers_reads_without_a_session() {
    let mut cluster = Cluster::start(Shape::SMALL);
    cluster.file.shop.public_catalog = true;
    cluster.rewrite(&cluster.file);
    for (frontend, url) in
        [(&cluster.file.buyer[1], &cluster.buyers[1]), (&cluster.file.seller[1], &cluster.sellers[1])]
    {
        cluster.kill(&frontend.name);
        cluster.run(&frontend.name);
        cluster.wait_for(&format!("{url}/readyz"));
    }
    let cluster = std::sync::Arc::new(cluster);
    let seller = User::seller(&cluster).await;
    let item = format!("/items/{}", seller.sell(lamp(1)).await);
    let public = Api::new(&cluster.buyers[1]);
    for path in ["/items", &item, "/categories", &format!("/sellers/{}/rating", seller.id)] {
        public.get(path).await.ok(200);
        public
            .with_token("00000000-0000-0000-0000-000000000000")
            .get(path)
            .await
            .problem(401, "invalid_session");
        seller.api.at(&cluster.buyers[1]).get(path).await.problem(403, "wrong_role");
        public.at(&cluster.buyers[0]).get(path).await.problem(401, "missing_token");
    }
    public.get("/cart").await.problem(401, "missing_token");
    public.at(&cluster.sellers[1]).get("/categories").await.problem(401, "missing_token");
}
