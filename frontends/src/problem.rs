//! Error responses: problem details (RFC 9457) with a stable `code` and, if one is at fault, a `field`.

use std::borrow::Cow;
use std::time::Duration;

use agora_db_client::CallError;
use agora_proto::common::{Code, Refusal};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use utoipa::ToSchema;
use uuid::Uuid;

/// The media type of problem documents.
pub const PROBLEM_JSON: &str = "application/problem+json";
/// The default `Retry-After`.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

/// An error response. It must not reveal internal details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    status: StatusCode,
    code: Cow<'static, str>,
    detail: String,
    field: Option<String>,
    service: Option<&'static str>,
    retry_after: Option<Duration>,
}

/// `application/problem+json`.
#[derive(Serialize, ToSchema)]
#[schema(as = Problem)]
pub struct ProblemBody {
    /// Identifies the kind of problem.
    #[serde(rename = "type")]
    #[schema(example = "urn:agora:problem:insufficient_stock")]
    kind: String,
    /// A human-readable summary.
    #[schema(example = "Insufficient stock")]
    title: String,
    /// The HTTP status.
    #[schema(example = 409)]
    status: u16,
    /// What went wrong, and how to fix it.
    detail: String,
    /// A stable, machine-readable error code.
    #[schema(example = "insufficient_stock")]
    code: String,
    /// The invalid field, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
    /// `financial`, if the code is `unavailable` because payments are down.
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
}

