//! The refund saga's crash matrix: kills each kind of process with a refund paused at every step.
//!
//! In the end each line's units must be back once, and its money too.

use std::sync::Arc;

use futures::future::join_all;
use serde_json::json;
use tokio::task::JoinHandle;

use super::audit::{self, History};
use super::points::{Held, Points};
use crate::api::{Answer, Call, User, category, lamp};
use crate::cluster::{Cluster, Shape};
use crate::wait::until;

/// `refund-asked` and `refund-decided` are in the financial service.
const STEPS: [&str; 7] = [
    "status-changed",
    "returned",
    "return-recorded",
    "refund-asked",
    "refund-decided",
    "repaid",
    "repayment-recorded",
];
/// Where the first finisher of a refund that was abandoned at its first step is killed.
const FINISHER_STEPS: [&str; 4] = ["refund-claimed", "returned", "return-recorded", "repaid"];

struct Market {
    cluster: Arc<Cluster>,
    points: Points,
    seller: User,
    buyer: User,
}

/// A purchase of two of an item's ten units.
struct Line {
    id: String,
    item: String,
}

struct Paused {
    line: Line,
    step: &'static str,
    answer: JoinHandle<Option<Answer>>,
    held: Held,
}

impl Market {
    async fn open() -> Self {
        let points = Points::listen().await;
        let shape = Shape { nodes: 3, crash_points: Some(points.address), ..Shape::SMALL };
        let cluster = Arc::new(Cluster::start(shape));
        let (mut seller, mut buyer) = (User::seller(&cluster).await, User::buyer(&cluster).await);
        for user in [&mut seller, &mut buyer] {
            user.api = user.api.over_new_connections();
        }
        Market { cluster, points, seller, buyer }
    }

    async fn buy(&self, count: usize) -> Vec<Line> {
        let mut lines = Vec::new();
        for _ in 0..count {
            let item = self.seller.sell(lamp(category())).await;
            lines.push(Line { id: self.buyer.order(&item, 2).await, item });
        }
        lines
    }

    fn url(&self, name: &str) -> String {
        let (.., address) = self.cluster.file.processes().find(|(_, other, _)| *other == name).unwrap();
        format!("http://{address}")
    }

    /// A cancellation at a buyer frontend, and a refund at a seller frontend.
    fn call(&self, frontend: &str, Line { id, item }: &Line) -> Call {
        let (user, path, body) = if frontend.starts_with("buyer") {
            (&self.buyer, format!("/purchases/{id}/lines/{item}/cancel"), json!({}))
        } else {
            (&self.seller, format!("/sales/{id}/{item}/refund"), json!({"restock": true}))
        };
        user.api.at(&self.url(frontend)).call("POST", &path).key(id).json(body)
    }

