//! Liveness, readiness and metrics, which need no role. They are served while a large ledger loads or migrates.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use agora_runtime::http::erase;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::ledger::LedgerHandle;

/// Without a quorum, a scrape gets the other metrics.
const COUNT_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(super) struct Probes {
    ledger: Arc<OnceLock<LedgerHandle>>,
    stop: CancellationToken,
}

impl Probes {
    pub(super) fn new(stop: CancellationToken) -> Self {
        Probes { ledger: Arc::default(), stop }
    }

    pub(super) fn report_on(&self, ledger: LedgerHandle) {
        self.ledger.get_or_init(|| ledger);
    }

    fn refuses_payments_because(&self) -> Option<String> {
        match self.ledger.get() {
            _ if self.stop.is_cancelled() => Some("stopping".into()),
            Some(ledger) => ledger.refuses_payments_because(),
            None => Some("loading its data".into()),
        }
    }

    pub(super) fn router(&self) -> Router {
        Router::new()
            .route("/healthz", get(erase(async || "ok\n")))
            .route("/readyz", get(erase(ready)))
            .route("/metrics", get(erase(metrics)))
            .with_state(self.clone())
    }
}

async fn ready(State(probes): State<Probes>) -> Response {
    match probes.refuses_payments_because() {
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, why + "\n").into_response(),
        None => "ok\n".into_response(),
    }
}

/// In Prometheus' text format. The service's own metrics have no labels.
async fn metrics(State(probes): State<Probes>) -> String {
    let mut text = format!(
        "# HELP agora_financial_syncs_total Calls of fsync and fdatasync\n\
         # TYPE agora_financial_syncs_total counter\nagora_financial_syncs_total {}\n\
         # HELP agora_financial_transactions_limit Capacity of the ledger, which only its disks limit\n\
         # TYPE agora_financial_transactions_limit gauge\nagora_financial_transactions_limit +Inf\n\
         # HELP agora_financial_accepts_payments Whether this member takes new payments\n\
         # TYPE agora_financial_accepts_payments gauge\nagora_financial_accepts_payments {}\n",
        agora_storage::syncs(),
        u8::from(probes.refuses_payments_because().is_none())
    );
    if let Some(ledger) = probes.ledger.get()
        && let Ok(Ok(totals)) = timeout(COUNT_TIMEOUT, ledger.totals()).await
    {
        text += &format!(
            "# HELP agora_financial_transactions Transactions in the ledger\n\
             # TYPE agora_financial_transactions gauge\nagora_financial_transactions {}\n",
            totals.transactions()
        );
    }
    text + &agora_runtime::telemetry::render()
}
