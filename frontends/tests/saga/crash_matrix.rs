//! Kills each kind of process with a purchase paused at every step, then audits the cluster.
//!
//! The victims are a frontend whose clients leave, the finishers that take over from it, a frontend whose
//! clients retry elsewhere, the financial service, the product leader and a customer node. The last three are
//! also killed with a finisher paused at every step.
//!
//! Throughout, each unit must be on sale, reserved or sold, and a finished purchase must hold none.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_proto::v1::product::{self, ReleaseReservation};
use bytes::Bytes;
use serde_json::json;
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::audit::{self, History};
use super::points::{ANY, Held, Points};
use crate::api::{Answer, User, card, category, lamp, unique};
use crate::cluster::{Cluster, Shape};
use crate::wait::{HANG, eventually};

/// A purchase's outcome without crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scenario {
    Bought,
    Declined,
    /// The stock is gone before the reservation.
    SoldOut,
    /// The payment is approved, but the reservation has expired.
    Expired,
}

/// Every crash point, with a scenario that reaches it. `asked`, `decided` and `made-void` are in the
/// financial service.
const STEPS: [(Scenario, &str); 17] = [
    (Scenario::Bought, "begun"),
    (Scenario::Bought, "reserved"),
    (Scenario::Bought, "asked"),
    (Scenario::Bought, "decided"),
    (Scenario::Bought, "authorized"),
    (Scenario::Bought, "committed"),
    (Scenario::Bought, "completed"),
    (Scenario::Declined, "decided"),
    (Scenario::Declined, "released"),
    (Scenario::Declined, "aborted"),
    (Scenario::SoldOut, "released"),
    (Scenario::SoldOut, "aborted"),
    (Scenario::Expired, "released"),
    (Scenario::Expired, "aborted"),
    (Scenario::Expired, "made-void"),
    (Scenario::Expired, "voided"),
    (Scenario::Expired, "settled"),
];

/// Points where the frontend waits for the financial service. It compensates after about six seconds.
const AT_PAYMENT: [&str; 2] = ["asked", "decided"];

/// Where a purchase's frontend is killed, and where its first finisher is then killed.
const FINISHER_DIES: [(&str, &str); 6] = [
    ("begun", "claimed"),
    ("reserved", "released"),
    ("asked", "aborted"),
    ("decided", "voided"),
    ("authorized", "settled"),
    ("committed", "completed"),
];

/// Where a purchase's frontend is killed, and where its finisher is paused while another process is killed.
const FINISHER_PAUSES: [(&str, &str); 7] = [
    ("begun", "claimed"),
    ("reserved", "released"),
    ("asked", "aborted"),
    ("decided", "made-void"),
    ("decided", "voided"),
    ("authorized", "settled"),
    ("committed", "completed"),
];

/// Units of an item.
const LISTED: u32 = 5;
/// How many of them a purchase buys.
const WANTED: u32 = 2;

const SKU: &str = "L-1";

struct Market {
    cluster: Arc<Cluster>,
    points: Points,
    seller: User,
    /// All belong to one buyer.
    sessions: Vec<User>,
}