    async fn pause(&self, frontend: &str, lines: Vec<Line>, steps: &[&'static str]) -> Vec<Paused> {
        join_all(lines.into_iter().zip(steps).map(async |(line, &step)| {
            self.points.arm(step, &line.id);
            let mut answer = tokio::spawn(self.call(frontend, &line).attempt());
            let held = loop {
                tokio::select! {
                    biased;
                    held = self.points.held(step, &line.id) => break held,
                    // A call may time out before its step, after an earlier kill.
                    _ = &mut answer => answer = tokio::spawn(self.call(frontend, &line).attempt()),
                }
            };
            Paused { line, step, answer, held }
        }))
        .await
    }

    /// Kills and restarts a process, and lets the paused refunds go on.
    async fn kill(&self, victim: &str, paused: Vec<Paused>) -> Vec<Line> {
        self.cluster.kill(victim);
        let mut answers = Vec::new();
        for Paused { line, step, answer, held } in paused {
            self.points.disarm(step, &line.id);
            drop(held);
            answers.push((line, step, answer));
        }
        self.restart(victim);
        let mut lines = Vec::new();
        for (line, step, answer) in answers {
            let status = answer.await.unwrap().map(|answer| answer.status);
            assert!(matches!(status, None | Some(200 | 504)), "{victim} died at {step}: {status:?}");
            lines.push(line);
        }
        lines
    }

    fn restart(&self, name: &str) {
        self.cluster.run(name);
        self.cluster.wait_for(&format!("{}/readyz", self.url(name)));
    }

    /// Retries until it succeeds, which means that the units are back.
    async fn retry(&self, frontend: &str, line: &Line) {
        until("the line is refunded", async || {
            let answer = self.call(frontend, line).send().await;
            assert!(matches!(answer.status, 200 | 503 | 504), "{answer:?}");
            answer.status == 200
        })
        .await;
        self.assert_restocked(line).await;
    }

    async fn assert_restocked(&self, line: &Line) {
        assert_eq!(self.buyer.api.get(&format!("/items/{}", line.item)).await.ok(200)["quantity"], 10);
    }

    /// Waits until no refund is pending, and asserts that all `count` purchases were undone exactly once.
    async fn balance(&self, count: usize) {
        until("no refund is pending", async || {
            let history = History::of(&self.buyer).await;
            let lines: Vec<_> = history.purchases.iter().map(|purchase| &purchase["lines"][0]).collect();
            assert!(lines.len() == count && lines.iter().all(|line| line["status"] != "paid"), "{lines:?}");
            lines.iter().all(|line| line.get("refund_pending").is_none())
        })
        .await;
        let ledger = audit::ledger(&self.url("financial")).await;
        let all = json!({"count": count, "cents": 2500 * count});
        assert_eq!((&ledger["charged"], &ledger["refunded"]), (&all, &all));
        let totals = audit::totals(&self.cluster.products()).await;
        assert_eq!((totals.units_sold, totals.units_on_sale), (0, 10 * count as u64));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn any_crash_at_any_step_of_a_refund_pays_back_once() {
    let market = Market::open().await;
    let count = 5 * STEPS.len() + FINISHER_STEPS.len();
    let mut lines = market.buy(count).await;
    let mut take = |count: usize| lines.split_off(lines.len() - count);

    // The frontend dies, and its clients go away.
    let mut orphans = market.pause("buyer-1", take(FINISHER_STEPS.len()), &[STEPS[0]; 4]).await;
    orphans.iter().zip(FINISHER_STEPS).for_each(|(orphan, step)| market.points.arm(step, &orphan.line.id));
    orphans.extend(market.pause("buyer-1", take(STEPS.len()), &STEPS).await);
    let orphans = market.kill("buyer-1", orphans).await;

    // The frontend dies, and its clients retry elsewhere.
    let paused = market.pause("seller-1", take(STEPS.len()), &STEPS).await;
    for line in market.kill("seller-1", paused).await {
        market.retry("seller-2", &line).await;
    }

    // Others die, and the clients wait for their answers.
    for victim in ["financial", &audit::product_leader(&market.cluster).await, "customer-1"] {
        let paused = market.pause("buyer-2", take(STEPS.len()), &STEPS).await;
        for line in market.kill(victim, paused).await {
            market.retry("buyer-1", &line).await;
        }
    }

    // The finishers of the first refunds die too.
    let mut held = Vec::new();
    for (orphan, step) in orphans.iter().zip(FINISHER_STEPS) {
        held.push(market.points.held(step, &orphan.id).await);
    }
    let mut finishers: Vec<_> = held.iter().filter_map(|held| market.cluster.name_of(held.pid)).collect();
    finishers.sort();
    finishers.dedup();
    assert!(!finishers.is_empty());
    finishers.iter().for_each(|finisher| market.cluster.kill(finisher));
    orphans.iter().zip(FINISHER_STEPS).for_each(|(orphan, step)| market.points.disarm(step, &orphan.id));
    drop(held);
    finishers.iter().for_each(|finisher| market.restart(finisher));

    market.balance(count).await;
    // A late retry gets the first answer, and changes nothing.
    for orphan in &orphans {
        market.assert_restocked(orphan).await;
        market.retry("buyer-2", orphan).await;
    }
    market.balance(count).await;
}
