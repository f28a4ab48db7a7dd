//! What is around each request: its last deadline, an answer even if it panics, and what is noted of it: its id, its outcome, its time.
//! Never its body, its token or its key.

use std::any::Any;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::time::Instant;

use agora_telemetry::{Span, TRACEPARENT};
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use tracing::Instrument;
use uuid::{Builder, Uuid};

use crate::problem::Problem;
use crate::server::admission::in_time;
use crate::server::connections::Peer;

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

/// Names a request in its answer and in the log.
static REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Longest id that is taken over from a caller.
const REQUEST_ID_BYTES: usize = 64;

/// Gives a request its id, an answer whatever happens, and notes its outcome.
pub async fn observe(State(log): State<AccessLog>, request: Request, next: Next) -> Response {
    let started = Instant::now();
    let id = request_id(&request);
    let method = method(request.method());
    let path = request.extensions().get::<MatchedPath>().cloned();
    let route = path.as_ref().map_or("none", MatchedPath::as_str).to_owned();
    let (trace, entry) = (trace(&request, method, &route), log.entry(&request));
    let (request_id, trace_id) = (id.to_str().unwrap_or_default(), trace.trace_id());
    let span = tracing::info_span!("request", id = request_id, method, route, trace_id);
    let answer = AssertUnwindSafe(in_time(request, next)).catch_unwind().instrument(span.clone());
    let mut response = trace.scope(answer).await.unwrap_or_else(|panic| span.in_scope(|| panicked(panic)));
    let (status, took) = (response.status(), started.elapsed());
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
        // "Come back later" is no defect, and where it has a cause in the databases that is noted there. To write a line for each
        // when there are thousands a second would make the load worse.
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

/// Counts a request that was sent away at the door, and gives its answer an id.
pub fn sent_away(log: AccessLog, request: &Request, mut response: Response) -> Response {
    let (method, status) = (method(request.method()), response.status());
    if let Some((client, path)) = log.entry(request) {
        tracing::info!(target: "access", %client, method, path, status = status.as_u16());
    }
    let status = if status == StatusCode::TOO_MANY_REQUESTS { "429" } else { "503" };
    metrics::counter!(REQUESTS, "method" => method, "route" => "none", "status" => status).increment(1);
    response.headers_mut().insert(REQUEST_ID.clone(), request_id(request));
    response
}

/// The caller's, if it is a plain one.
fn request_id(request: &Request) -> HeaderValue {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    let given = request.headers().get(&REQUEST_ID);
    let given =
        given.filter(|id| (1..=REQUEST_ID_BYTES).contains(&id.len()) && id.as_bytes().iter().all(plain));
    given.cloned().unwrap_or_else(|| {
        let mut buffer = Uuid::encode_buffer();
        // They need not be unguessable, and the system's randomness is a system call each.
        let text = Builder::from_random_bytes(rand::random()).into_uuid().simple().encode_lower(&mut buffer);
        HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static("none"))
    })
}

/// A caller may make up methods, but not metrics.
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

/// The answer of an operation that panicked. What it said goes to the log.
fn panicked(panic: Box<dyn Any + Send + 'static>) -> Response {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default();
    tracing::error!(panic = text, "an operation panicked");
    Problem::internal().into_response()
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Body;
    use axum::middleware::from_fn_with_state;
    use axum::routing::get;
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn an_operation_that_panics_is_a_problem_that_tells_nothing() {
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
