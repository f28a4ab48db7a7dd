//! Per-request middleware: request id, hard deadline, panic recovery, metrics, traces and logs.
//!
//! It never records a body, a token or an idempotency key.

use std::any::Any;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use agora_runtime::http::Peer;
use agora_runtime::recorder::calls::Serving;
use agora_runtime::recorder::{Class, label};
use agora_runtime::telemetry::{Span, TRACEPARENT};
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use tracing::Instrument;
use uuid::{Builder, Uuid};

use crate::app::{Arrival, REQUEST_TIMEOUT};
use crate::problem::Problem;

/// Extra time for a handler to report its own timeout.
const GRACE: Duration = Duration::from_millis(500);

const REQUESTS: &str = "agora_frontend_requests_total";
const SECONDS: &str = "agora_frontend_request_seconds";

/// Whether each request gets a log line.
#[derive(Clone, Copy, Debug)]
pub struct AccessLog(pub bool);

impl AccessLog {
    /// The client and the path, if they are to be logged. The query may hold what a user searched for.
    fn entry(self, request: &Request) -> Option<(IpAddr, String)> {
        let Peer(client) = self.0.then(|| request.extensions().get())??;
        Some((client.ip(), request.uri().path().to_owned()))
    }
}

/// Correlates a response with its log lines.
static REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// The longest id accepted from a caller.
const REQUEST_ID_BYTES: usize = 64;

pub async fn observe(State(log): State<AccessLog>, request: Request, next: Next) -> Response {
    let started = Instant::now();
    let id = request_id(&request);
    let method = method(request.method());
    let path = request.extensions().get::<MatchedPath>().cloned();
    let route = path.as_ref().map_or("none", MatchedPath::as_str).to_owned();
    let (trace, entry) = (trace(&request, method, &route), log.entry(&request));
    // The route is a pattern, so it names no account or item.
    let call = || (None, label(Class::Call, method, format_args!(" {route}")));
    let serving = Serving::begin(|| route.starts_with("/v1/").then(call));
    let (request_id, trace_id) = (id.to_str().unwrap_or_default(), trace.trace_id());
    let span = tracing::info_span!("request", id = request_id, method, route, trace_id);
    let answer = AssertUnwindSafe(with_deadline(request, next)).catch_unwind().instrument(span.clone());
    let mut response =
        trace.scope(&serving, answer).await.unwrap_or_else(|panic| span.in_scope(|| panicked(panic)));
    let (status, took) = (response.status(), started.elapsed());
    serving.respond(status.as_u16());
    trace.set("http.response.status_code", i64::from(status.as_u16()));
    if status.is_server_error() {
        trace.fail(&status);
    }
    metrics::counter!(REQUESTS, "method" => method, "route" => route.clone(), "status" => status.as_str().to_owned())
        .increment(1);
    metrics::histogram!(SECONDS, "method" => method, "route" => route).record(took);
    span.in_scope(|| {
        let (status, took_us) = (status.as_u16(), u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
        if let Some((client, path)) = entry {
            tracing::info!(target: "access", %client, method, path, status, took_us);
        }
        // A 503 is backpressure, and database failures are logged where they occur. Thousands of warnings a
        // second would worsen the overload.
        if status >= 500 && status != 503 {
            tracing::warn!(status, took_us, "answered");
        } else {
            tracing::debug!(status, took_us, "answered");
        }
    });
    response.headers_mut().insert(REQUEST_ID.clone(), id);
    response
}

/// Probes and scrapes are not traced.
fn trace(request: &Request, method: &str, route: &str) -> Span {
    if !route.starts_with("/v1/") {
        return Span::default();
    }
    let parent = request.headers().get(TRACEPARENT).and_then(|value| value.to_str().ok());
    Span::server(|| format!("{method} {route}"), parent)
}

/// Records a request that admission control rejected, and adds its request id.
pub fn rejected(log: AccessLog, request: &Request, mut response: Response) -> Response {
    let (method, status) = (method(request.method()), response.status());
    if let Some((client, path)) = log.entry(request) {
        tracing::info!(target: "access", %client, method, path, status = status.as_u16());
    }
    let status = if status == StatusCode::TOO_MANY_REQUESTS { "429" } else { "503" };
    metrics::counter!(REQUESTS, "method" => method, "route" => "none", "status" => status).increment(1);
    response.headers_mut().insert(REQUEST_ID.clone(), request_id(request));
    response
}

/// The caller's id if it is safe to log, else a new one.
fn request_id(request: &Request) -> HeaderValue {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    let given = request.headers().get(&REQUEST_ID);
    let given =
        given.filter(|id| (1..=REQUEST_ID_BYTES).contains(&id.len()) && id.as_bytes().iter().all(plain));
    given.cloned().unwrap_or_else(|| {
        let mut buffer = Uuid::encode_buffer();
        // Ids need not be unguessable, so avoid the system call of `Uuid::new_v4`.
        let text = Builder::from_random_bytes(rand::random()).into_uuid().simple().encode_lower(&mut buffer);
        HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static("none"))
    })
}

