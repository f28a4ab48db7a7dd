//! How a call ends when it does not end well.

use std::time::Duration;

/// How rustls words a failed verification. Its error type does not survive the layers above it.
pub(crate) const BAD_CERTIFICATE: &str = "invalid peer certificate";

/// Why a call gave no result.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// The marketplace said no. Repeating the call unchanged is useless, unless an earlier attempt [may have taken
    /// effect](Error::may_have_happened).
    #[error("{detail} ({code})")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The stable code: `item_not_found`, `insufficient_stock`…
        code: String,
        /// For people: what was wrong.
        detail: String,
        /// The field at fault, if one is.
        field: Option<String>,
        /// The idempotency key, if an earlier attempt of this call had no answer, and the refusal is that of a repeat. If the
        /// marketplace's rules refused, that is the call's one answer, under its key, and the earlier attempt had no effect;
        /// else it may have had: repeat the call with the same key.
        repeated: Option<String>,
    },
    /// No frontend could serve the call before its deadline. It certainly had no effect.
    #[error("the marketplace can't {what}: {0}", what = .0.what())]
    Unavailable(Failure),
    /// The deadline passed after an attempt that may have taken effect. Repeat the call with the same idempotency key.
    #[error("it is not known whether this was done: {0}")]
    OutcomeUnknown(Failure),
    /// An answer came, but it is none that this client understands.
    #[error("invalid response from the server: {0}")]
    BadAnswer(String),
    /// The client was set up wrongly: no server, or one that is no URL.
    #[error("{0}")]
    Configuration(String),
}

/// What was tried before a call was given up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// What the last attempt failed of; if nothing was done, and any frontend has said why it can't serve, what that said last.
    pub reason: String,
    /// The stable code of what a frontend has said: `unavailable` or `rate_limited`. None if the reason is another one.
    pub code: Option<&'static str>,
    /// How many times the call was sent, or was tried to be sent.
    pub attempts: u32,
    /// How long that took.
    pub elapsed: Duration,
    /// The idempotency key of the call: repeat a call whose outcome is unknown with it.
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
    /// The stable code of a refusal.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        match self {
            Error::Refused { code, .. } => Some(code),
            _ => None,
        }
    }

    /// Whether this is a refusal by the marketplace's rules, remembered under the idempotency key: had any attempt under this
    /// key taken effect, this one would have got its success instead. Other refusals come before anyone looks for the key:
    /// the session may have ended between two attempts, or the card's month. But a wrong password was as wrong before, and a key
    /// that belongs to another call belonged to it then.
    #[must_use]
    pub fn is_the_one_answer(&self) -> bool {
        match self.code() {
            Some("bad_credentials" | "idempotency_key_reused") => true,
            // The frontends of the other role say so.
            Some("not_found" | "wrong_role") => false,
            _ => matches!(self, Error::Refused { status: 402 | 403 | 404 | 409, .. }),
        }
    }

    /// Whether the call may have taken effect, or may yet.
    #[must_use]
    pub fn may_have_happened(&self) -> bool {
        match self {
            Error::Refused { repeated, .. } => repeated.is_some() && !self.is_the_one_answer(),
            Error::Unavailable(_) | Error::Configuration(_) => false,
            Error::OutcomeUnknown(_) | Error::BadAnswer(_) => true,
        }
    }
}
