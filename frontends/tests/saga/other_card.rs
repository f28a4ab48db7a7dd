//! A retry with the same key and another card is rejected without effect, at any step of the first attempt.

use std::sync::Arc;
use std::time::Instant;

use agora_proto::common::Idempotency;
use agora_proto::key_hash;
use agora_proto::v1::customer::{BeginPurchase, Command, command};
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::task::JoinHandle;
use uuid::{Builder, Uuid};

use super::audit;
use super::points::{ANY, Held, Points};
use crate::api::{Answer, User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape};
use crate::wait::HANG;

/// A buyer with four of ten lamps in the cart, and the purchase's key.
struct Checkout {
    cluster: Arc<Cluster>,
    points: Points,
    buyer: User,
    key: String,
}

impl Checkout {
    async fn new() -> Self {
        let points = Points::listen().await;
        let cluster = Arc::new(Cluster::start(Shape { crash_points: Some(points.address), ..Shape::SMALL }));
        let (seller, buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
        let item = seller.sell(lamp(category())).await;
        buyer.add_to_cart(&item, 4).await;
        Checkout { cluster, points, buyer, key: unique("other-card") }
    }

    fn financial(&self) -> String {
        format!("http://{}", self.cluster.file.financial.members[0].address)
    }

    async fn buy(&self) -> Answer {
        self.buyer.api.call("POST", "/purchases").key(&self.key).json(card()).send().await
    }

    /// Starts the purchase at the first frontend, and pauses it at this step.
    async fn buy_until(&self, step: &str) -> (JoinHandle<Option<Answer>>, Held) {
        self.points.arm(step, ANY);
        let request = self.buyer.api.call("POST", "/purchases").key(&self.key).json(card());
        let answer = tokio::spawn(request.attempt());
        let held = self.points.held(step, ANY).await;
        self.points.disarm(step, ANY);
        (answer, held)
    }

    /// Retries with another card at the second frontend, and asserts the rejection.
    async fn assert_other_card_rejected(&self) {
        let mut other = card();
        other["card"]["number"] = json!("5500005555555559");
        let elsewhere = self.buyer.api.at(&self.cluster.buyers[1]);
        let answer = elsewhere.call("POST", "/purchases").key(&self.key).json(other).send().await;
        answer.problem(422, "idempotency_key_reused");
    }

    /// Audits the cluster, and asserts the number of charges.
    async fn assert_charges(&self, purchases: u64) {
        audit::all_finished(&self.cluster).await;
        audit::balance(&self.cluster, &self.financial(), &[&self.buyer]).await;
        assert_eq!(audit::ledger(&self.financial()).await["charged"]["count"], purchases);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_card_that_was_declined_is_not_replaced_under_the_same_key() {
    let checkout = Checkout::new().await;
    let (answer, held) = checkout.buy_until("reserved").await;
    audit::decline(&checkout.financial(), &held.purchase).await;
    drop(held);
    answer.await.unwrap().unwrap().problem(402, "payment_declined");
    checkout.assert_other_card_rejected().await;
    checkout.buy().await.problem(402, "payment_declined");
    checkout.assert_charges(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_after_an_outage_needs_the_same_card() {
    let checkout = Checkout::new().await;
    checkout.cluster.kill("financial");
    checkout.buy().await.problem(503, "unavailable");
    checkout.cluster.run("financial");
    checkout.cluster.wait_for(&format!("{}/healthz", checkout.financial()));
    checkout.assert_other_card_rejected().await;
    let made = checkout.buy().await.ok(201);
    checkout.assert_other_card_rejected().await;
    assert_eq!(checkout.buy().await.ok(201), made);
    checkout.assert_charges(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_card_does_not_disturb_a_purchase_in_flight() {
    for step in ["begun", "reserved", "authorized", "committed"] {
        let checkout = Checkout::new().await;
        let (first, held) = checkout.buy_until(step).await;
        checkout.assert_other_card_rejected().await;
        drop(held);
        let made = first.await.unwrap().unwrap().ok(201);
        assert_eq!(checkout.buy().await.ok(201), made, "{step}");
        checkout.assert_charges(1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_card_with_another_expiry_resumes_the_purchase() {
    for step in ["reserved", "authorized"] {
        let checkout = Checkout::new().await;
        let (first, held) = checkout.buy_until(step).await;
        let mut renewed = card();
        renewed["card"]["expiry"] = json!("01/2099");
        let elsewhere = checkout.buyer.api.at(&checkout.cluster.buyers[1]);
        let made = elsewhere.call("POST", "/purchases").key(&checkout.key).json(renewed).send().await.ok(201);
        drop(held);
        assert_eq!(first.await.unwrap().unwrap().ok(201), made, "{step}");
        checkout.assert_charges(1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purchase_begun_with_the_legacy_card_mark_can_be_retried() {
    let checkout = Checkout::new().await;
    let (key, scope) = (checkout.key.as_bytes(), format!("ROLE_BUYER:{}", checkout.buyer.id));
    let mark = key_hash(&[b"card", key, b"Ada Example", b"4111111111111111"]);
    let id = key_hash(&[b"purchase\0", scope.as_bytes(), key]);
    let id = Builder::from_custom_bytes(*id.first_chunk().unwrap()).into_uuid();
    let token = Uuid::parse_str(checkout.buyer.api.token().unwrap()).unwrap();
    let begin = Command {
        idempotency: Some(Idempotency::new(&scope, key, &[b"make purchase", &mark[..2]])),
        body: Some(command::Body::BeginPurchase(BeginPurchase {
            token_hash: Sha256::digest(token).to_vec().into(),
            purchase_id: id.as_bytes().to_vec().into(),
            resume_only: false,
        })),
        ..Command::default()
    };
    checkout.cluster.customers().execute(&begin, Instant::now() + HANG).await.unwrap();
    checkout.assert_other_card_rejected().await;
    assert_eq!(checkout.buy().await.ok(201)["purchase_id"], id.to_string());
    checkout.assert_charges(1).await;
}