/// Bounds the label's cardinality, since callers can invent methods.
fn method(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "GET",
        "HEAD" => "HEAD",
        "POST" => "POST",
        "PUT" => "PUT",
        "PATCH" => "PATCH",
        "DELETE" => "DELETE",
        "OPTIONS" => "OPTIONS",
        _ => "other",
    }
}

/// Logs the panic message, and keeps it out of the response.
fn panicked(panic: Box<dyn Any + Send + 'static>) -> Response {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default();
    tracing::error!(panic = text, "an operation panicked");
    Problem::internal().into_response()
}

/// Enforces the hard deadline. Requests that are exempt from admission control have none.
async fn with_deadline(request: Request, next: Next) -> Response {
    let Some(Arrival(at)) = request.extensions().get().copied() else { return next.run(request).await };
    let is_read_only = is_read_only(&request);
    match tokio::time::timeout_at((at + REQUEST_TIMEOUT + GRACE).into(), next.run(request)).await {
        Ok(response) => response,
        Err(_) => interrupted(is_read_only, "the request took too long"),
    }
}

/// A plan is posted only because it has a body.
pub fn is_read_only(request: &Request) -> bool {
    request.method().is_safe() || request.uri().path() == "/v1/import-plan"
}

/// The response for a request that was cut off. A mutation may have taken effect.
pub fn interrupted(is_read_only: bool, why: &str) -> Response {
    let problem = if is_read_only { Problem::unavailable(why) } else { Problem::outcome_unknown() };
    problem.into_response()
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Body;
    use axum::middleware::from_fn_with_state;
    use axum::routing::get;
    use tower::ServiceExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_request_that_may_have_changed_something_ends_with_an_unknown_outcome() {
        let router = Router::new()
            .fallback(std::future::pending::<()>)
            .layer(from_fn_with_state(AccessLog(false), observe));
        for (method, path, status) in
            [("GET", "/v1/items", 503), ("POST", "/v1/import-plan", 503), ("POST", "/v1/items", 504)]
        {
            let request = Request::builder().method(method).uri(path).extension(Arrival(Instant::now()));
            let response = router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
            assert_eq!(response.status(), status, "{method} {path}");
        }
    }

    #[tokio::test]
    async fn a_panic_becomes_an_internal_error_without_its_message() {
        let router = Router::new()
            .route("/", get(async || -> &'static str { panic!("a secret") }))
            .layer(from_fn_with_state(AccessLog(false), observe));
        let response = router.oneshot(Request::new(Body::empty())).await.unwrap();
        assert_eq!(response.status(), 500);
        assert!(response.headers().contains_key("x-request-id"));
        let body = axum::body::to_bytes(response.into_body(), 10_000).await.unwrap();
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(body["code"], "internal_error");
        assert!(!body.to_string().contains("secret"), "{body}");
    }
}
