//! Cross-origin access for web pages. It wraps admission control, so that a page can read a 429 too.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use agora_proto::CURRENCY_HEADER;
use axum::extract::Request;
use axum::http::{HeaderName, Method, header};
use axum::response::Response;
use futures::future::Either;
use tower::{Layer, Service};
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer, ResponseFuture};

const PREFLIGHT_CACHED: Duration = Duration::from_secs(600);

/// Allows the configured origins, and the shop pages of sibling frontends, which fail over to this one.
#[derive(Clone)]
pub struct CrossOrigin<S> {
    inner: S,
    layer: Arc<CorsLayer>,
    is_configured: bool,
}

impl<S> CrossOrigin<S> {
    pub fn new(inner: S, configured: &[String], siblings: Vec<String>) -> Self {
        let layer = Arc::new(layer(&[configured, &siblings].concat()));
        CrossOrigin { inner, layer, is_configured: !configured.is_empty() }
    }
}

impl<S: Service<Request, Response = Response>> Service<Request> for CrossOrigin<S> {
    type Response = Response;
    type Error = S::Error;
    type Future = Either<ResponseFuture<S::Future>, S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        // The shop bypasses caches, so for its sake other clients need not pay for a `Vary` header.
        if self.is_configured || request.headers().contains_key(header::ORIGIN) {
            Either::Left(self.layer.layer(&mut self.inner).call(request))
        } else {
            Either::Right(self.inner.call(request))
        }
    }
}

fn layer(origins: &[String]) -> CorsLayer {
    let allowed = if origins.iter().any(|origin| origin == "*") {
        AllowOrigin::any()
    } else {
        AllowOrigin::list(
            origins
                .iter()
                .filter_map(|origin| origin.trim_end_matches('/').to_ascii_lowercase().parse().ok()),
        )
    };
    CorsLayer::new()
        .allow_origin(allowed)
        .allow_methods([Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE])
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers([
            header::RETRY_AFTER,
            header::WWW_AUTHENTICATE,
            HeaderName::from_static("x-request-id"),
            HeaderName::from_static(CURRENCY_HEADER),
        ])
        .max_age(PREFLIGHT_CACHED)
}
