//! The transport's request and response types.

use std::time::Duration;

use agora_proto::Purpose;
use reqwest::Method;

use crate::error::Error;

/// A call, the same in all of its attempts except for `wait`.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub method: Method,
    /// Relative to `/v1`, with a leading slash. Needs no escaping: it has only words, numbers and ids.
    pub path: String,
    pub query: Vec<(&'static str, String)>,
    /// JSON.
    pub body: Option<Vec<u8>>,
    /// The idempotency key, set for every write.
    pub key: Option<String>,
    /// The purpose to encode in a generated key.
    pub purpose: Option<Purpose>,
    pub timeout: TimeoutClass,
    /// How long the frontend may hold back its answer, in whole seconds. Unless it is zero, the call is a long poll.
    /// Only the first attempt waits, so that retries have the usual timeouts.
    pub wait: Duration,
}

/// Selects the timeout of each attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeoutClass {
    /// Waits only for the databases.
    Default,
    /// Also waits for the payment.
    Purchase,
    /// May also queue for a password hash, for up to 3 s.
    Password,
}

impl Request {
    pub fn get(path: impl Into<String>, query: Vec<(&'static str, String)>) -> Self {
        Request {
            method: Method::GET,
            path: path.into(),
            query,
            body: None,
            key: None,
            purpose: None,
            timeout: TimeoutClass::Default,
            wait: Duration::ZERO,
        }
    }

    pub fn write(method: Method, path: impl Into<String>) -> Self {
        Request { method, ..Request::get(path, Vec::new()) }
    }

    /// A `POST` that waits for the financial service.
    pub fn payment(path: impl Into<String>) -> Self {
        Request { timeout: TimeoutClass::Purchase, ..Request::write(Method::POST, path) }
    }

    /// A write whose body has a password.
    pub fn with_password(method: Method, path: impl Into<String>) -> Self {
        Request { timeout: TimeoutClass::Password, ..Request::write(method, path) }
    }

    pub fn with_purpose(self, purpose: Purpose) -> Self {
        Request { purpose: Some(purpose), ..self }
    }

    pub fn json(mut self, body: &impl serde::Serialize) -> Result<Self, Error> {
        let bytes = serde_json::to_vec(body);
        self.body =
            Some(bytes.map_err(|error| Error::Configuration(format!("can't encode the request: {error}")))?);
        Ok(self)
    }
}

/// Checks a purchase id for use in a path. Escaping would not do: a URL parser resolves even an escaped `..`.
pub(crate) fn purchase_segment(id: &str) -> Result<&str, Error> {
    if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        let why = format!("{id:?} is not a purchase id, which has only letters, digits and hyphens");
        return Err(Error::Configuration(why));
    }
    Ok(id)
}

/// A final response: a success, or a refusal that a retry would not change.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub status: u16,
    pub body: Vec<u8>,
    /// The idempotency key, if an earlier attempt of the same call may have taken effect.
    pub repeated: Option<String>,
}
