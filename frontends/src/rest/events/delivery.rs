//! Middleware that gives the feed's responses the status that stock clients and proxies need.
//!
//! It wraps admission control, so it sees that layer's rejections, and waits without a slot or a deadline.

use std::task::{Context, Poll};

use agora_proto::common::Code;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use futures::future::{BoxFuture, Either};
use tower::Service;

use super::sse;
use crate::problem::Problem;

#[derive(Clone)]
pub struct EventDelivery<S>(pub S);

impl<S: Service<Request, Response = Response, Future: Send + 'static>> Service<Request> for EventDelivery<S> {
    type Response = Response;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        if request.uri().path() != "/v1/events" {
            return Either::Left(self.0.call(request));
        }
        let is_stream = sse::is_accepted(request.headers());
        let is_resumed = sse::last_event_id(request.headers()).is_some();
        let response = self.0.call(request);
        let delivered = async move {
            let response = response.await?;
            Ok(match response.status() {
                _ if !is_stream => with_whole_body(response).await,
                StatusCode::SERVICE_UNAVAILABLE => keep_retrying(response, Code::Unavailable),
                // A new listener beyond a limit is told so, and does not come back every second.
                StatusCode::TOO_MANY_REQUESTS if is_resumed => keep_retrying(response, Code::RateLimited),
                _ => response,
            })
        };
        Either::Right(delivered.boxed())
    }
}

/// An `EventSource` closes for good at any status but 200, and reconnects when a stream ends. So a temporary
/// refusal becomes a stream that ends at once.
fn keep_retrying(mut response: Response, cause: Code) -> Response {
    response.headers_mut().remove(header::CONTENT_LENGTH);
    *response.body_mut() = sse::ending(&cause.text()).into();
    (StatusCode::OK, sse::HEADERS, response).into_response()
}

/// Holds a long poll's status back until its page is there. A proxy that has passed on a 200 can't take it back if
/// this frontend dies, and may end the response as if an empty body were all of it.
async fn with_whole_body(response: Response) -> Response {
    let (head, body) = response.into_parts();
    match to_bytes(body, usize::MAX).await {
        Ok(page) => Response::from_parts(head, Body::from(page)),
        Err(_) => Problem::internal().into_response(),
    }
}
