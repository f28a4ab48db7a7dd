//! HTTP: the page, a stream of server-sent events, and a route each for actions and for pictures.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use subtle::ConstantTimeEq;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::actions::{Action, Actions, Picture};
use crate::assets;
use crate::board::{Board, Cursor};

/// Further connections wait in the backlog.
const CONNECTIONS_MAX: usize = 128;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_MAX: usize = 1024;
const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    // The page's URL holds the token.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
];

pub async fn serve(mut listener: TcpListener, guard: Guard, board: Arc<Board>, actions: Option<Actions>) {
    let actions = actions.map(Arc::new);
    let router = Router::new()
        .route("/api/stream", get(stream).with_state(board))
        .route("/api/actions", post(act).with_state(actions.clone()))
        .route("/api/pictures", post(draw).with_state(actions))
        .fallback_service(get(assets::serve))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(from_fn_with_state(Arc::new(guard), protect));
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        // This `accept` backs off and retries on errors.
        let (socket, _) = axum::serve::Listener::accept(&mut listener).await;
        socket.set_nodelay(true).ok();
        connections
            .spawn(http.serve_connection(TokioIo::new(socket), TowerToHyperService::new(router.clone())));
    }
}

async fn protect(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    match guard.check(&request) {
        Ok(()) => (HEADERS, next.run(request).await).into_response(),
        Err(refusal) => (HEADERS, refusal).into_response(),
    }
}

/// A slow page skips frames; nothing queues up for it.
async fn stream(State(board): State<Arc<Board>>) -> Response {
    let start = (board.subscribe(), Cursor::default());
    let frames = futures::stream::unfold(start, |(mut view, mut cursor)| async move {
        view.changed().await.ok()?;
        let frame = view.borrow_and_update().frame(&mut cursor);
        Some((Ok::<_, Infallible>(Event::default().data(frame)), (view, cursor)))
    });
    Sse::new(frames).into_response()
}

async fn act(State(actions): State<Option<Arc<Actions>>>, Json(action): Json<Action>) -> Response {
    perform(actions, async |actions| actions.run(action).await.map(|()| StatusCode::NO_CONTENT)).await
}

async fn draw(State(actions): State<Option<Arc<Actions>>>, Json(picture): Json<Picture>) -> Response {
    perform(actions, async |actions| actions.draw(picture).await.map(|it| assets::svg(&it))).await
}

async fn perform<F, T>(actions: Option<Arc<Actions>>, work: impl FnOnce(Arc<Actions>) -> F) -> Response
where
    F: Future<Output = anyhow::Result<T>> + Send + 'static,
    T: IntoResponse + Send + 'static,
{
    let Some(actions) = actions else {
        return (StatusCode::FORBIDDEN, "this console is read-only").into_response();
    };
    // In a task, so that closing the page does not leave a restart half done.
    match tokio::spawn(work(actions)).await {
        Ok(Ok(done)) => done.into_response(),
        Ok(Err(error)) => (StatusCode::CONFLICT, format!("{error:#}")).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Keeps other web sites and other users out: Host against DNS rebinding, Origin against cross-site
/// requests, and a token for everything but the page's own files.
pub struct Guard {
    port: u16,
    token: String,
}

impl Guard {
    pub fn new(port: u16) -> Self {
        // The thread's generator is a CSPRNG, seeded by the operating system.
        Guard { port, token: format!("{:032x}", rand::random::<u128>()) }
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}/?token={}", self.port, self.token)
    }

    fn check(&self, request: &Request) -> Result<(), (StatusCode, &'static str)> {
        let header = |name| request.headers().get(name).map(|value| value.to_str().unwrap_or_default());
        let host = header(HOST).unwrap_or_default();
        let (name, port) = host.split_once(':').unwrap_or((host, "80"));
        if !matches!(name, "127.0.0.1" | "localhost") || port.parse() != Ok(self.port) {
            return Err((
                StatusCode::FORBIDDEN,
                "Host must be 127.0.0.1 or localhost, with the console's port",
            ));
        }
        if header(ORIGIN).is_some_and(|origin| origin.strip_prefix("http://") != Some(host)) {
            return Err((StatusCode::FORBIDDEN, "cross-origin requests are not allowed"));
        }
        // A browser's EventSource can set no header.
        let in_query = || request.uri().query()?.strip_prefix("token=");
        let token = header(AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer ")).or_else(in_query);
        let is_asset = !request.uri().path().starts_with("/api/");
        if is_asset || token.is_some_and(|token| token.as_bytes().ct_eq(self.token.as_bytes()).into()) {
            return Ok(());
        }
        Err((StatusCode::UNAUTHORIZED, "the token is missing or outdated: open the URL that agora printed"))
    }
}
