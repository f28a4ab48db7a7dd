//! Sends a request once, to one frontend, and classifies the result.

use std::error::Error as StdError;
use std::io;
use std::time::Duration;

use agora_proto::{CURRENCY_HEADER, Currency};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use tokio::sync::Notify;

use super::request::Request;
use crate::error::{Error, Problem};

const RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

#[derive(Debug)]
pub(crate) enum Outcome {
    /// A success, or a refusal that a retry would not change.
    Answered { status: u16, body: Vec<u8>, currency: Currency },
    /// A retryable failure.
    Failed(Failed),
}

#[derive(Debug)]
pub(crate) struct Failed {
    pub reason: String,
    pub effect: Effect,
    pub fault: Fault,
}

/// Whether the failed attempt may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    None,
    Unknown,
}

/// The kind of failure, which determines the retry policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The frontend is down or hung: fail over immediately.
    Frontend,
    /// Its certificate was refused.
    Certificate,
    /// The frontend is up, but temporarily can't serve the request.
    Busy { retry_after: Option<Duration> },
    /// As `Busy`, because of the financial service.
    PaymentsDown { retry_after: Option<Duration> },
    /// The caller is rate limited, so failing over does not help.
    RateLimited { retry_after: Option<Duration> },
    /// A server error, which the request may trigger on other frontends too.
    Internal,
}

/// The headers of all attempts of a call.
pub(crate) fn headers(request: &Request, token: Option<&str>) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    if let Some(token) = token {
        let value = HeaderValue::from_str(&format!("Bearer {token}"));
        let mut value = value.map_err(|_| Error::Configuration("the session token is malformed".into()))?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }
    if let Some(key) = &request.key {
        let value = HeaderValue::from_bytes(key.as_bytes());
        let value = value.map_err(|_| {
            Error::Configuration("an idempotency key must not contain control characters".into())
        })?;
        headers.insert(IDEMPOTENCY_KEY, value);
    }
    if request.body.is_some() {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    Ok(headers)
}

/// Sends once. Ends after `wait` plus `timeout` at the latest. Signals `progress` for each part of the response.
pub(crate) async fn attempt(
    http: &reqwest::Client,
    frontend: &str,
    request: &Request,
    headers: &HeaderMap,
    wait: Duration,
    timeout: Duration,
    progress: &Notify,
) -> Outcome {
    let url = format!("{frontend}/v1{}", request.path);
    let timeout = timeout.saturating_add(wait);
    let mut builder = http.request(request.method.clone(), url).headers(headers.clone()).timeout(timeout);
    if !request.query.is_empty() {
        builder = builder.query(&request.query);
    }
    if !wait.is_zero() {
        builder = builder.query(&[("wait", wait.as_secs())]);
    }
    if let Some(body) = &request.body {
        builder = builder.body(body.clone());
    }
    match builder.send().await {
        Ok(response) => read(frontend, response, progress).await,
        Err(error) => Outcome::Failed(unreachable(frontend, &error)),
    }
}

async fn read(frontend: &str, mut response: reqwest::Response, progress: &Notify) -> Outcome {
    let status = response.status().as_u16();
    let mut body = Vec::new();
    loop {
        progress.notify_waiters();
        match response.chunk().await {
            Ok(Some(chunk)) if body.len() + chunk.len() > RESPONSE_BYTES_MAX => {
                let reason = format!("{frontend} answers more than {RESPONSE_BYTES_MAX} bytes");
                return Outcome::Failed(Failed { reason, effect: Effect::Unknown, fault: Fault::Internal });
            }
            Ok(Some(chunk)) => body.extend_from_slice(&chunk),
            Ok(None) => break,
            Err(error) => return Outcome::Failed(unreachable(frontend, &error)),
        }
    }
    classify(frontend, status, body, response.headers())
}

fn classify(frontend: &str, status: u16, body: Vec<u8>, headers: &HeaderMap) -> Outcome {
    let (retry_after, currency) = (retry_after(headers), currency(headers).unwrap_or_default());
    if status < 300 {
        return Outcome::Answered { status, body, currency };
    }
    let problem = Problem::read(&body);
    let (effect, fault) = match status {
        429 => (Effect::None, Fault::RateLimited { retry_after }),
        503 if problem.are_payments_down() => (Effect::None, Fault::PaymentsDown { retry_after }),
        503 => (Effect::None, Fault::Busy { retry_after }),
        502 | 504 => (Effect::Unknown, Fault::Busy { retry_after }),
        408 => (Effect::None, Fault::Busy { retry_after }),
        500.. => (Effect::Unknown, Fault::Internal),
        // Frontends always send a code, so another server has taken this address.
        _ if problem.code.is_empty() => (Effect::Unknown, Fault::Internal),
        _ => return Outcome::Answered { status, body, currency },
    };
    let detail = if problem.text().is_empty() { String::new() } else { format!(": {}", problem.text()) };
    Outcome::Failed(Failed { reason: format!("{frontend} answers {status}{detail}"), effect, fault })
}

