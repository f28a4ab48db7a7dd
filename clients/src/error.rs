//! Client errors.

use std::time::Duration;

use serde::Deserialize;

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// The server refused the request. Retrying it unchanged is useful only if an earlier attempt [may have
    /// taken effect](Error::may_have_happened).
    #[error("{detail} ({code})")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// A stable, machine-readable code, such as `item_not_found`.
        code: String,
        /// A human-readable explanation.
        detail: String,
        /// The invalid request field, if any.
        field: Option<String>,
        /// The idempotency key, if this refusal answered a retry after an attempt with an unknown outcome.
        ///
        /// That attempt had no effect if the refusal is [definitive](Error::is_the_one_answer). Otherwise,
        /// retry with this key.
        repeated: Option<String>,
    },
    /// No frontend could serve the call before its deadline. The call had no effect.
    #[error("the marketplace can't {what}: {0}", what = .0.what())]
    Unavailable(Failure),
    /// The client gave up after an attempt that may have taken effect. Retry with [`Failure::key`].
    #[error("it is not known whether this was done: {0}")]
    OutcomeUnknown(Failure),
    /// The response was malformed, or came from a frontend of the other role.
    #[error("invalid response from the server: {0}")]
    BadAnswer(String),
    /// The client's configuration is invalid, for example its server list or CA file, or an argument can't be sent.
    #[error("{0}")]
    Configuration(String),
}

/// Details of a call that the client gave up on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Why the last attempt failed. For [`Error::Unavailable`], the last reason that a frontend gave takes
    /// precedence.
    pub reason: String,
    /// `unavailable` or `rate_limited`, if the reason came from a frontend.
    pub code: Option<&'static str>,
    /// The number of attempts, including those that failed to connect.
    pub attempts: u32,
    /// The time spent on the call.
    pub elapsed: Duration,
    /// The idempotency key to pass to [`Client::with_key`](crate::Client::with_key) for a retry. Reads have
    /// none.
    pub key: Option<String>,
}

impl Failure {
    fn what(&self) -> &'static str {
        if self.code.is_some() { "do this now" } else { "be reached" }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let tries = if self.attempts == 1 { "try" } else { "tries" };
        write!(f, "{} ({} {tries} in {:.1} s)", self.reason, self.attempts, self.elapsed.as_secs_f64())
    }
}

impl Error {
    /// Returns the code of an [`Error::Refused`].
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        match self {
            Error::Refused { code, .. } => Some(code),
            _ => None,
        }
    }

    /// Returns whether this refusal is definitive: no attempt with the same idempotency key took effect.
    ///
    /// Business-rule refusals are definitive because they are deduplicated: had an earlier attempt succeeded,
    /// the server would have replayed that success. A wrong password or a reused key is too, since it would
    /// also have failed the earlier attempts. Other refusals precede deduplication and prove nothing: the
    /// session or the card may have expired between two attempts.
    #[must_use]
    pub fn is_the_one_answer(&self) -> bool {
        match self.code() {
            Some("bad_credentials" | "idempotency_key_reused") => true,
            // Sent by the other role's frontends, which never look up the key.
            Some("not_found" | "wrong_role") => false,
            _ => matches!(self, Error::Refused { status: 402 | 403 | 404 | 409, .. }),
        }
    }

    /// Returns whether the call may have taken effect, or still may.
    #[must_use]
    pub fn may_have_happened(&self) -> bool {
        match self {
            Error::Refused { repeated, .. } => repeated.is_some() && !self.is_the_one_answer(),
            Error::Unavailable(_) | Error::Configuration(_) => false,
            Error::OutcomeUnknown(_) | Error::BadAnswer(_) => true,
        }
    }
}

/// An error response (`application/problem+json`).
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Problem {
    pub title: String,
    pub detail: String,
    pub code: String,
    pub field: Option<String>,
    pub service: Option<String>,
}

impl Problem {
    pub(crate) fn are_payments_down(&self) -> bool {
        self.service.as_deref() == Some("financial")
    }

    /// Returns an empty problem if the body is malformed.
    pub(crate) fn read(body: &[u8]) -> Self {
        serde_json::from_slice(body).unwrap_or_default()
    }

    /// The human-readable message.
    pub(crate) fn text(&self) -> &str {
        if self.detail.is_empty() { &self.title } else { &self.detail }
    }
}
