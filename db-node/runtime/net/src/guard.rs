//! The one check ahead of every route of a store: a caller must prove that it belongs to the cluster.
//!
//! With TLS the handshake has done that, and the certificate's role decides what the caller may do. Without, each request
//! or stream must carry the secret. A route needs no code of its own to be closed.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, ORIGIN, WWW_AUTHENTICATE};
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use tonic::Status;

use crate::accept::warning_is_due;
use crate::{Caller, Credentials, Secret};

const GRPC: &str = "application/grpc";
/// A browser sends none of these to another origin without asking it first.
const CONTENT_TYPES: [&str; 3] = [GRPC, "text/xml", "application/soap+xml"];
const NO_SECRET: &str =
    "the cluster's secret is missing or wrong: it is the file `secret` in the data directory of this process";

/// How a process or an operator proves that it belongs to the cluster, and what a server asks for.
#[derive(Clone, Debug, Default)]
pub enum Proof {
    /// The cluster is `insecure`.
    #[default]
    None,
    /// It has no TLS.
    Secret(Secret),
    /// It has TLS.
    Certificate(Credentials),
}

/// Says why a caller of the cluster may not use this path.
type Authorize = dyn Fn(&Caller, &str) -> Result<(), String> + Send + Sync;

/// Who may call a server.
#[derive(Clone)]
pub struct Guard(Proof, Arc<Authorize>);

impl Guard {
    /// Asks for this kind of proof, and then asks `authorize`.
    pub fn new(
        proof: &Proof,
        authorize: impl Fn(&Caller, &str) -> Result<(), String> + Send + Sync + 'static,
    ) -> Guard {
        Guard(proof.clone(), Arc::new(authorize))
    }

    /// Goes ahead of all these routes, and of their fallback.
    pub fn protect(self, routes: Router) -> Router {
        routes.layer(from_fn_with_state(self, protect))
    }

    fn check(&self, request: &Request) -> Result<(), (StatusCode, String)> {
        let (headers, is_open) = (request.headers(), is_open(request));
        if let Proof::Secret(secret) = &self.0
            && !is_open
            && !secret.admits(headers.get(AUTHORIZATION))
        {
            if warning_is_due() {
                tracing::warn!(?secret, "refused a caller that lacks the secret");
            }
            return Err((StatusCode::UNAUTHORIZED, NO_SECRET.into()));
        }
        // A browser adds a client certificate or a remembered password by itself, for any page.
        if headers.contains_key(ORIGIN) {
            return Err((StatusCode::FORBIDDEN, "web pages may not call this server".into()));
        }
        if !request.method().is_safe() && !CONTENT_TYPES.iter().any(|it| has_type(request, it)) {
            let why = "the content type must be text/xml for SOAP 1.1, or application/grpc";
            return Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, why.into()));
        }
        if is_open {
            return Ok(());
        }
        self.1(&Caller::of(request.extensions()), request.uri().path())
            .map_err(|why| (StatusCode::FORBIDDEN, why))
    }
}

/// Probes, metrics and the WSDL.
fn is_open(request: &Request) -> bool {
    match (request.method(), request.uri().path()) {
        (&Method::GET | &Method::HEAD, "/healthz" | "/readyz" | "/metrics") => true,
        (&Method::GET, "/") => request.uri().query().is_some_and(|query| query.eq_ignore_ascii_case("wsdl")),
        (_, path) => path.starts_with("/grpc.health.v1.Health/"),
    }
}

fn has_type(request: &Request, wanted: &str) -> bool {
    let start = request.headers().get(CONTENT_TYPE).and_then(|value| value.as_bytes().get(..wanted.len()));
    start.is_some_and(|start| start.eq_ignore_ascii_case(wanted.as_bytes()))
}

async fn protect(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    let Err((status, why)) = guard.check(&request) else { return next.run(request).await };
    match (has_type(&request, GRPC), status) {
        (true, StatusCode::UNAUTHORIZED) => Status::unauthenticated(why).into_http(),
        (true, _) => Status::permission_denied(why).into_http(),
        // Java and .NET send a password only after this challenge. The unread body ends the connection, so they need another.
        (false, StatusCode::UNAUTHORIZED) => {
            (status, [(WWW_AUTHENTICATE, "Basic realm=\"agora\""), (CONNECTION, "close")], why + "\n")
                .into_response()
        }
        (false, _) => (status, why + "\n").into_response(),
    }
}
