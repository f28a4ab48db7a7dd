//! Text search, item edits, sales and imports.

use serde_json::json;

use crate::api::{User, card, category, lamp, unique};
use crate::cluster::shared;

#[tokio::test]
async fn text_search_ranks_filters_and_keeps_its_place() {
    let (cluster, category) = (shared(), category());
    let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
    let offer = |name, price, condition| {
        let mut item = lamp(category);
        (item["name"], item["price"], item["condition"]) = (json!(name), json!(price), json!(condition));
        seller.sell(item)
    };
    offer("Lamp", "5", "new").await;
    offer("Desk lamp", "20", "used").await;
    offer("Lampshade", "30", "new").await;
    let get = async |query: &str| buyer.api.get(&format!("/items?category={category}&{query}")).await;
    let names = async |query: &str| {
        Vec::from_iter(
            get(query).await.ok(200)["items"].as_array().unwrap().iter().map(|item| item["name"].clone()),
        )
    };
    assert_eq!(names("q=lamp").await, ["Lamp", "Desk lamp", "Lampshade"]);
    assert_eq!(names("q=lam&min_price=20&max_price=20.00").await, ["Desk lamp"]);
    assert_eq!(names("keyword=desk&condition=used").await, ["Desk lamp"]);
    assert!(names("keyword=lamp").await.is_empty());
    let first = get("q=lamp&limit=1").await.ok(200);
    let cursor = first["next_cursor"].as_str().unwrap();
    offer("Lamps", "5", "new").await;
    assert_eq!(names(&format!("q=lamp&cursor={cursor}")).await, ["Desk lamp", "Lampshade"]);
    get(&format!("q=desk&cursor={cursor}")).await.at_fault("cursor");
    get(&format!("q={}", "x".repeat(129))).await.at_fault("q");
    get("min_price=2&max_price=1").await.at_fault("max_price");
}

#[tokio::test]
async fn a_typed_amount_is_read_in_the_shops_currency() {
    let buyer = User::buyer(&shared()).await;
    assert_eq!(buyer.api.get("/amount?text=$1,299.5").await.ok(200), json!({"amount": "1299.50"}));
    for query in ["", "?text=", "?text=1,299", "?text=%E2%82%AC5", "?text=1&text=2"] {
        buyer.api.get(&format!("/amount{query}")).await.at_fault("text");
    }
}

#[tokio::test]
async fn an_edit_applies_once_and_leaves_earlier_sales_as_they_were() {
    let cluster = shared();
    let (seller, other, buyer) =
        tokio::join!(User::seller(&cluster), User::seller(&cluster), User::buyer(&cluster));
    let item = seller.sell(lamp(category())).await;
    buyer.add_to_cart(&item, 2).await;
    buyer.add_to_cart(&other.sell(lamp(category())).await, 1).await;
    buyer.api.post("/purchases", card()).await.ok(201);
    let path = format!("/items/{item}");
    let edit = |user: &User, key, body| user.api.call("PATCH", &path).key(key).json(body).send();
    edit(&other, "a", json!({"name": "Mine"})).await.problem(403, "not_owner");
    let first = edit(&seller, "a", json!({"name": "Torch"})).await.ok(200);
    let second = edit(&seller, "b", json!({"name": "Lantern", "keywords": [], "price": "1"})).await.ok(200);
    assert_eq!((&second["name"], &second["keywords"]), (&json!("Lantern"), &json!([])));
    assert_eq!(edit(&seller, "a", json!({"name": "Torch"})).await.ok(200), first);
    assert_eq!(buyer.api.get(&path).await.ok(200), second);

    let purchase = &buyer.api.get("/purchases").await.ok(200)["purchases"][0];
    let sale = json!({"purchase_id": purchase["purchase_id"], "at": purchase["at"], "item_id": item, "name": "Lamp",
        "price": "12.50", "quantity": 2, "buyer_id": buyer.id, "buyer_name": "Somebody", "status": "paid"});
    assert_eq!(seller.api.get("/sales").await.ok(200), json!({"sales": [sale], "next_cursor": null}));
}

#[tokio::test]
async fn a_shop_export_is_planned_imported_and_then_skipped() {
    let (seller, kind) = (User::seller(&shared()).await, unique("Coats"));
    let file = format!(
        "Handle,Title,Body (HTML),Type,Option1 Value,Code,Variant Inventory Qty,Variant Price\n\
         coat,Coat,<p>Warm</p><p>Dry</p>,{kind},S,C1,2,98\ncoat,,,,M,C1,,98\ncoat,,,,L,C3,1,free"
    );
    let plan =
        |query: &str| seller.api.call("POST", &format!("/import-plan?{query}")).body(file.clone()).send();
    let strict = plan("").await.ok(200);
    assert_eq!((&strict["pending"], &strict["problem_count"]), (&json!([]), &json!(2)));
    assert_eq!(strict["needs_default_quantity"], true);
    plan("encoding=polish").await.problem(400, "malformed_request");
    plan("default_quantity=-1").await.at_fault("default_quantity");

    let query = "skip_invalid=true&default_quantity=5&encoding=utf-8&map=sku%3DCode&map=tags%3D";
    let first = plan(query).await.ok(200);
    assert_eq!((&first["problems"][0]["row"], &first["needs_default_quantity"]), (&json!(4), &json!(false)));
    for step in first["pending"].as_array().unwrap() {
        let key = step["idempotency_key"].as_str().unwrap();
        seller.api.call("POST", "/items").key(key).json(step["item"].clone()).send().await.ok(201);
    }
    let medium = &seller.api.get("/items").await.ok(200)["items"][1];
    let fields = ["title", "sku", "description", "category_name", "quantity"].map(|field| &medium[field]);
    assert_eq!(json!(fields), json!(["Coat - M", "C1", "Warm\n\nDry", kind, 5]));
    let again = plan(query).await.ok(200);
    assert_eq!((&again["pending"], &again["skipped"]), (&json!([]), &json!(2)));
}

