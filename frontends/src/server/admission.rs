//! Admission control: rate limiting and load shedding.
//!
//! It runs before routing, reading the body or any database call. A rejection only parses the request head
//! and writes a prepared body, so an overloaded frontend keeps its CPU for admitted requests.
//!
//! Under load, admitted requests run on a lower-priority runtime. Otherwise rejections would queue behind
//! bursts of database responses.
//!
//! Rates are limited per session, so users behind one address are independent. An uncached token is charged
//! to a bucket of its address, and refunded if it proves valid. Only invalid tokens drain that bucket,
//! however many a client invents.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use agora_runtime::http::{Client, Peer};
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, Ready, ready};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use tower::Service;

use crate::app::{App, Arrival};
use crate::auth::token::{Token, bearer};
use crate::problem::{PROBLEM_JSON, Problem, RETRY_AFTER};
use crate::server::observe::{self, AccessLog, interrupted};

/// Always limited by address, or a password guesser could send a different token with each guess.
const ANONYMOUS_PATHS: [&str; 3] = ["/v1/sessions", "/v1/buyers", "/v1/sellers"];
/// Always admitted, because operators and waiting clients use them to check liveness.
const EXEMPT_PATHS: [&str; 4] = ["/openapi.json", "/healthz", "/readyz", "/metrics"];

/// Up to this many requests run on their connection's task, where queueing costs less than switching
/// runtimes.
const INLINE_MAX: usize = 32;

/// Middleware that rejects requests over the rate limit (429) or the concurrency limit (503).
#[derive(Clone)]
pub struct AdmissionControl<S> {
    app: Arc<App>,
    full: Rejection,
    rate_limited: Rejection,
    inner: S,
    overflow: Handle,
}

impl<S> AdmissionControl<S> {
    /// Requests beyond `INLINE_MAX` run on the `overflow` runtime.
    pub fn new(app: Arc<App>, inner: S, overflow: Handle) -> Self {
        let full = Problem::unavailable("this frontend is overloaded; nothing happened");
        AdmissionControl {
            app,
            full: Rejection::new(StatusCode::SERVICE_UNAVAILABLE, full),
            rate_limited: Rejection::new(StatusCode::TOO_MANY_REQUESTS, Problem::rate_limited(RETRY_AFTER)),
            inner,
            overflow,
        }
    }
}

/// A pre-serialized error response.
#[derive(Clone)]
struct Rejection {
    status: StatusCode,
    document: Bytes,
}

impl Rejection {
    fn new(status: StatusCode, problem: Problem) -> Self {
        Rejection { status, document: problem.document() }
    }

    fn response(&self) -> Response {
        let mut response = Response::new(Body::from(self.document.clone()));
        *response.status_mut() = self.status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        // A bucket refills within a second.
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        response
    }
}

impl<S> Service<Request> for AdmissionControl<S>
where
    S: Service<Request, Response = Response, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response;
    type Error = Infallible;
    type Future =
        Either<Ready<Result<Response, Infallible>>, BoxFuture<'static, Result<Response, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        if EXEMPT_PATHS.contains(&request.uri().path()) {
            return Either::Right(self.inner.call(request).boxed());
        }
        let reject = |why: &Rejection| {
            Either::Left(ready(Ok(observe::rejected(
                AccessLog(self.app.access_log),
                &request,
                why.response(),
            ))))
        };
        let (address, session) = (Peer::client(request.extensions()), session(&request));
        let known = session.as_ref().is_some_and(|session| self.app.sessions.contains(session));
        let bucket = match &session {
            Some(_) if !known => address.with_unknown_sessions(),
            Some(session) => Client::of(session),
            None => address,
        };
        let unknown = session.filter(|_| !known);
        if !self.app.rates.admit(bucket) {
            return reject(&self.rate_limited);
        }
        let Some(permit) = self.app.request_limit.try_acquire(address) else {
            // The token caused no session lookup.
            if unknown.is_some() {
                self.app.rates.refund(bucket);
            }
            return reject(&self.full);
        };
        request.extensions_mut().insert(Arrival(Instant::now()));
        let answer = if permit.in_use() <= INLINE_MAX {
            Either::Left(self.inner.call(request))
        } else {
            Either::Right(serve_on(self.overflow.clone(), self.inner.clone(), request))
        };
        let app = Arc::clone(&self.app);
        let holding_permit = async move {
            let answer = answer.await;
            drop(permit);
            if unknown.is_some_and(|session| app.sessions.contains(&session)) {
                app.rates.refund(bucket);
            }
            answer
        };
        Either::Right(holding_permit.boxed())
    }
}

