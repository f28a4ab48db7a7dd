//! A purchase that is repeated with the same key and another card is another request, however far the first one has come: it
//! is refused, and changes nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_proto::common::Idempotency;
use agora_proto::customer::{BeginPurchase, Command, command};
use agora_proto::key_hash;
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::task::JoinHandle;
use uuid::{Builder, Uuid};

use super::books;
use super::points::{ANY, Held, Points};
use crate::api::{Answer, User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape};

/// A buyer with four lamps in the cart, of ten that there are, and the key of their purchase.
struct Wish {
    cluster: Arc<Cluster>,
    points: Points,
    buyer: User,
    key: String,
}

impl Wish {
    async fn new() -> Self {
        let points = Points::listen().await;
        let cluster = Arc::new(Cluster::start(Shape { crash_points: Some(points.address), ..Shape::SMALL }));
        let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
        let item = seller.offers(lamp(category())).await;
        buyer.wants(&item, 4).await;
        Wish { cluster, points, buyer, key: unique("other-card") }
    }

    fn financial(&self) -> String {
        format!("http://{}", self.cluster.file.financial.address)
    }

    async fn buys(&self) -> Answer {
        self.buyer.api.call("POST", "/purchases").key(&self.key).json(card()).send().await
    }

    /// Buys through the first frontend, as far as this step.
    async fn buys_as_far_as(&self, step: &str) -> (JoinHandle<Option<Answer>>, Held) {
        self.points.arm(step, ANY);
        let request = self.buyer.api.call("POST", "/purchases").key(&self.key).json(card());
        let answer = tokio::spawn(request.attempt());
        let held = self.points.held(step, ANY).await;
        self.points.disarm(step, ANY);
        (answer, held)
    }

    /// Repeats the request through the second frontend with the other card, which is refused.
    async fn shows_the_other_card(&self) {
        let mut other = card();
        other["card"]["number"] = json!("5500005555555559");
        let elsewhere = self.buyer.api.at(&self.cluster.buyers[1]);
        let answer = elsewhere.call("POST", "/purchases").key(&self.key).json(other).send().await;
        answer.problem(422, "idempotency_key_reused");
    }

    /// Checks the books, in which there are so many purchases.
    async fn balances_with(&self, purchases: u64) {
        books::all_finished(&self.cluster, Instant::now()).await;
        books::balance(&self.cluster, &self.financial(), &[&self.buyer]).await;
        assert_eq!(books::ledger(&self.financial()).await["charged"]["count"], purchases);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_card_that_was_declined_is_not_replaced_under_the_same_key() {
    let wish = Wish::new().await;
    let (answer, held) = wish.buys_as_far_as("reserved").await;
    books::decline(&wish.financial(), &held.purchase).await;
    drop(held);
    answer.await.unwrap().unwrap().problem(402, "payment_declined");
    wish.shows_the_other_card().await;
    wish.buys().await.problem(402, "payment_declined");
    wish.balances_with(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_an_outage_the_repeat_buys_with_the_same_card_alone() {
    let wish = Wish::new().await;
    wish.cluster.kill("financial");
    wish.buys().await.problem(503, "unavailable");
    wish.cluster.run("financial");
    wish.cluster.wait_for(&format!("{}/healthz", wish.financial()));
    wish.shows_the_other_card().await;
    let made = wish.buys().await.ok(201);
    wish.shows_the_other_card().await;
    assert_eq!(wish.buys().await.ok(201), made);
    wish.balances_with(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_card_does_not_disturb_a_purchase_that_is_under_way() {
    for step in ["begun", "reserved", "authorized", "committed"] {
        let wish = Wish::new().await;
        let (first, held) = wish.buys_as_far_as(step).await;
        wish.shows_the_other_card().await;
        drop(held);
        let made = first.await.unwrap().unwrap().ok(201);
        assert_eq!(wish.buys().await.ok(201), made, "{step}");
        wish.balances_with(1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_card_with_another_expiry_goes_on_with_the_purchase() {
    for step in ["reserved", "authorized"] {
        let wish = Wish::new().await;
        let (first, held) = wish.buys_as_far_as(step).await;
        let mut renewed = card();
        renewed["card"]["expiry"] = json!("01/2099");
        let elsewhere = wish.buyer.api.at(&wish.cluster.buyers[1]);
        let made = elsewhere.call("POST", "/purchases").key(&wish.key).json(renewed).send().await.ok(201);
        drop(held);
        assert_eq!(first.await.unwrap().unwrap().ok(201), made, "{step}");
        wish.balances_with(1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purchase_begun_with_the_legacy_card_mark_can_be_retried() {
    let wish = Wish::new().await;
    let (key, scope) = (wish.key.as_bytes(), format!("ROLE_BUYER:{}", wish.buyer.id));
    let mark = key_hash(&[b"card", key, b"Ada Example", b"4111111111111111"]);
    let id = key_hash(&[b"purchase\0", scope.as_bytes(), key]);
    let id = Builder::from_custom_bytes(*id.first_chunk().unwrap()).into_uuid();
    let token = Uuid::parse_str(wish.buyer.api.token().unwrap()).unwrap();
    let begin = Command {
        idempotency: Some(Idempotency::new(&scope, key, &[b"make purchase", &mark[..2]])),
        body: Some(command::Body::BeginPurchase(BeginPurchase {
            token_hash: Sha256::digest(token).to_vec().into(),
            purchase_id: id.as_bytes().to_vec().into(),
            only_go_on: false,
        })),
        ..Command::default()
    };
    wish.cluster.customers().execute(&begin, Instant::now() + Duration::from_secs(60)).await.unwrap();
    wish.shows_the_other_card().await;
    assert_eq!(wish.buys().await.ok(201)["purchase_id"], id.to_string());
    wish.balances_with(1).await;
}