enum Victim {
    Process(&'static str),
    /// Resolved at the time of the kill.
    ProductLeader,
}

/// A purchase paused at `begun`.
struct Begun {
    session: usize,
    key: String,
    answer: JoinHandle<Option<Answer>>,
    held: Held,
}

/// A purchase paused at a crash point.
struct Paused {
    scenario: Scenario,
    step: &'static str,
    session: usize,
    item: String,
    key: String,
    id: String,
    answer: JoinHandle<Option<Answer>>,
    held: Option<Held>,
}

impl Market {
    async fn open(nodes: usize, sessions: usize) -> Self {
        let points = Points::listen().await;
        let shape = Shape { nodes, crash_points: Some(points.address), ..Shape::SMALL };
        let cluster = Arc::new(Cluster::start(shape));
        let (mut seller, mut buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
        for user in [&mut seller, &mut buyer] {
            user.api = user.api.over_new_connections();
        }
        // One at a time, because logins that queue for their hashes may all time out.
        let mut logins = Vec::new();
        for _ in 0..sessions {
            logins.push(buyer.log_in().await);
        }
        Market { cluster, points, seller, sessions: logins }
    }

    /// Pauses one purchase at each of these steps, using the sessions from `first` on.
    async fn pause_at(
        &self,
        frontend: &str,
        first: usize,
        steps: &[(Scenario, &'static str)],
    ) -> Vec<Paused> {
        let base = &self.cluster.buyers[self.number_of(frontend)];
        let carts = (first..first + steps.len()).map(|session| self.fill_cart(base, session));
        let items = futures::future::join_all(carts).await;
        let wanted = (first..).zip(items).zip(steps.iter().copied());
        let (brief, long): (Vec<_>, Vec<_>) = wanted.partition(|(_, (_, step))| AT_PAYMENT.contains(step));
        let mut paused = Vec::new();
        for ((session, item), (scenario, step)) in long {
            let begun = self.begin(base, session).await;
            paused.push(self.advance(begun, item, scenario, step).await);
        }
        // Payment steps time out, so advance to them last and concurrently.
        let mut begun = Vec::new();
        for ((session, item), (scenario, step)) in brief {
            begun.push((self.begin(base, session).await, item, scenario, step));
        }
        let advanced =
            begun.into_iter().map(|(begun, item, scenario, step)| self.advance(begun, item, scenario, step));
        paused.extend(futures::future::join_all(advanced).await);
        paused.sort_by_key(|purchase| purchase.session);
        paused
    }

    /// Puts a new item into the cart of a session.
    async fn fill_cart(&self, base: &str, session: usize) -> String {
        let mut offer = lamp(category());
        (offer["quantity"], offer["sku"]) = (json!(LISTED), json!(SKU));
        let item = self.seller.sell(offer).await;
        let wanted = json!({"item_id": item, "quantity": WANTED});
        self.sessions[session].api.at(base).post("/cart/items", wanted).await.ok(200);
        item
    }

    /// Starts a purchase of the session's cart.
    async fn begin(&self, base: &str, session: usize) -> Begun {
        let api = self.sessions[session].api.at(base);
        let key = unique("saga");
        self.points.arm("begun", ANY);
        let request = api.call("POST", "/purchases").key(&key).json(card());
        let answer = tokio::spawn(request.attempt());
        let held = self.points.held("begun", ANY).await;
        self.points.disarm("begun", ANY);
        Begun { session, key, answer, held }
    }

    /// Advances a purchase to a step.
    async fn advance(&self, begun: Begun, item: String, scenario: Scenario, step: &'static str) -> Paused {
        let Begun { session, key, answer, held: begun } = begun;
        let id = begun.purchase.clone();
        let held = match scenario {
            _ if step == "begun" => begun,
            Scenario::Bought => self.resume_until(begun, step, &id).await,
            Scenario::Declined => {
                let reserved = self.resume_until(begun, "reserved", &id).await;
                self.points.disarm("reserved", &id);
                audit::decline(&self.financial(), &id).await;
                self.resume_until(reserved, step, &id).await
            }
            Scenario::SoldOut => {
                self.sell_elsewhere(&item).await;
                self.resume_until(begun, step, &id).await
            }
            Scenario::Expired => {
                let authorized = self.resume_until(begun, "authorized", &id).await;
                self.points.disarm("authorized", &id);
                self.expire(&id).await;
                self.resume_until(authorized, step, &id).await
            }
        };
        Paused { scenario, step, session, item, key, id, answer, held: Some(held) }
    }

    async fn resume_until(&self, held: Held, step: &str, purchase: &str) -> Held {
        self.points.arm(step, purchase);
        drop(held);
        self.points.held(step, purchase).await
    }

    fn number_of(&self, frontend: &str) -> usize {
        self.cluster.file.buyer.iter().position(|endpoint| endpoint.name == frontend).unwrap()
    }

    async fn sell_elsewhere(&self, item: &str) {
        let units = json!({"delta": -i64::from(LISTED)});
        self.seller.api.post(&format!("/items/{item}/units"), units).await.ok(200);
    }

    /// Simulates the expiry of a reservation.
    async fn expire(&self, purchase: &str) {
        let purchase_id = Bytes::copy_from_slice(Uuid::parse_str(purchase).unwrap().as_bytes());
        let release = product::command::Body::ReleaseReservation(ReleaseReservation { purchase_id });
        let command = product::Command { idempotency: None, body: Some(release) };
        let deadline = Instant::now() + HANG;
        self.cluster.products().execute(&command, deadline).await.unwrap();
    }

    /// Resumes the purchases.
    fn release(&self, paused: &mut [Paused]) {
        for purchase in paused {
            purchase.held = None;
            self.points.disarm(purchase.step, &purchase.id);
        }
    }

    /// Kills a process, resumes the purchases, and restarts it.
    async fn kill(&self, victim: &str, paused: &mut [Paused]) {
        println!("killing {victim} with {} purchases in flight", paused.len());
        self.cluster.kill(victim);
        self.release(paused);
        self.start(victim).await;
    }

    /// Kills a backend process with a purchase paused at every step, and checks the responses.
    async fn kill_and_answer(&self, victim: Victim, first: usize) -> Vec<(&'static str, String, Answer)> {
        let mut paused = self.pause_at("buyer-2", first, &STEPS).await;
        let victim = &match victim {
            Victim::Process(name) => name.to_owned(),
            Victim::ProductLeader => audit::product_leader(&self.cluster).await,
        };
        self.kill(victim, &mut paused).await;
        let mut answers = Vec::new();
        for purchase in &mut paused {
            let answer = (&mut purchase.answer).await.unwrap();
            let mut answer = answer.unwrap_or_else(|| panic!("{}: no answer", purchase.step));
            if answer.status == 504 {
                println!("{victim} died at {:?} {}: 504, repeating", purchase.scenario, purchase.step);
                answer = self.retry(purchase, "buyer-2").await;
            }
            answers.push((purchase.step, purchase.item.clone(), answer));
        }
        let codes: Vec<u16> = answers.iter().map(|(.., answer)| answer.status).collect();
        println!("{victim}: {codes:?}");
        let history = History::of(&self.sessions[0]).await;
        for (step, item, answer) in &answers {
            assert_agrees(step, item, answer, &history);
        }
        for purchase in paused {
            self.assert_finished(&purchase, &history).await;
            // The session is used again, with another item.
            self.sessions[purchase.session].api.delete("/cart").await.ok(204);
        }
        answers
    }

    /// Asserts that the purchase holds no stock, and that its item is either bought or still in the cart.
    async fn assert_finished(&self, purchase: &Paused, history: &History) {
        let Paused { scenario, step, item, session, .. } = purchase;
        let bought =
            history.of_item(item).inspect(|it| assert_eq!(it["lines"][0]["sku"], SKU, "{step}")).is_some();
        let user = &self.sessions[*session];
        let shown = user.api.get(&format!("/items/{item}")).await;
        // A sold-out item may be hidden.
        let on_sale = shown.body["quantity"].as_u64().filter(|_| shown.status == 200).unwrap_or(0);
        let left = match (scenario, bought) {
            (Scenario::SoldOut, _) => 0,
            (_, true) => LISTED - WANTED,
            (_, false) => LISTED,
        };
        assert_eq!(on_sale, u64::from(left), "{scenario:?} {step}: units of it are still reserved");
        let cart = user.api.get("/cart").await.ok(200);
        let there = cart["lines"].as_array().unwrap().iter().any(|line| line["item_id"] == *item);
        assert_ne!(there, bought, "{scenario:?} {step}: item {item} is in the cart, or was bought: {cart}");
    }

    async fn start(&self, name: &str) {
        self.cluster.run(name);
        let file = &self.cluster.file;
        let frontends = file.buyer.iter().chain(&file.seller);
        if let Some(frontend) = frontends.into_iter().find(|endpoint| endpoint.name == name) {
            self.cluster.wait_for(&format!("http://{}/readyz", frontend.address));
        } else if name == file.financial.members[0].name {
            self.cluster.wait_for(&format!("{}/healthz", self.financial()));
        } else {
            self.cluster.wait_for_node(name).await;
        }
    }

    fn financial(&self) -> String {
        format!("http://{}", self.cluster.file.financial.members[0].address)
    }

    /// Retries a purchase through this frontend until its outcome is known.
    async fn retry(&self, purchase: &Paused, frontend: &str) -> Answer {
        let base = &self.cluster.buyers[self.number_of(frontend)];
        let api = self.sessions[purchase.session].api.at(base);
        let buy = || api.call("POST", "/purchases").key(&purchase.key).json(card()).send();
        let outcome = async || Some(buy().await).filter(|answer| answer.status != 504);
        eventually(&format!("the outcome at {} is known", purchase.step), outcome).await
    }

    /// Kills the frontends whose finishers are paused at the points of `FINISHER_DIES`.
    async fn kill_finishers(&self, orphans: &[Paused]) {
        let mut held = Vec::new();
        for (died_at, step) in FINISHER_DIES {
            let orphan = orphans.iter().find(|orphan| orphan.step == died_at).unwrap();
            held.push(self.points.held(step, &orphan.id).await);
        }
        let mut finishers: Vec<_> = held.iter().filter_map(|held| self.cluster.name_of(held.pid)).collect();
        finishers.sort();
        finishers.dedup();
        assert!(!finishers.is_empty());
        println!("killing the finishers {finishers:?}");
        for finisher in &finishers {
            self.cluster.kill(finisher);
        }
        for (died_at, step) in FINISHER_DIES {
            let orphan = orphans.iter().find(|orphan| orphan.step == died_at).unwrap();
            self.points.disarm(step, &orphan.id);
        }
        drop(held);
        for finisher in &finishers {
            self.start(finisher).await;
        }
    }

    /// Audits the cluster, and asserts that these purchases are finished.
    async fn balance(&self, ended: impl Iterator<Item = &Paused>) -> History {
        let history = History::of(&self.sessions[0]).await;
        audit::balance(&self.cluster, &self.financial(), &[&self.sessions[0]]).await;
        for purchase in ended {
            self.assert_finished(purchase, &history).await;
        }
        history
    }

    /// Continuously asserts that each unit is on sale, reserved or sold.
    fn watch_units(&self) -> JoinHandle<()> {
        let products = self.cluster.products();
        tokio::spawn(async move {
            loop {
                let totals = audit::totals(&products).await;
                let there = totals.units_on_sale + totals.units_reserved + totals.units_sold;
                assert_eq!(there, totals.units_listed, "{totals:?}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
    }
}

/// Asserts that a response agrees with the history.
fn assert_agrees(step: &str, item: &str, answer: &Answer, history: &History) {
    match answer.status {
        201 => {
            let bought =
                history.of_item(item).unwrap_or_else(|| panic!("{step}: {answer:?} is not in the history"));
            assert_eq!(answer.body["purchase_id"], bought["purchase_id"], "{step}");
            assert_eq!((&answer.body["total"], &answer.body["lines"]), (&bought["total"], &bought["lines"]));
        }
        409 => assert_eq!(
            (answer.body["code"].as_str(), history.of_item(item)),
            (Some("insufficient_stock"), None)
        ),
        402 => {
            assert_eq!(
                (answer.body["code"].as_str(), history.of_item(item)),
                (Some("payment_declined"), None)
            )
        }
        503 => assert_eq!(history.of_item(item), None, "{step}: {answer:?}"),
        // The request timed out while paused. The retries at the end check its outcome.
        504 => {}
        _ => panic!("{step}: {answer:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn any_crash_at_any_step_passes_the_audit() {
    let market = Market::open(3, 2 * STEPS.len()).await;
    let second = STEPS.len();
    let watch = market.watch_units();

    // The frontend dies, and its clients go away.
    let mut orphans = market.pause_at("buyer-1", 0, &STEPS).await;
    for (died_at, step) in FINISHER_DIES {
        let orphan = orphans.iter().find(|orphan| orphan.step == died_at).unwrap();
        market.points.arm(step, &orphan.id);
    }
    market.kill("buyer-1", &mut orphans).await;
    let mut answered = Vec::new();
    for orphan in &mut orphans {
        if let Some(answer) = (&mut orphan.answer).await.unwrap() {
            // The buyer does not wait for the void.
            let void_in_flight = matches!(orphan.step, "made-void" | "voided" | "settled");
            let is_from_before = void_in_flight || answer.status == 504;
            assert!(is_from_before, "{}: a response from a killed frontend: {answer:?}", orphan.step);
            answered.push((orphan.step, orphan.item.clone(), answer));
        }
    }

    // Others die, and the clients wait for their answers.
    answered.extend(market.kill_and_answer(Victim::Process("financial"), second).await);
    answered.extend(market.kill_and_answer(Victim::ProductLeader, second).await);
    market.kill_finishers(&orphans).await;
    answered.extend(market.kill_and_answer(Victim::Process("customer-1"), second).await);

    // The frontend dies, and its clients repeat their requests elsewhere at once.
    let mut repeated = market.pause_at("buyer-2", second, &STEPS).await;
    market.kill("buyer-2", &mut repeated).await;
    let mut declined = vec![];
    for purchase in &repeated {
        let answer = market.retry(purchase, "buyer-1").await;
        if answer.status == 402 {
            declined.push(&purchase.id);
        }
        answered.push((purchase.step, purchase.item.clone(), answer));
    }

    audit::all_finished(&market.cluster).await;
    let history = market.balance(orphans.iter().chain(&repeated)).await;
    for (step, item, answer) in &answered {
        assert_agrees(step, item, answer, &history);
    }
    for orphan in &orphans {
        if orphan.scenario == Scenario::Declined && orphan.step == "aborted" {
            declined.push(&orphan.id);
        }
        let sold = matches!(orphan.step, "committed" | "completed");
        assert_eq!(history.of_item(&orphan.item).is_some(), sold, "{:?} {}", orphan.scenario, orphan.step);
    }

    // Even a late retry learns the outcome, and an interrupted purchase now succeeds.
    for purchase in orphans.iter().chain(&repeated) {
        let answer = market.retry(purchase, "buyer-2").await;
        let expected = match purchase.scenario {
            Scenario::SoldOut => 409,
            // A decline is final only if it was recorded. Otherwise no client has seen it.
            Scenario::Declined if declined.contains(&&purchase.id) => 402,
            _ => 201,
        };
        assert_eq!(answer.status, expected, "{:?} {}: {answer:?}", purchase.scenario, purchase.step);
        if let Some(before) = history.of_item(&purchase.item) {
            assert_eq!(answer.body["purchase_id"], before["purchase_id"], "{}", purchase.step);
        }
        let again = market.retry(purchase, "buyer-1").await;
        assert_eq!((again.status, &again.body["purchase_id"]), (expected, &answer.body["purchase_id"]));
    }
    market.balance(orphans.iter().chain(&repeated)).await;
    assert!(!watch.is_finished(), "{:?}", watch.await);
    watch.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn any_crash_during_recovery_passes_the_audit() {
    let count = FINISHER_PAUSES.len();
    let market = Market::open(3, 3 * count).await;
    let watch = market.watch_units();

    // Abandon one set of purchases for each of the three later victims.
    let steps = [FINISHER_PAUSES.map(|(died_at, _)| (Scenario::Bought, died_at)); 3].concat();
    let mut orphans = market.pause_at("buyer-1", 0, &steps).await;
    for (orphan, (_, step)) in orphans.iter().zip(FINISHER_PAUSES.into_iter().cycle()) {
        market.points.arm(step, &orphan.id);
    }
    market.kill("buyer-1", &mut orphans).await;
    let mut finishers = Vec::new();
    for (orphan, (_, step)) in orphans.iter_mut().zip(FINISHER_PAUSES.into_iter().cycle()) {
        let answer = (&mut orphan.answer).await.unwrap();
        let is_from_before = answer.as_ref().is_none_or(|answer| answer.status == 504);
        assert!(is_from_before, "{}: a response from a killed frontend: {answer:?}", orphan.step);
        finishers.push(market.points.held(step, &orphan.id).await);
    }

    for (n, left) in orphans.chunks(count).enumerate() {
        let victim = ["financial", &audit::product_leader(&market.cluster).await, "customer-1"][n].to_owned();
        println!("killing {victim} with finishers at {count} steps");
        market.cluster.kill(&victim);
        for (orphan, (_, step)) in left.iter().zip(FINISHER_PAUSES) {
            market.points.disarm(step, &orphan.id);
        }
        drop(finishers.drain(..count));
        market.start(&victim).await;
    }

    audit::all_finished(&market.cluster).await;
    let history = market.balance(orphans.iter()).await;
    for orphan in &orphans {
        assert_eq!(history.of_item(&orphan.item).is_some(), orphan.step == "committed", "{}", orphan.step);
        market.retry(orphan, "buyer-2").await.ok(201);
    }
    market.balance(orphans.iter()).await;
    assert!(!watch.is_finished(), "{:?}", watch.await);
    watch.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_seller_frontend_recovers_abandoned_purchases() {
    const LEFT_AT: [&str; 3] = ["reserved", "authorized", "committed"];
    let market = Market::open(1, LEFT_AT.len()).await;
    let mut orphans = market.pause_at("buyer-1", 0, &LEFT_AT.map(|step| (Scenario::Bought, step))).await;
    market.cluster.kill("buyer-2");
    market.cluster.kill("buyer-1");
    market.release(&mut orphans);
    audit::all_finished(&market.cluster).await;
    market.start("buyer-2").await;
    // Point the sessions at the running frontend.
    let living = market.cluster.buyers[1].clone();
    let sessions = market.sessions.into_iter().map(|user| User { api: user.api.at(&living), ..user });
    let market = Market { sessions: sessions.collect(), ..market };
    let history = market.balance(orphans.iter()).await;
    for orphan in &orphans {
        assert_eq!(history.of_item(&orphan.item).is_some(), orphan.step == "committed", "{}", orphan.step);
    }
    let ledger = audit::ledger(&market.financial()).await;
    assert_eq!((&ledger["voided"]["count"], &ledger["charged"]["count"]), (&json!(1), &json!(1)), "{ledger}");
}
