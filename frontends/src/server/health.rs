//! The liveness and readiness probes, `/healthz` and `/readyz`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_proto::common::Role;
use agora_proto::customer::{self, GetAccount};
use agora_proto::product::{self, GetSellerRating};
use axum::Json;
use axum::extract::State;
use serde::Serialize;
use tokio::sync::Mutex;

use crate::app::App;
use crate::databases::Failure;
use crate::problem::Problem;

/// How long the databases may take to answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize)]
pub struct Healthy {
    status: &'static str,
}

/// Checks no dependency, because restarting a frontend does not repair a database.
pub async fn alive() -> Json<Healthy> {
    Json(Healthy { status: "alive" })
}

/// Coalesces concurrent calls, so that only one runs at a time.
pub struct SingleFlight<T>(Mutex<Option<(Instant, T)>>);

impl<T> Default for SingleFlight<T> {
    fn default() -> Self {
        SingleFlight(Mutex::new(None))
    }
}

impl<T: Clone> SingleFlight<T> {
    /// Returns a result that completed after this call began. Runs `work` if there is none.
    async fn run(&self, work: impl Future<Output = T>) -> T {
        let started = Instant::now();
        let mut last = self.0.lock().await;
        if let Some((_, answer)) = last.as_ref().filter(|(completed, _)| *completed > started) {
            return answer.clone();
        }
        let answer = work.await;
        *last = Some((Instant::now(), answer.clone()));
        answer
    }
}

/// Not rate-limited, so concurrent probes share one check. The error names the unavailable database.
pub async fn ready(State(app): State<Arc<App>>) -> Result<Json<Healthy>, Problem> {
    app.readiness.run(check_databases(&app)).await.map(|()| Json(Healthy { status: "ready" }))
}

/// Checks that both databases serve linearizable reads. The financial service is left out: its outage would
/// make every frontend unready, though browsing still works.
async fn check_databases(app: &App) -> Result<(), Problem> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    // Overload does not make a database unready.
    let databases = app.databases.patient();
    let nobody = GetAccount { role: Role::Seller.into(), user_id: 0 };
    let customer = databases.query_customer(deadline, customer::query::Body::GetAccount(nobody));
    let nothing = GetSellerRating { seller_id: 0 };
    let product = databases.query_product(deadline, product::query::Body::GetSellerRating(nothing));
    let (customer, product) = tokio::join!(customer, product);
    check("customer", customer)?;
    check("product", product)
}

/// A refusal also shows that the database is up.
fn check<T>(database: &str, answer: Result<T, Failure>) -> Result<(), Problem> {
    match answer {
        Ok(_) | Err(Failure::Refused(_)) => Ok(()),
        Err(failure) => {
            Err(Problem::unavailable(format!("the {database} database does not answer: {failure}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn concurrent_callers_share_a_fresh_result() {
        let (shared, runs) = (SingleFlight::default(), AtomicUsize::new(0));
        let run = || {
            shared.run(async {
                tokio::time::sleep(Duration::from_millis(1)).await;
                runs.fetch_add(1, Ordering::Relaxed)
            })
        };
        let answers = join_all((0..100).map(|_| run())).await;
        assert_eq!(answers, [0; 100]);
        let before = runs.load(Ordering::Relaxed);
        assert_eq!(run().await, before, "a new question gets a new answer");
    }
}