impl Problem {
    /// A problem with one of the marketplace's codes.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Problem {
            status: status_of(code),
            code: Cow::Owned(code.text()),
            detail: detail.into(),
            field: None,
            service: None,
            retry_after: matches!(code, Code::RateLimited | Code::Unavailable).then_some(RETRY_AFTER),
        }
    }

    /// A problem whose code is not a database [`Code`].
    fn of_http(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Self {
        Problem {
            status,
            code: Cow::Borrowed(code),
            detail: detail.into(),
            field: None,
            service: None,
            retry_after: None,
        }
    }

    /// `invalid_field`.
    pub fn field(field: impl Into<String>, detail: impl Into<String>) -> Self {
        Problem { field: Some(field.into()), ..Problem::new(Code::InvalidField, detail) }
    }

    /// `malformed_request`: the request can't be parsed.
    pub fn malformed(detail: impl Into<String>) -> Self {
        Problem::new(Code::MalformedRequest, detail)
    }

    /// `unavailable`: nothing happened, and the client may retry.
    pub fn unavailable(detail: impl Into<String>) -> Self {
        Problem::new(Code::Unavailable, detail)
    }

    /// `unavailable`, because of the financial service.
    pub(crate) fn payments_down(detail: impl Into<String>) -> Self {
        Problem { service: Some("financial"), ..Problem::unavailable(detail) }
    }

    /// `purchase_failed`: the key has used up its attempts. Not `unavailable`, which clients retry with the
    /// same key.
    pub fn purchase_failed() -> Self {
        let detail = "this purchase failed too often; nothing was bought: use a new Idempotency-Key";
        Problem::of_http(StatusCode::CONFLICT, "purchase_failed", detail)
    }

    /// `cart_changed`: the cart does not have the `expected_lines`.
    pub fn cart_changed() -> Self {
        let detail = "the cart has changed since it was shown; nothing was bought this time";
        Problem::of_http(StatusCode::CONFLICT, "cart_changed", detail)
    }

    /// `status_conflict`: the line's status does not allow the change.
    pub fn status_conflict(detail: String) -> Self {
        Problem::of_http(StatusCode::CONFLICT, "status_conflict", detail)
    }

    /// `cursor_expired`: a feed can't go on from the cursor without a gap.
    pub fn cursor_expired(why: &str) -> Self {
        let detail = format!(
            "{why}; to resynchronize, get a cursor with cursor=now, then read /v1/sales, then follow from that cursor"
        );
        Problem::of_http(StatusCode::GONE, "cursor_expired", detail)
    }

    /// `purchase_required`: the shop takes feedback only from an item's buyers.
    pub fn purchase_required() -> Self {
        Problem::of_http(
            StatusCode::FORBIDDEN,
            "purchase_required",
            "only buyers of this item can vote on it",
        )
    }

    /// `rate_limited`: nothing happened.
    pub fn rate_limited(wait: Duration) -> Self {
        let detail = "too many requests from this client; nothing happened";
        Problem { retry_after: Some(wait), ..Problem::new(Code::RateLimited, detail) }
    }

    /// `rate_limited`: the password was not checked.
    pub fn throttled(wait: Duration) -> Self {
        let detail = "too many wrong passwords for this account; try again in a few seconds".into();
        Problem { detail, ..Problem::rate_limited(wait) }
    }

    /// `outcome_unknown`: it may have happened, or may yet.
    pub fn outcome_unknown() -> Self {
        Problem::new(
            Code::OutcomeUnknown,
            "it is not known whether this took effect; repeat it with the same Idempotency-Key to find out",
        )
    }

    pub fn not_found() -> Self {
        Problem::of_http(StatusCode::NOT_FOUND, "not_found", "there is nothing at this path")
    }

    pub fn method_not_allowed() -> Self {
        let detail = "method not allowed for this path; see the Allow header";
        Problem::of_http(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", detail)
    }

    pub fn payload_too_large(limit: usize) -> Self {
        let detail = format!("the body may have at most {limit} bytes");
        Problem::of_http(StatusCode::PAYLOAD_TOO_LARGE, "payload_too_large", detail)
    }

    pub fn headers_too_large() -> Self {
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        Problem::of_http(
            status,
            "headers_too_large",
            "the path, the query or the headers are too long, or there are too many headers",
        )
    }

    pub fn unsupported_media_type() -> Self {
        let detail = "the body must be JSON, with the header \"Content-Type: application/json\"";
        Problem::of_http(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported_media_type", detail)
    }

    pub(crate) fn request_timeout() -> Self {
        let detail = "the body did not arrive in time; nothing happened";
        Problem::of_http(StatusCode::REQUEST_TIMEOUT, "request_timeout", detail)
    }

    /// A bug. The cause is logged, not returned.
    pub fn internal() -> Self {
        let detail = "internal error; search the frontend's log for this response's X-Request-Id";
        Problem::of_http(StatusCode::INTERNAL_SERVER_ERROR, "internal_error", detail)
    }

    /// A complete HTTP response that closes the connection, for input that hyper could not parse.
    pub(crate) fn into_raw_response(self) -> Bytes {
        let status = self.status;
        let body = self.document();
        let head = format!(
            "HTTP/1.1 {} {}\r\ncontent-type: {PROBLEM_JSON}\r\ncontent-length: {}\r\nx-request-id: {}\r\nconnection: close\r\n\r\n",
            status.as_u16(),
            status.canonical_reason().unwrap_or_default(),
            body.len(),
            Uuid::new_v4().simple(),
        );
        [head.as_bytes(), &body].concat().into()
    }

    /// The serialized body.
    pub fn document(self) -> Bytes {
        // Serializing strings and integers cannot fail.
        serde_json::to_vec(&self.into_body()).unwrap_or_default().into()
    }

    fn into_body(self) -> ProblemBody {
        ProblemBody {
            kind: format!("urn:agora:problem:{}", self.code),
            title: title_of(&self.code),
            status: self.status.as_u16(),
            detail: self.detail,
            code: self.code.into_owned(),
            field: self.field,
            service: self.service.map(String::from),
        }
    }

    /// The stable code.
    pub fn code(&self) -> &str {
        &self.code
    }

    #[cfg(test)]
    pub fn at_fault(&self) -> Option<&str> {
        self.field.as_deref()
    }
}

fn status_of(code: Code) -> StatusCode {
    match code {
        Code::MalformedRequest => StatusCode::BAD_REQUEST,
        Code::InvalidField | Code::IdempotencyKeyReused | Code::IdempotencyKeyExpired => {
            StatusCode::UNPROCESSABLE_ENTITY
        }
        Code::BadCredentials | Code::MissingToken | Code::InvalidSession => StatusCode::UNAUTHORIZED,
        Code::WrongRole | Code::NotOwner => StatusCode::FORBIDDEN,
        Code::ItemNotFound | Code::SellerNotFound | Code::PurchaseNotFound => StatusCode::NOT_FOUND,
        Code::UsernameTaken
        | Code::ReservationNotFound
        | Code::InsufficientStock
        | Code::NotInCart
        | Code::CartEmpty
        | Code::CartFull
        | Code::SavedCartConflict
        | Code::PurchaseConflict
        | Code::PriceChanged => StatusCode::CONFLICT,
        Code::PaymentDeclined => StatusCode::PAYMENT_REQUIRED,
        Code::RateLimited => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        Code::Unspecified => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let code = refusal.code();
        if code == Code::Unspecified {
            tracing::error!(
                code = refusal.code,
                detail = refusal.detail,
                "a database refused with an unknown code"
            );
            return Problem::internal();
        }
        let field = (!refusal.field.is_empty()).then_some(refusal.field);
        Problem { field, ..Problem::new(code, refusal.detail) }
    }
}

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Malformed(detail) => {
                tracing::error!(detail, "a database does not understand this frontend");
                Problem::internal()
            }
            CallError::Overloaded { retry_after } => Problem {
                retry_after: Some(retry_after),
                ..Problem::unavailable("the databases are overloaded; nothing happened")
            },
            CallError::Unavailable(detail) => {
                tracing::warn!(detail, "a database is unavailable");
                Problem::unavailable("a database can't be reached now; nothing happened")
            }
            CallError::OutcomeUnknown(detail) => {
                tracing::warn!(detail, "the outcome of a command is unknown");
                Problem::outcome_unknown()
            }
        }
    }
}