fn unreachable(frontend: &str, error: &reqwest::Error) -> Failed {
    let effect = if error.is_connect() { Effect::None } else { Effect::Unknown };
    let why = match error {
        error if error.is_connect() && error.is_timeout() => "does not accept the connection in time".into(),
        error if error.is_timeout() => "does not answer in time".into(),
        error if is_not_http(error) => "does not speak plain HTTP; try https://".into(),
        error => format!("can't be reached: {}", root_cause(error)),
    };
    let fault = if is_bad_certificate(error) { Fault::Certificate } else { Fault::Frontend };
    Failed { reason: format!("{frontend} {why}"), effect, fault }
}

/// The most specific message, such as "Connection refused (os error 111)".
fn root_cause(error: &dyn StdError) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Parses delay-seconds. Frontends never send the HTTP-date form, so it is ignored.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds: u32 = headers.get(RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()?;
    Some(Duration::from_secs(seconds.into()))
}

fn currency(headers: &HeaderMap) -> Option<Currency> {
    Currency::from_code(headers.get(CURRENCY_HEADER)?.to_str().ok()?)
}

/// Whether the server's certificate failed verification.
fn is_bad_certificate(error: &(dyn StdError + 'static)) -> bool {
    matches!(find(error), Some(rustls::Error::InvalidCertificate(_)))
}

/// Whether the response is not HTTP, such as a TLS alert in reply to a plaintext request.
fn is_not_http(error: &(dyn StdError + 'static)) -> bool {
    find::<hyper::Error>(error)
        .is_some_and(|error| error.is_parse() && !error.is_parse_status() && !error.is_parse_too_large())
}

fn find<'a, T: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a T> {
    match error.downcast_ref::<io::Error>() {
        // Its `source` skips the payload.
        Some(error) => find(error.get_ref()?),
        None => error.downcast_ref().or_else(|| find(error.source()?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn effect(status: u16, body: &str) -> Option<Effect> {
        match classify("a", status, body.into(), &HeaderMap::new()) {
            Outcome::Answered { .. } => None,
            Outcome::Failed(failed) => Some(failed.effect),
        }
    }

    #[test]
    fn statuses_are_classified_as_final_or_retryable() {
        const PROBLEM: &str = r#"{"code":"no"}"#;
        for status in [200, 201, 204] {
            assert_eq!(effect(status, ""), None, "{status}");
        }
        for status in [400, 401, 402, 403, 404, 409, 413, 415, 422] {
            assert_eq!(effect(status, PROBLEM), None, "{status}");
            assert_eq!(effect(status, "<html>"), Some(Effect::Unknown), "{status} of something else");
        }
        for status in [408, 429, 503] {
            assert_eq!(effect(status, PROBLEM), Some(Effect::None), "{status}");
        }
        for status in [301, 500, 502, 504, 507] {
            assert_eq!(effect(status, ""), Some(Effect::Unknown), "{status}");
        }
    }

    #[test]
    fn invalid_header_values_are_rejected() {
        let mut request = Request::get("/items", Vec::new());
        assert!(headers(&request, Some("a\nb")).is_err());
        request.key = Some("3\n17".into());
        assert!(headers(&request, None).is_err());
        request.key = Some("ключ".into());
        assert_eq!(headers(&request, None).unwrap()["idempotency-key"].as_bytes(), "ключ".as_bytes());
        request.key = Some("3-17".into());
        let headers = headers(&request, Some("t")).unwrap();
        assert_eq!(headers["idempotency-key"], "3-17");
        assert!(headers[AUTHORIZATION].is_sensitive());
    }

    #[test]
    fn the_type_decides_and_not_the_text() {
        let expired = rustls::Error::InvalidCertificate(rustls::CertificateError::Expired);
        assert!(!is_bad_certificate(&io::Error::other(expired.to_string())));
        assert!(is_bad_certificate(&io::Error::other(io::Error::other(expired))));
        assert!(!is_bad_certificate(&io::Error::other(rustls::Error::DecryptError)));
        assert!(!is_not_http(&io::Error::other("invalid HTTP version parsed")));
    }
}