#[tokio::test]
async fn an_update_is_planned_with_old_and_new_values_once_the_stock_is_chosen() {
    let seller = User::seller(&shared()).await;
    let plan = async |query: &str, rows: &str| {
        let file = format!("Title,SKU,Price,Qty\n{rows}");
        seller.api.call("POST", &format!("/import-plan?{query}")).body(file).send().await
    };
    let mug = plan("", "Mug,M,5,2").await.ok(200)["pending"][0]["item"].clone();
    let (id, rows) = (seller.sell(mug).await, "Mug,M,4,7\nJug,J,9,1");
    let refused = plan("", rows).await.ok(200);
    assert_eq!(refused["needs_update"], true);
    assert!(refused["problems"][0]["detail"].as_str().unwrap().contains("use `update=true`"), "{refused}");

    let asking = plan("update=true", rows).await.ok(200);
    assert!(asking["stock_question"].as_str().unwrap().contains("`stock=keep`"), "{asking}");
    assert_eq!((&asking["updates"], &asking["pending"]), (&json!([]), &json!([])));
    plan("update=true&stock=add", rows).await.at_fault("stock");

    let mut change = json!({"row": 2, "item_id": id, "label": "Mug", "remove": false,
        "old": {"price": "5.00"}, "new": {"price": "4.00"}});
    let kept = plan("update=true&stock=keep", rows).await.ok(200);
    assert_eq!((&kept["updates"], &kept["pending"][0]["item"]["sku"]), (&json!([change]), &json!("J")));
    change["stock"] = json!({"old": 2, "new": 7, "delta": 5, "idempotency_key": null});
    assert_eq!(plan("update=true&stock=set", rows).await.ok(200)["updates"], json!([change]));

    let invalid = plan("update=true&stock=set", "Mug,M,4,7\nJug,J,9,").await.ok(200);
    assert_eq!((&invalid["updates"], &invalid["problem_count"]), (&json!([]), &json!(1)));
    assert_eq!(plan("update=true", "Mug,M,5,2").await.ok(200)["skipped"], 1);
}

#[tokio::test]
async fn a_plan_fetches_each_item_that_a_row_may_be_meant_for() {
    let (seller, category) = (User::seller(&shared()).await, category());
    let mut ids = Vec::new();
    for (title, sku) in [("Red  LAMP", ""), ("Caf&eacute; mug", ""), ("Jug", "0017"), ("Vase", "V-1")] {
        let mut item = lamp(category);
        (item["title"], item["sku"]) = (title.into(), sku.into());
        ids.push(seller.sell(item).await);
    }
    let plan = async |file: String| {
        seller.api.call("POST", "/import-plan?update=true").body(file).send().await.ok(200)
    };
    // As many rows as one query takes, with the longest texts.
    let long = |n: u32| format!("{n:🔦>255},{n:🔦>64},1\n");
    let others = String::from_iter((0..40).map(long));
    for (file, id) in [
        ("Title,Price\nred  lamp,1".to_owned(), &ids[0]),
        ("Title,Price\nCafé mug,1".to_owned(), &ids[1]),
        ("SKU,Price\n0017,1".to_owned(), &ids[2]),
        (format!("item_id,Price\n{},1", ids[3]), &ids[3]),
    ] {
        let plan = plan(file).await;
        assert_eq!((&plan["updates"][0]["item_id"], &plan["pending"]), (&json!(id), &json!([])), "{plan}");
    }
    let rewritten = plan("SKU,Price\n17,1".into()).await;
    assert!(rewritten["problems"][0]["detail"].as_str().unwrap().contains("leading zeros"), "{rewritten}");
    let path = "/import-plan?update=true&default_quantity=1";
    let many = seller
        .api
        .call("POST", path)
        .body(format!("Title,SKU,Price\n{others}Urn,V-1,1"))
        .send()
        .await
        .ok(200);
    assert_eq!(
        (&many["updates"][0]["item_id"], many["pending"].as_array().unwrap().len()),
        (&json!(ids[3]), 40)
    );
}

#[tokio::test]
async fn a_sale_that_will_end_is_planned_only_by_choice() {
    let seller = User::seller(&shared()).await;
    let file = "Title,Price,Sale price,Sale ends,Qty\nMug,9,7,2999-01-01,1".to_owned();
    let plan =
        |query: &str| seller.api.call("POST", &format!("/import-plan?{query}")).body(file.clone()).send();
    assert_eq!(plan("").await.ok(200)["problems"][0]["column"], "sale_ends");
    plan("ending_sales=yes").await.at_fault("ending_sales");
    for (query, price) in [("ending_sales=regular", "9.00"), ("ending_sales=sale", "7.00")] {
        assert_eq!(plan(query).await.ok(200)["pending"][0]["item"]["price"], price);
    }
}
