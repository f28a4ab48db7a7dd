//! All clocks are stepped: expiry follows elapsed time, and dates follow the clocks.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use agora_clients::model::Page;
use agora_clients::{BuyerClient, ItemId, SellerClient};
use agora_db_client::{Customer, Product, Schema};
use agora_machine::CLUSTER_VERSION;
use agora_proto::common::Role;
use agora_proto::v1::{customer, product};
use agora_runtime::ClusterConfig;
use bytes::Bytes;
use tokio::time::sleep;

use crate::common::{
    Launcher, TIMEOUT, answered, done, small_cluster_of, until, until_replicas_agree, write,
};
use crate::market::{card, lamp, log_in, now_ms, set_clocks, sign_up, until_version};

const DAY_MS: i64 = 86_400_000;

async fn execute<S: Schema>(file: &ClusterConfig, command: S::Command) -> S::Response {
    let database = agora_workload::connect::<S>(file).unwrap();
    let response = database.execute(&command, Instant::now() + TIMEOUT).await.unwrap();
    assert_eq!(S::refusal(&response), None);
    response
}

/// Holds one unit, and returns the log time at which the hold ends.
async fn reserve(file: &ClusterConfig, purchase: u8, item: ItemId) -> u64 {
    let lines = vec![product::ReserveLine { item: Some(item), quantity: 1 }];
    let reserve = product::Reserve { purchase_id: vec![purchase; 16].into(), buyer_id: 1, lines };
    let command =
        product::Command { idempotency: None, body: Some(product::command::Body::Reserve(reserve)) };
    match execute::<Product>(file, command).await.body {
        Some(product::response::Body::Reservation(held)) => held.expires_ms,
        other => panic!("{other:?}"),
    }
}

/// Acts as a frontend that dies after it has reserved the stock.
async fn abandon_purchase(file: &ClusterConfig, item: ItemId) -> u64 {
    use customer::command::Body;
    use customer::{AddToCart, BeginPurchase, Command, OpenSession};
    let token = || Bytes::from_static(&[7; 32]);
    for body in [
        Body::OpenSession(OpenSession { role: Role::Buyer.into(), user_id: 1, token_hash: token() }),
        Body::AddToCart(AddToCart { token_hash: token(), item: Some(item), quantity: 1, available: Some(1) }),
        Body::BeginPurchase(BeginPurchase {
            token_hash: token(),
            purchase_id: vec![1; 16].into(),
            resume_only: false,
        }),
    ] {
        execute::<Customer>(file, Command { body: Some(body), ..Command::default() }).await;
    }
    reserve(file, 1, item).await
}

/// How far a value lies outside the range in which it is expected, however long the calls around it took.
fn distance(value: i64, expected: RangeInclusive<i64>) -> u64 {
    value.abs_diff(value.clamp(*expected.start(), *expected.end()))
}

/// Buys a unit, and returns whether its date is this far ahead of the true time.
async fn is_dated_ahead(buyer: &BuyerClient, item: ItemId, ahead_ms: i64) -> bool {
    buyer.add_to_cart(item, 1).await.unwrap();
    let before_ms = now_ms();
    buyer.purchase(&card()).await.unwrap();
    let during_ms = before_ms..=now_ms();
    let at = buyer.purchases(&Page::default()).await.unwrap().purchases.remove(0).at.unwrap();
    let at = humantime::parse_rfc3339(&at).unwrap().duration_since(std::time::UNIX_EPOCH).unwrap();
    distance(at.as_millis() as i64 - ahead_ms, during_ms) < 15_000
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn log_time_follows_elapsed_time_across_clock_steps() {
    if !agora_sabotage::ARMED {
        return crate::skip::skip("setting clocks needs the feature `sabotage`");
    }
    let directory = tempfile::tempdir().unwrap();
    let mut file = small_cluster_of(3, 3, &directory.path().join("data"));
    file.financial.approval_rate = 1.0;
    let config = write(&file, directory.path());
    let mut launcher = Launcher::up(&config);
    until_version(&file, CLUSTER_VERSION);
    let seller: SellerClient = sign_up(&file.seller, "mina").await;
    let old_login: BuyerClient = sign_up(&file.buyer, "ada").await;
    let last = seller.with_key("last").register_item(&lamp("Last", 1)).await.unwrap().item_id;
    let plenty = seller.register_item(&lamp("Plenty", 1000)).await.unwrap().item_id;
    launcher.crash();

    set_clocks(&file, DAY_MS);
    let mut launcher = Launcher::up(&config);
    assert_eq!(old_login.cart().await.unwrap_err().code(), Some("invalid_session"));
    let seller: SellerClient = log_in(&file.seller, "mina").await;
    let buyer: BuyerClient = log_in(&file.buyer, "ada").await;
    assert!(is_dated_ahead(&buyer, plenty, DAY_MS).await);
    until("status shows the skew", || done(&["status"], &file.data).contains("product-2 +86400.0 s"));
    launcher.crash();

    set_clocks(&file, 0);
    let _launcher = Launcher::up(&config);
    let (began, first_hold_ms) = (Instant::now(), abandon_purchase(&file, last).await);
    let first_held = Instant::now();
    while buyer.item(last).await.unwrap().quantity == 0 {
        assert!(began.elapsed() < TIMEOUT, "the abandoned purchase still holds the last unit");
        sleep(Duration::from_millis(500)).await;
    }
    assert!(began.elapsed() > Duration::from_secs(15), "the purchase's lease was cut short");
    assert!(is_dated_ahead(&buyer, plenty, 0).await);
    let again = seller.with_key("last").register_item(&lamp("Last", 1)).await;
    assert_eq!(again.unwrap().quantity, 1, "the key has not expired");

    // The login and the key outlive both steps. After the second, the client's clock is too far ahead for sessions.
    let units = seller.with_key("once").update_units(last, 1).await.unwrap();
    for (purchase, ahead_ms) in [(2, 3 * DAY_MS), (3, -3 * DAY_MS)] {
        set_clocks(&file, ahead_ms);
        let stepped = Instant::now();
        while !is_dated_ahead(&buyer, plenty, ahead_ms).await {
            assert!(stepped.elapsed() < TIMEOUT, "dates do not follow the clocks");
            sleep(Duration::from_millis(200)).await;
        }
        let least_ms = first_held.elapsed().as_millis() as i64;
        let elapsed_ms = reserve(&file, purchase, plenty).await - first_hold_ms;
        let expected_ms = least_ms..=began.elapsed().as_millis() as i64;
        assert!(distance(elapsed_ms as i64, expected_ms) < 10_000, "{elapsed_ms}");
        assert_eq!(seller.with_key("once").update_units(last, 1).await.unwrap(), units);
    }
    let keyless = reqwest::Client::new().delete(format!("http://{}/v1/cart", file.buyer[0].address));
    assert_eq!(answered(keyless.bearer_auth(buyer.token().unwrap())).await.status(), 204);
    until_replicas_agree("customer", 3, &file.data);
}