/// Serves a request on another runtime. Dropping the future cancels it.
async fn serve_on<S>(runtime: Handle, mut inner: S, request: Request) -> Result<Response, Infallible>
where
    S: Service<Request, Response = Response, Error = Infallible> + Send + 'static,
    S::Future: Send + 'static,
{
    let is_read_only = super::observe::is_read_only(&request);
    let served = runtime.spawn(async move { inner.call(request).await });
    match AbortOnDropHandle::new(served).await {
        Ok(answer) => answer,
        // The runtime shut down, or the task panicked.
        Err(error) => {
            tracing::error!(%error, "a request task failed");
            Ok(interrupted(is_read_only, "the request was interrupted"))
        }
    }
}

/// The request's token, unless it is malformed or the route is anonymous.
fn session(request: &Request) -> Option<Token> {
    let is_anonymous = request.method() == Method::POST && ANONYMOUS_PATHS.contains(&request.uri().path());
    if is_anonymous { None } else { bearer(request.headers()).ok() }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread;
    use std::time::Duration;

    use agora_proto::common::Role;
    use agora_runtime::{Admission, ClusterConfig};
    use axum::Router;
    use axum::routing::get;
    use futures::future::poll_immediate;
    use tokio::sync::Notify;
    use tokio_util::sync::CancellationToken;
    use tower::ServiceExt;
    use uuid::Uuid;

    use super::*;

    /// A frontend that never connects to its databases.
    fn app(admission: Admission) -> Arc<App> {
        let mut cluster = ClusterConfig::standard("nowhere".into(), || ([127, 0, 0, 1], 1).into());
        cluster.admission = admission;
        App::new(Role::Buyer, &cluster, &Default::default()).unwrap()
    }

    /// An inner service that counts requests, and responds when notified.
    #[derive(Clone, Default)]
    struct Inner {
        arrived: Arc<AtomicUsize>,
        may_answer: Arc<Notify>,
    }

    impl Inner {
        fn service(&self, admission: Admission) -> AdmissionControl<Router> {
            let this = self.clone();
            let slow = async move || {
                this.arrived.fetch_add(1, Ordering::Relaxed);
                this.may_answer.notified().await;
            };
            let own =
                EXEMPT_PATHS.iter().fold(Router::new(), |router, path| router.route(path, get(async || ())));
            AdmissionControl::new(app(admission), own.fallback(slow), Handle::current())
        }

        fn arrived(&self) -> usize {
            self.arrived.load(Ordering::Relaxed)
        }
    }

    fn request(path: &str) -> Request {
        Request::get(path).header("x-request-id", "this-one").body(Body::empty()).unwrap()
    }

    fn from(address: [u8; 4], mut request: Request) -> Request {
        request.extensions_mut().insert(Peer((address, 1).into()));
        request
    }

    fn with_token(token: Uuid, mut request: Request) -> Request {
        let value = HeaderValue::from_str(&format!("Bearer {token}")).unwrap();
        request.headers_mut().insert(header::AUTHORIZATION, value);
        request
    }

    async fn json(response: Response) -> serde_json::Value {
        let bytes = axum::body::to_bytes(response.into_body(), 10_000).await.unwrap();
        serde_json::from_slice(&bytes).unwrap()
    }

    #[tokio::test]
    async fn a_full_frontend_sheds_before_routing_and_recovers() {
        let inner = Inner::default();
        let service = inner.service(Admission { frontend_requests: 1, ..Admission::default() });
        let mut first = tokio::spawn(service.clone().oneshot(request("/v1/items")));
        while inner.arrived() < 1 {
            tokio::task::yield_now().await;
        }
        let refused = service.clone().oneshot(request("/v1/no-such-thing")).await.unwrap();
        assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(refused.headers()[header::RETRY_AFTER], "1");
        assert_eq!(refused.headers()[header::CONTENT_TYPE], "application/problem+json");
        assert_eq!(refused.headers()["x-request-id"], "this-one");
        let body = json(refused).await;
        assert_eq!((&body["code"], &body["status"]), (&"unavailable".into(), &503.into()));
        assert!(body["detail"].as_str().unwrap().contains("nothing happened"), "{body}");
        assert_eq!(inner.arrived(), 1, "the inner service was not called");
        for path in EXEMPT_PATHS {
            let own = service.clone().oneshot(request(path)).await.unwrap();
            assert_eq!(own.status(), StatusCode::OK, "{path} is exempt");
        }

        inner.may_answer.notify_one();
        assert_eq!((&mut first).await.unwrap().unwrap().status(), StatusCode::OK);
        let second = tokio::spawn(service.clone().oneshot(request("/v1/items")));
        while inner.arrived() < 2 {
            assert!(!second.is_finished(), "{second:?}");
            tokio::task::yield_now().await;
        }
        second.abort();
        assert!(second.await.unwrap_err().is_cancelled());
        inner.may_answer.notify_one();
        let third = service.oneshot(request("/v1/items")).await.unwrap();
        assert_eq!(third.status(), StatusCode::OK, "cancellation releases the permit");
    }

    #[tokio::test]
    async fn the_rate_limit_is_checked_before_the_concurrency_limit() {
        let inner = Inner::default();
        let service = inner.service(Admission {
            frontend_requests: 1,
            client_requests_per_s: 1,
            ..Admission::default()
        });
        let _first = tokio::spawn(service.clone().oneshot(request("/v1/items")));
        while inner.arrived() < 1 {
            tokio::task::yield_now().await;
        }
        // A stall of this test must not refill the bucket.
        service.app.rates.exhaust_for_an_hour(Client::of(()));
        let often = service.clone().oneshot(request("/v1/items")).await.unwrap();
        assert_eq!(often.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(often.headers()[header::RETRY_AFTER], "1");
        assert_eq!(often.headers()[header::CONTENT_TYPE], "application/problem+json");
        assert_eq!(often.headers()["x-request-id"], "this-one");
        assert_eq!(json(often).await["code"], "rate_limited");
        let other = service.oneshot(with_token(Uuid::new_v4(), request("/v1/items"))).await.unwrap();
        assert_eq!(other.status(), StatusCode::SERVICE_UNAVAILABLE, "another client may ask, but it is full");
    }

    #[tokio::test]
    async fn one_address_leaves_permits_for_others() {
        let inner = Inner::default();
        let service = inner.service(Admission { frontend_requests: 2, ..Admission::default() });
        let ask = |address| service.clone().oneshot(from(address, request("/v1/items")));
        let _slow = [(); 2].map(|()| tokio::spawn(ask([10, 0, 0, 1])));
        while inner.arrived() < 2 {
            tokio::task::yield_now().await;
        }
        assert_eq!(ask([10, 0, 0, 1]).await.unwrap().status(), StatusCode::SERVICE_UNAVAILABLE);
        let other = tokio::spawn(ask([10, 0, 0, 2]));
        while inner.arrived() < 3 {
            assert!(!other.is_finished(), "{other:?}");
            tokio::task::yield_now().await;
        }
    }

    #[test]
    fn overflow_runs_on_its_own_runtime_and_is_cancelled_on_drop() {
        let overflow = agora_runtime::crowd_runtime().unwrap();
        let (arrived, left) = (Arc::new(Notify::new()), CancellationToken::new());
        let (comes, leaves) = (Arc::clone(&arrived), left.clone());
        let inner = Router::new()
            .route("/thread", get(async || thread::current().name().unwrap_or_default().to_owned()))
            .route("/waits", get(async || std::future::pending::<()>().await))
            .route(
                "/watched",
                get(async move || {
                    let _leaves = leaves.drop_guard();
                    comes.notify_one();
                    std::future::pending::<()>().await;
                }),
            );
        let served = async {
            let service = AdmissionControl::new(app(Admission::default()), inner, overflow.handle().clone());
            let thread = async || {
                let answer = service.clone().oneshot(request("/thread")).await.unwrap();
                axum::body::to_bytes(answer.into_body(), 100).await.unwrap()
            };
            assert_ne!(thread().await, "crowd");
            let mut wait: Vec<_> =
                (0..INLINE_MAX).map(|_| Box::pin(service.clone().oneshot(request("/waits")))).collect();
            for waits in &mut wait {
                assert!(poll_immediate(waits).await.is_none());
            }
            assert_eq!(thread().await, "crowd");
            let mut watched = Box::pin(service.clone().oneshot(request("/watched")));
            assert!(poll_immediate(&mut watched).await.is_none());
            arrived.notified().await;
            assert!(!left.is_cancelled());
            drop(watched);
            left.cancelled().await;
            drop(wait);
            assert_ne!(thread().await, "crowd", "there are few again");
        };
        let ends = async { tokio::time::timeout(Duration::from_secs(60), served).await };
        agora_runtime::runtime().unwrap().block_on(ends).expect("a dropped request was not cancelled");
    }

    #[tokio::test]
    async fn an_interrupted_mutation_has_an_unknown_outcome() {
        for (method, code) in [(Method::GET, "unavailable"), (Method::POST, "outcome_unknown")] {
            let overflow = agora_runtime::crowd_runtime().unwrap();
            let inner = Router::new().fallback(async || std::future::pending::<()>().await);
            let request = Request::builder().method(method).body(Body::empty()).unwrap();
            let mut served = Box::pin(serve_on(overflow.handle().clone(), inner, request));
            assert!(poll_immediate(&mut served).await.is_none());
            overflow.shutdown_background();
            assert_eq!(json(served.await.unwrap()).await["code"], code);
        }
    }

    #[tokio::test]
    async fn invalid_tokens_share_a_bucket_that_valid_ones_do_not_drain() {
        let app = app(Admission { client_requests_per_s: 20, ..Admission::default() });
        let sessions = Arc::clone(&app);
        let inner = Router::new().fallback(async move |token: Token| {
            // Treat tokens that end in 0 as valid.
            if token.reveal().ends_with('0') {
                sessions.sessions.insert(&token, None, Instant::now());
            }
        });
        let service = AdmissionControl::new(Arc::clone(&app), inner.with_state(app), Handle::current());
        let ask = async |address, token| {
            let request = from(address, with_token(token, request("/v1/items")));
            service.clone().oneshot(request).await.unwrap().status()
        };
        let session = || Uuid::from_u128(Uuid::new_v4().as_u128() & !0xf);
        let invalid = || Uuid::from_u128(Uuid::new_v4().as_u128() | 1);

        let (here, elsewhere, known) = ([10, 0, 0, 1], [10, 0, 0, 2], session());
        assert_eq!(ask(here, known).await, StatusCode::OK);
        for _ in 0..1_000 {
            assert_eq!(ask(here, session()).await, StatusCode::OK, "sessions do not count");
        }
        let mut passed = 0;
        while ask(here, invalid()).await == StatusCode::OK {
            passed += 1;
        }
        assert!((20..1_000).contains(&passed), "{passed}");
        assert_eq!(ask(here, known).await, StatusCode::OK, "a cached session has its own bucket");
        assert_eq!(ask(elsewhere, invalid()).await, StatusCode::OK, "and so has another address");
    }
}
