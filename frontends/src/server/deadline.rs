//! The hard deadline of a request.

use std::time::Duration;

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::app::{Arrival, REQUEST_TIMEOUT};
use crate::problem::Problem;

/// Extra time for a handler to report its own timeout.
const GRACE: Duration = Duration::from_millis(500);

/// Enforces the hard deadline. Requests that are exempt from admission control have none.
pub async fn with_deadline(request: Request, next: Next) -> Response {
    let Some(Arrival(at)) = request.extensions().get().copied() else { return next.run(request).await };
    let is_read_only = request.method().is_safe();
    match tokio::time::timeout_at((at + REQUEST_TIMEOUT + GRACE).into(), next.run(request)).await {
        Ok(response) => response,
        Err(_) => interrupted(is_read_only, "the request took too long"),
    }
}

/// The response for a request that was cut off. A mutation may have taken effect.
pub fn interrupted(is_read_only: bool, why: &str) -> Response {
    let problem = if is_read_only { Problem::unavailable(why) } else { Problem::outcome_unknown() };
    problem.into_response()
}
