//! The HTTP routes: SOAP at `POST /`, the WSDL, the members and the ledger.

use std::sync::Arc;
use std::time::Duration;

use agora_ledger::{REFUNDS, Total, Totals};
use agora_net::{Caller, CertRole, Guard, Proof};
use agora_proto::card::Month;
use agora_proto::common::{Code, Refusal};
use agora_proto::financial::{MEMBERS_PATH, Member, ONLY_REFUNDS, SNAPSHOT_PATH};
use agora_proto::shop::{self, Standing, Wanted};
use agora_proto::soap::{self, CONTENT_TYPE, Fault, MESSAGE_BYTES_MAX};
use agora_runtime::crash;
use agora_runtime::http::erase;
use agora_runtime::recorder::calls::{KEY_HEADER, Serving};
use agora_runtime::recorder::{Class, label};
use agora_runtime::telemetry::{Span, TRACEPARENT};
use axum::body::{Body, Bytes};
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use axum::{Extension, Json, Router};
use serde::Serialize;
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::timeout::TimeoutLayer;

use super::decision::Decisions;
use super::operations::{AuthorizePayment, Operation};
use super::wsdl::wsdl;
use crate::ledger::{LedgerError, LedgerHandle};

/// Includes the time to receive the body.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
/// The longest `Host` header that the WSDL reflects.
const HOST_BYTES_MAX: usize = 255;
/// The response to a wrong method, such as a browser's GET.
const HINT: &str = "This is a SOAP 1.1 service: POST envelopes to /. Its description is at /?wsdl\n";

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
}

fn routes() -> [(&'static str, MethodRouter<Arc<Service>>); 4] {
    [
        ("/", get(erase(describe)).post(erase(call))),
        (MEMBERS_PATH, get(erase(members))),
        ("/ledger", get(erase(totals))),
        (SNAPSHOT_PATH, get(erase(snapshot))),
    ]
}

/// The paths of the service, apart from its probes.
pub fn paths() -> impl Iterator<Item = &'static str> {
    routes().into_iter().map(|(path, _)| path)
}

pub(super) fn router(ledger: LedgerHandle, decisions: Decisions, probes: Router, proof: &Proof) -> Router {
    let service = Service { ledger, decisions };
    let router = routes().into_iter().fold(Router::new(), |router, (path, route)| router.route(path, route));
    let router = router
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
        ));
    Guard::new(proof, authorize).protect(router)
}

/// Frontends pay; only operators read the ledger.
fn authorize(caller: &Caller, path: &str) -> Result<(), String> {
    let pays = matches!(path, "/" | MEMBERS_PATH);
    caller.require(if pays { &[CertRole::Frontend, CertRole::Admin] } else { &[CertRole::Admin] })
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
    let scheme = if caller.is_plain { "http" } else { "https" };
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
    let span = Span::server(|| "payment".to_owned(), parent);
    let message = match message {
        Ok(message) => message,
        Err(error) => {
            let text =
                format!("the message can't be read, or has more than {MESSAGE_BYTES_MAX} bytes: {error}");
            return fault(&Fault::client(text));
        }
    };
    match soap::read_body(&message).and_then(|body| Operation::read(&body, Month::now())) {
        Ok(operation) => {
            let key = || headers.get(KEY_HEADER)?.to_str().ok()?.parse().ok();
            let serving = Serving::begin(|| Some((key(), label(Class::Call, operation.name(), ""))));
            let served = span.scope(&serving, service.serve(operation, &headers)).await;
            let response = served.unwrap_or_else(|error| failed(&error));
            serving.respond(response.status().as_u16());
            response
        }
        Err(wrong) => fault(&wrong),
    }
}

