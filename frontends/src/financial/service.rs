//! The HTTP routes: SOAP at `POST /`, the WSDL, the members and the ledger.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use agora_db_node::ledger::{LedgerError, LedgerHandle};
use agora_ledger::{Total, Totals};
use agora_net::{Caller, CertRole};
use agora_proto::WITNESS_HEADER;
use agora_proto::common::Code;
use agora_telemetry::{Span, TRACEPARENT};
use axum::body::{Body, Bytes};
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, RawQuery, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use serde::{Deserialize, Serialize};
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::timeout::TimeoutLayer;

use super::decision::Decisions;
use super::operations::{AuthorizePayment, Operation};
use super::soap::{self, CONTENT_TYPE, Fault, MESSAGE_BYTES_MAX};
use super::wsdl::wsdl;
use crate::card::Month;
use crate::crash;
use crate::handler::erase;

/// Answers with a JSON array of [`Member`]s, or 503 if this member is not ready.
pub(crate) const MEMBERS_PATH: &str = "/members";

/// Includes the time to receive the body.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
/// The longest `Host` header that the WSDL reflects.
const HOST_BYTES_MAX: usize = 255;
/// The response to a wrong method, such as a browser's GET.
const HINT: &str = "This is a SOAP 1.1 service: POST envelopes to /. Its description is at /?wsdl\n";

/// A voter or learner of the ledger's group.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Member {
    pub id: usize,
    pub name: String,
    pub address: String,
}

/// The body of `GET /ledger`.
#[derive(Serialize)]
struct AllTotals {
    #[serde(flatten)]
    payments: Totals,
    refunded: Total,
}

struct Service {
    ledger: LedgerHandle,
    decisions: Decisions,
    /// A ledger forgets nothing, so one verified witness settles whose it is.
    is_verified: AtomicBool,
    has_logged_refusal: AtomicBool,
}

pub(super) fn router(ledger: LedgerHandle, decisions: Decisions, probes: Router) -> Router {
    let service = Service { ledger, decisions, is_verified: false.into(), has_logged_refusal: false.into() };
    Router::new()
        .route("/", get(erase(describe)).post(erase(call)))
        .route(MEMBERS_PATH, get(erase(members)))
        .route("/ledger", get(erase(totals)))
        .route(agora_ledger::internal::SNAPSHOT_PATH, get(erase(snapshot)))
        .route_layer(from_fn(authorize))
        .with_state(Arc::new(service))
        .merge(probes)
        .fallback(erase(async || {
            (StatusCode::NOT_FOUND, "There is nothing here. SOAP 1.1 envelopes go to /\n")
        }))
        .method_not_allowed_fallback(erase(async || (StatusCode::METHOD_NOT_ALLOWED, HINT)))
        .layer((
            CatchPanicLayer::new(),
            TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, REQUEST_TIME_MAX),
            DefaultBodyLimit::max(MESSAGE_BYTES_MAX),
        ))
}

/// Frontends pay; only operators read the ledger.
async fn authorize(Extension(caller): Extension<Caller>, request: Request, next: Next) -> Response {
    let allowed: &[_] = if matches!(request.uri().path(), "/" | MEMBERS_PATH) {
        &[CertRole::Frontend, CertRole::Admin]
    } else {
        &[CertRole::Admin]
    };
    match caller.require(allowed) {
        Ok(()) => next.run(request).await,
        Err(why) => (StatusCode::FORBIDDEN, why).into_response(),
    }
}

async fn describe(
    Extension(caller): Extension<Caller>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    if !query.is_some_and(|query| query.eq_ignore_ascii_case("wsdl")) {
        return (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "POST")], HINT).into_response();
    }
    // Advertise the host that the caller used, if it is well-formed.
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).filter(|host| is_host(host));
    let scheme = if caller == Caller::Unauthenticated { "http" } else { "https" };
    let description = wsdl(&format!("{scheme}://{}/", host.unwrap_or("localhost")));
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], description).into_response()
}

fn is_host(host: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    !host.is_empty() && host.len() <= HOST_BYTES_MAX && host.bytes().all(plain)
}

async fn call(
    State(service): State<Arc<Service>>,
    headers: HeaderMap,
    message: Result<Bytes, BytesRejection>,
) -> Response {
    let parent = headers.get(TRACEPARENT).and_then(|value| value.to_str().ok());
    let _span = Span::server(|| "payment".to_owned(), parent);
    let message = match message {
        Ok(message) => message,
        Err(error) => {
            let text =
                format!("the message can't be read, or has more than {MESSAGE_BYTES_MAX} bytes: {error}");
            return fault(&Fault::client(text));
        }
    };
    match soap::read_body(&message).and_then(|body| Operation::read(&body, Month::now())) {
        Ok(operation) => service.serve(operation, &headers).await.unwrap_or_else(|error| failed(&error)),
        Err(wrong) => fault(&wrong),
    }
}

