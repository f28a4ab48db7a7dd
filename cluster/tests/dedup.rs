//! Client sessions and the deduplication budget, through real frontends.

use std::time::Instant;

use agora_clients::{BuyerClient, SellerClient};
use agora_db_client::{Database, Options, Product, Schema};
use agora_machine::CLUSTER_VERSION;
use agora_proto::common::{Code, Idempotency};
use agora_proto::system::Sequence;
use agora_proto::v1::product::{Command, RemoveItem, command};
use futures::{StreamExt, stream};
use serde_json::json;

use crate::common::{Launcher, TIMEOUT, answered, done, ready, restart, small_cluster, until, write};
use crate::market::{card, lamp, sign_up, until_version};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn own_keys_are_freed_and_a_late_duplicate_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = small_cluster(&directory.path().join("data"));
    file.financial.approval_rate = 1.0;
    let _launcher = Launcher::up(&write(&file, directory.path()));
    until_version(&file, CLUSTER_VERSION);
    let seller: SellerClient = sign_up(&file.seller, "mina").await;
    let buyer: BuyerClient = sign_up(&file.buyer, "ada").await;
    let item = seller.register_item(&lamp("Lamp", 1)).await.unwrap().item_id;
    let (http, url) =
        (reqwest::Client::new(), format!("http://{}/v1/items/{item}/units", file.seller[0].address));
    for _ in 0..100 {
        let keyless = http.post(&url).bearer_auth(seller.token().unwrap()).json(&json!({"delta": 1}));
        assert_eq!(keyless.send().await.unwrap().status(), 200);
        buyer.add_to_cart(item, 1).await.unwrap();
        buyer.purchase(&card()).await.unwrap();
    }
    for node in ["customer-1", "product-1"] {
        let status = ready(node, &file.data);
        assert_eq!(status["dedup_bytes"], 0);
        // Other tests in this process share the library's sessions.
        assert!((1..100).contains(&status["client_sessions"].as_u64().unwrap()), "{status}");
    }

    let call = Sequence::first();
    let [first, second] = [call, call.following()].map(|call| seller.with_key(call.new_key()));
    assert_eq!(first.update_units(item, 1).await.unwrap().quantity, 2);
    restart("product-1", &file.data);
    assert_eq!(first.update_units(item, 1).await.unwrap().quantity, 2);
    assert_eq!(second.update_units(item, 1).await.unwrap().quantity, 3);
    assert_eq!(first.update_units(item, 1).await.unwrap_err().code(), Some("idempotency_key_expired"));
    assert_eq!(buyer.item(item).await.unwrap().quantity, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_without_a_key_share_the_frontends_sessions() {
    let directory = tempfile::tempdir().unwrap();
    let file = small_cluster(&directory.path().join("data"));
    let _launcher = Launcher::up(&write(&file, directory.path()));
    until_version(&file, CLUSTER_VERSION);
    let (http, url) = (reqwest::Client::new(), format!("http://{}/v1/items/9-9", file.seller[0].address));
    for name in ["mina", "omar", "sam"] {
        let seller: SellerClient = sign_up(&file.seller, name).await;
        let keyless = http.delete(&url).bearer_auth(seller.token().unwrap());
        assert_eq!(answered(keyless).await.status(), 404);
    }
    assert_eq!(ready("product-1", &file.data)["client_sessions"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_cannot_acknowledge_the_call_of_another() {
    let directory = tempfile::tempdir().unwrap();
    let file = small_cluster(&directory.path().join("data"));
    let _launcher = Launcher::up(&write(&file, directory.path()));
    until_version(&file, CLUSTER_VERSION);
    let mina: SellerClient = sign_up(&file.seller, "mina").await;
    let ada: BuyerClient = sign_up(&file.buyer, "ada").await;
    let bob: BuyerClient = sign_up(&file.buyer, "bob").await;
    let omar: SellerClient = sign_up(&file.seller, "omar").await;

    let call = Sequence::first();
    let (key, later) = (call.new_key(), Sequence { number: 99, ..call }.new_key());
    for _attempt in 0..2 {
        let listed = mina.with_key(&key).register_item(&lamp("Lamp", 5)).await.unwrap();
        let cart = ada.with_key(&key).add_to_cart(listed.item_id, 1).await.unwrap();
        assert_eq!((listed.quantity, cart.lines[0].quantity), (5, 1));
        omar.with_key(&later).register_item(&lamp("Other", 1)).await.unwrap();
        bob.with_key(&later).add_to_cart(listed.item_id, 1).await.unwrap();
    }

    // By the retry, the token has been revoked.
    let (url, key) = (format!("http://{}/v1/session", file.buyer[0].address), call.following().new_key());
    for _attempt in 0..2 {
        let logout = reqwest::Client::new().delete(&url).bearer_auth(ada.token().unwrap());
        assert_eq!(answered(logout.header("Idempotency-Key", &key)).await.status(), 204);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_user_who_fills_the_table_gets_429() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = small_cluster(&directory.path().join("data"));
    file.admission.dedup_mebibytes = 1;
    let _launcher = Launcher::up(&write(&file, directory.path()));
    until_version(&file, CLUSTER_VERSION);
    let heavy: SellerClient = sign_up(&file.seller, "heavy").await;
    let light: SellerClient = sign_up(&file.seller, "light").await;

    let nodes = vec![(file.product[0].name.clone(), file.product[0].address.clone())];
    let database = Database::<Product>::new(
        nodes,
        Options::default(),
        file.dialer(agora_runtime::Role::Product).unwrap(),
    );
    let remove_nothing = async |key: u32| {
        let body = command::Body::RemoveItem(RemoveItem { seller_id: 1, item: "9-9".parse().ok() });
        let idempotency = Some(Idempotency::new("test", &key.to_be_bytes(), &[]));
        let response =
            database.execute(&Command { idempotency, body: Some(body) }, Instant::now() + TIMEOUT).await;
        Product::refusal(&response.unwrap()).unwrap().code()
    };
    let codes: Vec<_> = stream::iter(0..12_000).map(&remove_nothing).buffered(256).collect().await;
    assert_eq!((codes[0], codes[11_999]), (Code::ItemNotFound, Code::RateLimited));

    // The client library would retry it until its deadline.
    let listing = reqwest::Client::new().post(file.url(&file.seller[0].address) + "/v1/items");
    let listing = listing.bearer_auth(heavy.token().unwrap()).header("Idempotency-Key", "k");
    let refused = answered(listing.json(&lamp("A", 1))).await;
    assert_eq!(refused.status(), 429);
    assert_eq!(refused.json::<serde_json::Value>().await.unwrap()["code"], "rate_limited");
    light.with_key("k").register_item(&lamp("B", 1)).await.unwrap();
    heavy.register_item(&lamp("C", 1)).await.unwrap();
    until("status shows the table's size", || {
        let status = done(&["status"], &file.data);
        status.contains("idempotency keys 768") && status.contains("of 1.0 MiB")
    });
}