impl Service {
    async fn serve(&self, operation: Operation, headers: &HeaderMap) -> Result<Response, LedgerError> {
        let ledger = self.ledger_for(headers)?;
        match operation {
            Operation::Authorize(payment) => self.authorize(&ledger, &payment).await,
            Operation::Void { transaction_id } => {
                let voided = ledger.void(transaction_id.clone()).await;
                crash::point("made-void", &transaction_id).await;
                let voided = voided?;
                tracing::debug!(transaction_id, voided, "void");
                Ok(reply("VoidPaymentResponse", &[("voided", &voided.to_string())]))
            }
            Operation::Refund { transaction_id, refund_id, amount_cents } => {
                crash::point("refund-asked", &transaction_id).await;
                let refunded = ledger.refund(transaction_id.clone(), refund_id, amount_cents).await;
                crash::point("refund-decided", &transaction_id).await;
                let refunded = refunded?;
                tracing::debug!(transaction_id, amount_cents, refunded, "refund");
                Ok(reply("RefundPaymentResponse", &[("refunded", &refunded.to_string())]))
            }
        }
    }

    async fn authorize(
        &self,
        ledger: &LedgerHandle,
        payment: &AuthorizePayment,
    ) -> Result<Response, LedgerError> {
        let AuthorizePayment { transaction_id, amount_cents, .. } = payment;
        crash::point("asked", transaction_id).await;
        let decided = ledger.authorize(self.decisions.decide(payment), payment.card_fingerprint()).await;
        crash::point("decided", transaction_id).await;
        let id = decided?;
        tracing::debug!(transaction_id, amount_cents, approved = !id.is_empty(), "authorization");
        let approved = if id.is_empty() { "false" } else { "true" };
        Ok(reply("AuthorizePaymentResponse", &[("approved", approved), ("authorization_id", &id)]))
    }

    /// The ledger, whose calls fail unless it is the one that the request asks for.
    fn ledger_for(&self, headers: &HeaderMap) -> Result<LedgerHandle, LedgerError> {
        let Some(wanted) = Wanted::from_header(headers.get(shop::HEADER).map(|value| value.as_bytes()))
        else {
            let detail = "the header Agora-Shop is malformed: leave it out";
            return Err(LedgerError::Refused(Refusal::new(Code::MalformedRequest, detail)));
        };
        Ok(self.ledger.wanted(wanted))
    }

    /// The failure of a route other than SOAP's. A 409 says that a retry is of no use.
    fn refuse(&self, error: LedgerError) -> Response {
        let text = format!("{error}\n");
        if matches!(error, LedgerError::Refused(_)) || self.ledger.describe().standing() == Standing::Foreign
        {
            return (StatusCode::CONFLICT, text).into_response();
        }
        (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], text).into_response()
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
        LedgerError::Refused(refusal)
            if matches!(refusal.code(), Code::IdempotencyKeyReused | Code::MalformedRequest) =>
        {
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

async fn members(State(service): State<Arc<Service>>, headers: HeaderMap) -> Result<Response, Response> {
    let refuse = |error| service.refuse(error);
    if let Some(why) = service.ledger.not_ready_because() {
        return Err(refuse(LedgerError::NotDone(why)));
    }
    service.ledger_for(&headers).map_err(refuse)?.admit().await.map_err(refuse)?;
    let members = service.ledger.members().into_iter();
    let members = members.map(|it| Member { id: it.seat, name: it.name, address: it.address });
    Ok(Json(members.collect::<Vec<_>>()).into_response())
}

async fn totals(State(service): State<Arc<Service>>, headers: HeaderMap) -> Result<Response, Response> {
    let refuse = |error| service.refuse(error);
    let ledger = service.ledger_for(&headers).map_err(refuse)?;
    // Refunds first, so that they never exceed the charges.
    let refunded = ledger.refund_total().await.map_err(refuse)?;
    let payments = ledger.totals().await.map_err(refuse)?;
    Ok(Json(AllTotals { payments, refunded }).into_response())
}

async fn snapshot(
    State(service): State<Arc<Service>>,
    headers: HeaderMap,
    RawQuery(query): RawQuery,
) -> Result<Response, Response> {
    let only = (query.as_deref() == Some(ONLY_REFUNDS)).then_some(REFUNDS);
    let refuse = |error| service.refuse(error);
    let mut chunks = service.ledger_for(&headers).map_err(refuse)?.snapshot(only).await.map_err(refuse)?;
    let body = Body::from_stream(futures::stream::poll_fn(move |context| chunks.poll_recv(context)));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}
