//! Who is let in, and how long that may take.
//!
//! The door stands before everything else that is done for a request: its route is not looked up, its body is not read, nothing
//! is asked of a database. Who is sent away there costs little more than to read the head of a request and to write a few
//! prepared bytes. So a frontend that is asked for several times of what can be done still has its time for those it let in.
//!
//! When many are inside, those who come are served by threads that let the door's go first. Else whoever is sent away would wait
//! behind all whose answers have come from a database in one go.
//!
//! Sessions pay for their requests themselves, so that users behind one address do not hurt each other. A token that is not known
//! here pays from an account of its address until the databases say that it is a session's; that one gets its price back.
//! So only tokens that are none use the account up, however many somebody makes up.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, Ready, ready};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use tower::Service;

use crate::app::{App, Arrival, REQUEST_TIME};
use crate::problem::{PROBLEM_JSON, Problem, RETRY_AFTER};
use crate::rest::token::{Token, bearer};
use crate::server::connections::Peer;
use crate::server::observe;
use crate::server::rates::Client;

/// Where accounts and sessions are made: whoever guesses passwords shows a session that fits each guess.
const NEED_NO_SESSION: [&str; 3] = ["/v1/sessions", "/v1/buyers", "/v1/sellers"];
/// What those ask for who look after the frontend, and clients that wait for an answer: whether it lives. They are always let in.
const OWN: [&str; 4] = ["/openapi.json", "/healthz", "/readyz", "/metrics"];
/// What an operation that ends at its deadline may take beyond it to say so.
const GRACE: Duration = Duration::from_millis(500);

/// So many requests are served by the thread of their connection: to hand them over would take longer than they wait for each other.
const FEW: usize = 32;

/// Sends away at once who asks too often or finds the frontend full.
#[derive(Clone)]
pub struct Door<S> {
    app: Arc<App>,
    full: Refusal,
    too_often: Refusal,
    inside: S,
    crowd: Handle,
}

impl<S> Door<S> {
    /// A door of this frontend. Beyond a few requests at a time, others are served on the crowd's runtime.
    pub fn new(app: Arc<App>, inside: S, crowd: Handle) -> Self {
        let full = Problem::unavailable("this frontend is overloaded; nothing happened");
        Door {
            app,
            full: Refusal::new(StatusCode::SERVICE_UNAVAILABLE, full),
            too_often: Refusal::new(StatusCode::TOO_MANY_REQUESTS, Problem::rate_limited(RETRY_AFTER)),
            inside,
            crowd,
        }
    }
}

/// What many are told, written once.
#[derive(Clone)]
struct Refusal {
    status: StatusCode,
    document: Bytes,
}

impl Refusal {
    fn new(status: StatusCode, problem: Problem) -> Self {
        Refusal { status, document: problem.document() }
    }

    fn response(&self) -> Response {
        let mut response = Response::new(Body::from(self.document.clone()));
        *response.status_mut() = self.status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        // Rates are counted in seconds, and nobody has to wait for longer than one.
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        response
    }
}

impl<S> Service<Request> for Door<S>
where
    S: Service<Request, Response = Response, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response;
    type Error = Infallible;
    type Future =
        Either<Ready<Result<Response, Infallible>>, BoxFuture<'static, Result<Response, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inside.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        if OWN.contains(&request.uri().path()) {
            return Either::Right(self.inside.call(request).boxed());
        }
        let away = |why: &Refusal| {
            Either::Left(ready(Ok(observe::sent_away(self.app.access_log, &request, why.response()))))
        };
        let (address, session) = (Peer::client(request.extensions()), session(&request));
        let known = session.as_ref().is_some_and(|session| self.app.sessions.knows(session));
        let payer = match &session {
            Some(_) if !known => address.with_unknown_sessions(),
            Some(session) => Client::of(session),
            None => address,
        };
        let unknown = session.filter(|_| !known);
        let now = Instant::now();
        if self.app.rates.pass(payer, now).is_err() {
            return away(&self.too_often);
        }
        let Some(place) = self.app.admission.take(address) else {
            // No database was asked whether there is such a session.
            if unknown.is_some() {
                self.app.rates.give_back(payer);
            }
            return away(&self.full);
        };
        request.extensions_mut().insert(Arrival(now));
        let answer = if place.number() <= FEW {
            Either::Left(self.inside.call(request))
        } else {
            Either::Right(served_in(self.crowd.clone(), self.inside.clone(), request))
        };
        let app = Arc::clone(&self.app);
        let keeps_its_place = async move {
            let answer = answer.await;
            drop(place);
            if unknown.is_some_and(|session| app.sessions.knows(&session)) {
                app.rates.give_back(payer);
            }
            answer
        };
        Either::Right(keeps_its_place.boxed())
    }
}

/// Serves a request on another runtime, for as long as somebody waits for the answer.
async fn served_in<S>(runtime: Handle, mut inside: S, request: Request) -> Result<Response, Infallible>
where
    S: Service<Request, Response = Response, Error = Infallible> + Send + 'static,
    S::Future: Send + 'static,
{
    let changes_nothing = request.method().is_safe();
    let served = runtime.spawn(async move { inside.call(request).await });
    match AbortOnDropHandle::new(served).await {
        Ok(answer) => answer,
        // It ended in the middle of it: with the runtime, or by a defect.
        Err(error) => {
            tracing::error!(%error, "a request task failed");
            Ok(unanswered(changes_nothing, "the request was interrupted"))
        }
    }
}