/// Turns `insufficient_stock` into `Insufficient stock`.
fn title_of(code: &str) -> String {
    let mut letters = code.replace('_', " ");
    if let Some(first) = letters.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    letters
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let (status, retry_after) = (self.status, self.retry_after);
        // RFC 6750, section 3.
        let challenge = match self.code() {
            "invalid_session" => Some(r#"Bearer realm="agora", error="invalid_token""#),
            "wrong_role" => Some(r#"Bearer realm="agora", error="insufficient_scope""#),
            _ => (status == StatusCode::UNAUTHORIZED).then_some(r#"Bearer realm="agora""#),
        };
        let mut response = (status, axum::Json(self.into_body())).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        if let Some(after) = retry_after {
            // Round up to whole seconds: 0 would cause a retry storm.
            headers.insert(
                header::RETRY_AFTER,
                HeaderValue::from(after.as_millis().div_ceil(1000).max(1) as u64),
            );
        }
        if let Some(challenge) = challenge {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn body(problem: Problem) -> (StatusCode, axum::http::HeaderMap, serde_json::Value) {
        let response = problem.into_response();
        let (status, headers) = (response.status(), response.headers().clone());
        let bytes = axum::body::to_bytes(response.into_body(), 10_000).await.unwrap();
        (status, headers, serde_json::from_slice(&bytes).unwrap())
    }

    #[tokio::test]
    async fn a_refusal_by_a_database_becomes_a_problem_with_its_code_and_field() {
        let (status, headers, body) = body(Refusal::field("price", "must be more than 0").into()).await;
        assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY);
        assert_eq!(headers[header::CONTENT_TYPE], "application/problem+json");
        assert_eq!(
            body,
            serde_json::json!({
                "type": "urn:agora:problem:invalid_field", "title": "Invalid field", "status": 422,
                "detail": "must be more than 0", "code": "invalid_field", "field": "price",
            })
        );
    }

    #[tokio::test]
    async fn retryable_problems_carry_retry_after() {
        let after = CallError::Overloaded { retry_after: Duration::from_millis(50) };
        let (status, headers, _) = body(after.into()).await;
        assert_eq!(
            (status, headers[header::RETRY_AFTER].to_str().unwrap()),
            (StatusCode::SERVICE_UNAVAILABLE, "1")
        );
        let (status, headers, _) = body(Refusal::new(Code::RateLimited, "too many").into()).await;
        assert_eq!(
            (status, headers[header::RETRY_AFTER].to_str().unwrap()),
            (StatusCode::TOO_MANY_REQUESTS, "1")
        );
    }

    #[tokio::test]
    async fn an_unknown_outcome_is_not_called_a_failure() {
        let (status, headers, body) = body(CallError::OutcomeUnknown("the node died".into()).into()).await;
        assert_eq!((status, body["code"].as_str()), (StatusCode::GATEWAY_TIMEOUT, Some("outcome_unknown")));
        assert!(headers.get(header::RETRY_AFTER).is_none());
        assert!(!body["detail"].as_str().unwrap().contains("died"), "causes are for the log");
    }

    #[test]
    fn every_code_maps_to_an_error_status_other_than_500() {
        for number in 1.. {
            let Ok(code) = Code::try_from(number) else { break };
            assert!(
                status_of(code).as_u16() >= 400 && status_of(code) != StatusCode::INTERNAL_SERVER_ERROR,
                "{code}"
            );
        }
    }
}