impl Service {
    async fn serve(&self, operation: Operation, headers: &HeaderMap) -> Result<Response, LedgerError> {
        self.verify_witness(headers).await?;
        match operation {
            Operation::Authorize(payment) => self.authorize(&payment).await,
            Operation::Void { transaction_id } => {
                let voided = self.ledger.void(transaction_id.clone()).await;
                crash::point("made-void", &transaction_id).await;
                let voided = voided?;
                tracing::debug!(transaction_id, voided, "void");
                Ok(reply("VoidPaymentResponse", &[("voided", &voided.to_string())]))
            }
            Operation::Refund { transaction_id, refund_id, amount_cents } => {
                crash::point("refund-asked", &transaction_id).await;
                let refunded = self.ledger.refund(transaction_id.clone(), refund_id, amount_cents).await;
                crash::point("refund-decided", &transaction_id).await;
                let refunded = refunded?;
                tracing::debug!(transaction_id, amount_cents, refunded, "refund");
                Ok(reply("RefundPaymentResponse", &[("refunded", &refunded.to_string())]))
            }
        }
    }

    async fn authorize(&self, payment: &AuthorizePayment) -> Result<Response, LedgerError> {
        let AuthorizePayment { transaction_id, amount_cents, .. } = payment;
        crash::point("asked", transaction_id).await;
        let decided = self.ledger.authorize(self.decisions.decide(payment), payment.card_fingerprint()).await;
        crash::point("decided", transaction_id).await;
        let id = decided?;
        tracing::debug!(transaction_id, amount_cents, approved = !id.is_empty(), "authorization");
        let approved = if id.is_empty() { "false" } else { "true" };
        Ok(reply("AuthorizePaymentResponse", &[("approved", approved), ("authorization_id", &id)]))
    }

    /// Refuses a shop whose earlier payments the ledger lacks, as after the loss of its disks.
    async fn verify_witness(&self, headers: &HeaderMap) -> Result<(), LedgerError> {
        let witness = headers.get(WITNESS_HEADER).and_then(|witness| witness.to_str().ok());
        let Some(witness) = witness.filter(|_| !self.is_verified.load(Ordering::Relaxed)) else {
            return Ok(());
        };
        let verified = self.ledger.verify_witness(witness.to_owned()).await;
        match &verified {
            Ok(()) => self.is_verified.store(true, Ordering::Relaxed),
            Err(LedgerError::Refused(refusal)) if !self.has_logged_refusal.swap(true, Ordering::Relaxed) => {
                tracing::error!(witness, "{}", refusal.detail);
            }
            Err(_) => {}
        }
        verified
    }
}

fn reply(name: &str, parameters: &[(&str, &str)]) -> Response {
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], soap::write_message(name, parameters)).into_response()
}

/// SOAP 1.1 requires status 500 for faults.
fn fault(fault: &Fault) -> Response {
    let status = StatusCode::INTERNAL_SERVER_ERROR;
    (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], soap::write_fault(fault)).into_response()
}

fn failed(error: &LedgerError) -> Response {
    match error {
        LedgerError::Refused(refusal) if refusal.code() == Code::IdempotencyKeyReused => {
            fault(&Fault::client(error.to_string()))
        }
        // Unlike a plain fault, 503 tells the client that nothing happened and that a retry may succeed.
        LedgerError::Refused(_) | LedgerError::NotDone(_) => {
            let headers = [(header::CONTENT_TYPE, CONTENT_TYPE), (header::RETRY_AFTER, "1")];
            let message = soap::write_fault(&Fault::server(error.to_string()));
            (StatusCode::SERVICE_UNAVAILABLE, headers, message).into_response()
        }
        // The cause may reveal the ledger's path.
        _ => {
            tracing::debug!(%error, "a call has an unknown outcome");
            fault(&Fault::server("the outcome is unknown: repeat the call"))
        }
    }
}

/// The failure of a route other than SOAP's.
fn unavailable(error: LedgerError) -> Response {
    match error {
        LedgerError::Refused(_) => (StatusCode::CONFLICT, format!("{error}\n")).into_response(),
        _ => (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], format!("{error}\n"))
            .into_response(),
    }
}

async fn members(State(service): State<Arc<Service>>, headers: HeaderMap) -> Response {
    if let Some(why) = service.ledger.not_ready_because() {
        return unavailable(LedgerError::NotDone(why));
    }
    if let Err(error) = service.verify_witness(&headers).await {
        return unavailable(error);
    }
    let members = service.ledger.members().into_iter();
    Json(members.map(|it| Member { id: it.seat, name: it.name, address: it.address }).collect::<Vec<_>>())
        .into_response()
}

async fn totals(State(service): State<Arc<Service>>, headers: HeaderMap) -> Result<Response, Response> {
    service.verify_witness(&headers).await.map_err(unavailable)?;
    // Refunds first, so that they never exceed the charges.
    let refunded = service.ledger.refund_total().await.map_err(unavailable)?;
    let payments = service.ledger.totals().await.map_err(unavailable)?;
    Ok(Json(AllTotals { payments, refunded }).into_response())
}

async fn snapshot(State(service): State<Arc<Service>>) -> Result<Response, Response> {
    let mut chunks = service.ledger.snapshot().await.map_err(unavailable)?;
    let body = Body::from_stream(futures::stream::poll_fn(move |context| chunks.poll_recv(context)));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}