/// Answers for a request that misses the last deadline. Only those that were let in by the door have one.
pub async fn in_time(request: Request, next: Next) -> Response {
    let Some(Arrival(at)) = request.extensions().get().copied() else { return next.run(request).await };
    let changes_nothing = request.method().is_safe();
    match tokio::time::timeout_at((at + REQUEST_TIME + GRACE).into(), next.run(request)).await {
        Ok(response) => response,
        Err(_) => unanswered(changes_nothing, "the request took too long"),
    }
}

/// What is said instead of an answer that does not come.
fn unanswered(changes_nothing: bool, why: &str) -> Response {
    let problem = if changes_nothing { Problem::unavailable(why) } else { Problem::outcome_unknown() };
    problem.into_response()
}

/// The session that a request shows, if it shows what can be one, and does not want a new one.
fn session(request: &Request) -> Option<Token> {
    let needs_none = request.method() == Method::POST && NEED_NO_SESSION.contains(&request.uri().path());
    if needs_none { None } else { bearer(request.headers()).ok() }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread;

    use agora_process::{Admission, standard_cluster};
    use agora_proto::common::Role;
    use axum::Router;
    use axum::routing::get;
    use futures::future::poll_immediate;
    use tokio::sync::Notify;
    use tokio_util::sync::CancellationToken;
    use tower::ServiceExt;
    use uuid::Uuid;

    use super::*;

    /// A frontend that never asks its databases.
    fn app(admission: Admission) -> Arc<App> {
        let mut cluster = standard_cluster("nowhere".into(), || ([127, 0, 0, 1], 1).into());
        cluster.admission = admission;
        App::new(Role::Buyer, &cluster, None).unwrap()
    }

    /// What is behind the door of a test: it answers when it may, and counts who came in.
    #[derive(Clone, Default)]
    struct Inside {
        came: Arc<AtomicUsize>,
        may_answer: Arc<Notify>,
    }

    impl Inside {
        fn door(&self, admission: Admission) -> Door<Router> {
            let this = self.clone();
            let slow = async move || {
                this.came.fetch_add(1, Ordering::Relaxed);
                this.may_answer.notified().await;
            };
            let own = OWN.iter().fold(Router::new(), |router, path| router.route(path, get(async || ())));
            Door::new(app(admission), own.fallback(slow), Handle::current())
        }

        fn came(&self) -> usize {
            self.came.load(Ordering::Relaxed)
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
    async fn a_full_frontend_says_so_without_looking_at_the_request_and_has_room_again_after_an_answer() {
        let inside = Inside::default();
        let door = inside.door(Admission { frontend_requests: 1, ..Admission::default() });
        let mut first = tokio::spawn(door.clone().oneshot(request("/v1/items")));
        while inside.came() < 1 {
            tokio::task::yield_now().await;
        }
        let refused = door.clone().oneshot(request("/v1/no-such-thing")).await.unwrap();
        assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(refused.headers()[header::RETRY_AFTER], "1");
        assert_eq!(refused.headers()[header::CONTENT_TYPE], "application/problem+json");
        assert_eq!(refused.headers()["x-request-id"], "this-one");
        let body = json(refused).await;
        assert_eq!((&body["code"], &body["status"]), (&"unavailable".into(), &503.into()));
        assert!(body["detail"].as_str().unwrap().contains("nothing happened"), "{body}");
        assert_eq!(inside.came(), 1, "nobody inside has heard of it");
        for path in OWN {
            let own = door.clone().oneshot(request(path)).await.unwrap();
            assert_eq!(own.status(), StatusCode::OK, "{path} can be asked all the same");
        }

        inside.may_answer.notify_one();
        assert_eq!((&mut first).await.unwrap().unwrap().status(), StatusCode::OK);
        let second = tokio::spawn(door.clone().oneshot(request("/v1/items")));
        while inside.came() < 2 {
            assert!(!second.is_finished(), "{second:?}");
            tokio::task::yield_now().await;
        }
        second.abort();
        assert!(second.await.unwrap_err().is_cancelled());
        inside.may_answer.notify_one();
        let third = door.oneshot(request("/v1/items")).await.unwrap();
        assert_eq!(third.status(), StatusCode::OK, "whoever went away has left its place");
    }

    #[tokio::test]
    async fn who_asks_too_often_is_told_that_also_by_a_full_frontend() {
        let inside = Inside::default();
        let door =
            inside.door(Admission { frontend_requests: 1, client_requests_per_s: 1, ..Admission::default() });
        let _first = tokio::spawn(door.clone().oneshot(request("/v1/items")));
        while inside.came() < 1 {
            tokio::task::yield_now().await;
        }
        // As if it had asked for an hour: however long this test stands still, the next request is one too many.
        door.app.rates.pass(Client::of(()), Instant::now() + Duration::from_secs(3600)).unwrap();
        let often = door.clone().oneshot(request("/v1/items")).await.unwrap();
        assert_eq!(often.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(often.headers()[header::RETRY_AFTER], "1");
        assert_eq!(often.headers()[header::CONTENT_TYPE], "application/problem+json");
        assert_eq!(often.headers()["x-request-id"], "this-one");
        assert_eq!(json(often).await["code"], "rate_limited");
        let other = door.oneshot(with_token(Uuid::new_v4(), request("/v1/items"))).await.unwrap();
        assert_eq!(other.status(), StatusCode::SERVICE_UNAVAILABLE, "another client may ask, but it is full");
    }

    #[tokio::test]
    async fn one_address_leaves_places_for_others() {
        let inside = Inside::default();
        let door = inside.door(Admission { frontend_requests: 2, ..Admission::default() });
        let ask = |address| door.clone().oneshot(from(address, request("/v1/items")));
        let _slow = [(); 2].map(|()| tokio::spawn(ask([10, 0, 0, 1])));
        while inside.came() < 2 {
            tokio::task::yield_now().await;
        }
        assert_eq!(ask([10, 0, 0, 1]).await.unwrap().status(), StatusCode::SERVICE_UNAVAILABLE);
        let other = tokio::spawn(ask([10, 0, 0, 2]));
        while inside.came() < 3 {
            assert!(!other.is_finished(), "{other:?}");
            tokio::task::yield_now().await;
        }
    }

    #[test]
    fn a_crowd_is_served_by_threads_of_its_own_for_as_long_as_somebody_waits() {
        let crowd = agora_process::crowd_runtime().unwrap();
        let (came, left) = (Arc::new(Notify::new()), CancellationToken::new());
        let (comes, leaves) = (Arc::clone(&came), left.clone());
        let inside = Router::new()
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
            let door = Door::new(app(Admission::default()), inside, crowd.handle().clone());
            let thread = async || {
                let answer = door.clone().oneshot(request("/thread")).await.unwrap();
                axum::body::to_bytes(answer.into_body(), 100).await.unwrap()
            };
            assert_ne!(thread().await, "crowd");
            let mut wait: Vec<_> =
                (0..FEW).map(|_| Box::pin(door.clone().oneshot(request("/waits")))).collect();
            for waits in &mut wait {
                assert!(poll_immediate(waits).await.is_none());
            }
            assert_eq!(thread().await, "crowd");
            let mut watched = Box::pin(door.clone().oneshot(request("/watched")));
            assert!(poll_immediate(&mut watched).await.is_none());
            came.notified().await;
            assert!(!left.is_cancelled());
            drop(watched);
            left.cancelled().await;
            drop(wait);
            assert_ne!(thread().await, "crowd", "there are few again");
        };
        let ends = async { tokio::time::timeout(Duration::from_secs(60), served).await };
        agora_process::runtime().unwrap().block_on(ends).expect("who has left is still served");
    }

    #[tokio::test]
    async fn who_is_cut_off_is_told_whether_something_may_have_happened() {
        for (method, code) in [(Method::GET, "unavailable"), (Method::POST, "outcome_unknown")] {
            let crowd = agora_process::crowd_runtime().unwrap();
            let inside = Router::new().fallback(async || std::future::pending::<()>().await);
            let request = Request::builder().method(method).body(Body::empty()).unwrap();
            let mut served = Box::pin(served_in(crowd.handle().clone(), inside, request));
            assert!(poll_immediate(&mut served).await.is_none());
            crowd.shutdown_background();
            assert_eq!(json(served.await.unwrap()).await["code"], code);
        }
    }

    #[tokio::test]
    async fn made_up_tokens_are_counted_together_and_cost_nobody_a_session() {
        let app = app(Admission { client_requests_per_s: 20, ..Admission::default() });
        let sessions = Arc::clone(&app);
        let inside = Router::new().fallback(async move |token: Token| {
            // As if the databases knew the tokens that end so.
            if token.reveal().ends_with('0') {
                sessions.sessions.saw(&token, None, Instant::now());
            }
        });
        let door = Door::new(Arc::clone(&app), inside.with_state(app), Handle::current());
        let ask = async |address, token| {
            let request = from(address, with_token(token, request("/v1/items")));
            door.clone().oneshot(request).await.unwrap().status()
        };
        let session = || Uuid::from_u128(rand::random::<u128>() & !0xf);
        let made_up = || Uuid::from_u128(rand::random::<u128>() | 1);

        let (here, elsewhere, known) = ([10, 0, 0, 1], [10, 0, 0, 2], session());
        assert_eq!(ask(here, known).await, StatusCode::OK);
        for _ in 0..1_000 {
            assert_eq!(ask(here, session()).await, StatusCode::OK, "sessions do not count");
        }
        let mut passed = 0;
        while ask(here, made_up()).await == StatusCode::OK {
            passed += 1;
        }
        assert!((20..1_000).contains(&passed), "{passed}");
        assert_eq!(ask(here, known).await, StatusCode::OK, "who was here before has its own account");
        assert_eq!(ask(elsewhere, made_up()).await, StatusCode::OK, "and so has another address");
    }
}
