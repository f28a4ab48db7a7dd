//! The liveness and readiness probes, `/healthz` and `/readyz`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_proto::common::Role;
use agora_proto::limits::RELEASED_CLUSTER_VERSION;
use agora_proto::v1::customer::{self, GetAccount};
use agora_proto::v1::product::{self, GetSellerRating};
use axum::Json;
use axum::extract::State;
use serde::Serialize;

use crate::app::App;
use crate::currency;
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

/// Not rate-limited, so concurrent probes share one check. The error names the unavailable database.
pub async fn ready(State(app): State<Arc<App>>) -> Result<Json<Healthy>, Problem> {
    app.readiness.run(check_databases(&app)).await.map(|()| Json(Healthy { status: "ready" }))
}

/// Checks that both databases serve linearizable reads, and know the commands that this frontend sends.
/// The financial service is left out: its outage would
/// make every frontend unready, though browsing still works.
async fn check_databases(app: &App) -> Result<(), Problem> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    // Overload does not make a database unready.
    let databases = app.databases.routine();
    let probe = GetAccount { role: Role::Seller.into(), user_id: 0 };
    let customer = databases.query_customer(deadline, customer::query::Body::GetAccount(probe));
    let nothing = GetSellerRating { seller_id: 0 };
    let product = databases.query_product(deadline, product::query::Body::GetSellerRating(nothing));
    let (customer, product) = tokio::join!(customer, product);
    check("customer", customer)?;
    check("product", product)?;
    currency::require(app, deadline).await?;
    // A cluster version never goes back.
    let has_versions = async || {
        let (customer, product) = (&databases.customer, &databases.product);
        tokio::try_join!(
            customer.require_version(RELEASED_CLUSTER_VERSION),
            product.require_version(RELEASED_CLUSTER_VERSION)
        )
        .map(drop)
    };
    app.has_versions.get_or_try_init(has_versions).await.map(drop).map_err(Problem::unavailable)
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
