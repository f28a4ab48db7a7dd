//! The HTTP routes: SOAP at `POST /`, the WSDL, the ledger, health and metrics.

use std::time::Duration;

use agora_net::{Caller, CertRole};
use agora_telemetry::{Span, TRACEPARENT};
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, RawQuery, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::timeout::TimeoutLayer;

use super::ledger::{LedgerError, TRANSACTIONS_MAX, dump};
use super::operations::Operation;
use super::snapshots;
use super::soap::{self, CONTENT_TYPE, Fault, MESSAGE_BYTES_MAX};
use super::writer::{Writer, WriterError};
use super::wsdl::wsdl;
use crate::crash;
use crate::handler::erase;
use crate::month::Month;

/// Includes the time to receive the body.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
/// The longest `Host` header that the WSDL reflects.
const HOST_BYTES_MAX: usize = 255;
/// The response to a wrong method, such as a browser's GET.
const HINT: &str = "This is a SOAP 1.1 service: POST envelopes to /. Its description is at /?wsdl\n";

pub(crate) fn router(writer: Writer) -> Router {
    Router::new()
        .route("/", get(erase(describe)).post(erase(call)))
        .route("/ledger", get(erase(totals)))
        .route(dump::PATH, snapshots::route())
        .route_layer(from_fn(authorize))
        .merge(probes())
        .fallback(erase(async || {
            (StatusCode::NOT_FOUND, "There is nothing here. SOAP 1.1 envelopes go to /\n")
        }))
        .method_not_allowed_fallback(erase(async || (StatusCode::METHOD_NOT_ALLOWED, HINT)))
        .layer((
            CatchPanicLayer::new(),
            TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, REQUEST_TIME_MAX),
            DefaultBodyLimit::max(MESSAGE_BYTES_MAX),
        ))
        .with_state(writer)
}

/// Routes that need no role.
pub(crate) fn probes() -> Router<Writer> {
    Router::new()
        .route("/healthz", get(erase(health)))
        .route("/readyz", get(erase(health)))
        .route("/metrics", get(erase(metrics)))
}

/// Frontends pay; only operators read the ledger.
async fn authorize(Extension(caller): Extension<Caller>, request: Request, next: Next) -> Response {
    let allowed: &[_] =
        if request.uri().path() == "/" { &[CertRole::Frontend, CertRole::Admin] } else { &[CertRole::Admin] };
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

/// In Prometheus' text format.
async fn metrics(State(writer): State<Writer>) -> String {
    format!(
        "# HELP agora_financial_syncs_total Group commits of the ledger\n\
         # TYPE agora_financial_syncs_total counter\nagora_financial_syncs_total {}\n\
         # HELP agora_financial_transactions Transactions in the ledger\n\
         # TYPE agora_financial_transactions gauge\nagora_financial_transactions {}\n\
         # HELP agora_financial_transactions_limit Capacity of the ledger\n\
         # TYPE agora_financial_transactions_limit gauge\nagora_financial_transactions_limit {TRANSACTIONS_MAX}\n",
        writer.syncs(),
        writer.totals().transactions()
    ) + &agora_telemetry::render()
}

fn is_host(host: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    !host.is_empty() && host.len() <= HOST_BYTES_MAX && host.bytes().all(plain)
}

async fn call(
    State(writer): State<Writer>,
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
        Ok(operation) => serve(&writer, operation).await,
        Err(wrong) => fault(&wrong),
    }
}

async fn serve(writer: &Writer, operation: Operation) -> Response {
    match operation {
        Operation::Authorize(payment) => {
            let (transaction_id, amount_cents) = (payment.transaction_id.clone(), payment.amount_cents);
            crash::point("asked", &transaction_id).await;
            let decided = writer.authorize(payment).await;
            crash::point("decided", &transaction_id).await;
            match decided {
                Ok(decision) => {
                    let approved = decision.approved;
                    tracing::debug!(transaction_id, amount_cents, approved, "authorization");
                    let approved = if approved { "true" } else { "false" };
                    let id = decision.authorization_id.as_str();
                    reply("AuthorizePaymentResponse", &[("approved", approved), ("authorization_id", id)])
                }
                Err(error) => failed(&error),
            }
        }
        Operation::Void { transaction_id } => {
            let voided = writer.void(transaction_id.clone()).await;
            crash::point("made-void", &transaction_id).await;
            match voided {
                Ok(()) => {
                    tracing::debug!(transaction_id, "void");
                    reply("VoidPaymentResponse", &[("voided", "true")])
                }
                Err(error) => failed(&error),
            }
        }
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

fn failed(error: &WriterError) -> Response {
    match error {
        WriterError::Ledger(LedgerError::OtherPayment) => fault(&Fault::client(error.to_string())),
        // Unlike a plain fault, 503 tells the client that nothing happened and that a retry may succeed.
        WriterError::Overloaded | WriterError::Ledger(LedgerError::Full) => {
            let headers = [(header::CONTENT_TYPE, CONTENT_TYPE), (header::RETRY_AFTER, "1")];
            let message = soap::write_fault(&Fault::server(error.to_string()));
            (StatusCode::SERVICE_UNAVAILABLE, headers, message).into_response()
        }
        // Don't reveal the ledger's path.
        WriterError::Closed | WriterError::Ledger(LedgerError::Storage { .. }) => {
            fault(&Fault::server("the ledger can't be written"))
        }
    }
}

async fn health(State(writer): State<Writer>) -> Response {
    if writer.is_working() {
        "ok\n".into_response()
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "the ledger can't be written\n").into_response()
    }
}

async fn totals(State(writer): State<Writer>) -> Response {
    Json(writer.totals()).into_response()
}
