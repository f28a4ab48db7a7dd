//! A frontend's router.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_runtime::http::erase;
use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::get;

use crate::app::{App, Context};
use crate::problem::Problem;
use crate::server::health;
use crate::server::observe::{AccessLog, observe};
use crate::{currency, rest};

const FRESH_KEYS_WITHIN: Duration = Duration::from_millis(500);

/// All routes of a frontend, with their middleware.
///
/// # Errors
/// The OpenAPI document can't be serialized.
pub fn router(app: Arc<App>, unversioned: Router<Arc<App>>) -> anyhow::Result<Router> {
    let (operations, description) = rest::router(app.role);
    let description = serde_json::to_value(rest::describe(app.role, description))?;
    let description: bytes::Bytes = rest::constrain(description, app.min_password_length).to_string().into();
    let operations = operations
        .route_layer(from_fn_with_state(app.clone(), currency::guard))
        .method_not_allowed_fallback(erase(async || Problem::method_not_allowed()))
        .fallback(erase(async || Problem::not_found()));
    let own = unversioned
        .route("/.well-known/jwks.json", get(erase(jwks)))
        .route("/openapi.json", get(erase(async move || json(description))))
        .method_not_allowed_fallback(erase(async || Problem::method_not_allowed()));
    Ok(operations
        .merge(own)
        // A single layer, because each one costs as much as a small handler.
        .layer(from_fn_with_state(AccessLog(app.access_log), observe))
        .with_state(app))
}

async fn jwks(context: Context) -> Result<axum::Json<serde_json::Value>, Problem> {
    // A verifier asks when it meets a new key, so the cache is only for outages.
    let keys = match context.jwt_keys.stale() {
        Some(stale) => context
            .jwt_keys
            .fetch(&context.databases, Instant::now() + FRESH_KEYS_WITHIN)
            .await
            .unwrap_or(stale),
        None => context.fetch_jwt_keys().await?,
    };
    Ok(axum::Json(keys.jwks()))
}

pub fn probes() -> Router<Arc<App>> {
    Router::new().route("/healthz", get(erase(health::alive))).route("/readyz", get(erase(health::ready)))
}

pub fn probes_and_metrics() -> Router<Arc<App>> {
    probes().route("/metrics", get(erase(async || agora_runtime::telemetry::render())))
}

fn json(text: bytes::Bytes) -> impl axum::response::IntoResponse {
    ([(axum::http::header::CONTENT_TYPE, "application/json")], text)
}
