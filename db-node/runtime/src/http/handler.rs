//! Type-erased handlers, so that axum's routing code is compiled once instead of once per handler.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures::future::BoxFuture;

type ResponseFuture = BoxFuture<'static, Response>;

#[derive(Clone)]
pub struct Erased<S>(Arc<dyn Fn(Request, S) -> ResponseFuture + Send + Sync>);

/// Adds no allocation per request, because axum already boxes a handler's future.
pub fn erase<T, S>(handler: impl Handler<T, S, Future = ResponseFuture>) -> Erased<S> {
    Erased(Arc::new(move |request, state| handler.clone().call(request, state)))
}

impl<S: Clone + 'static> Handler<(), S> for Erased<S> {
    type Future = ResponseFuture;

    fn call(self, request: Request, state: S) -> ResponseFuture {
        self.0(request, state)
    }
}
