//! How a call fails after its retries.

use std::time::Duration;

/// Why a call has no response. A refusal by the state machine is a response, not an error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The call is invalid. It had no effect, and a retry would fail too.
    #[error("the database does not understand this call: {0}")]
    Malformed(String),
    /// The nodes or this client have too many calls in flight. The call had no effect.
    #[error("overloaded; retry after {} ms", retry_after.as_millis())]
    Overloaded {
        /// The suggested delay before a retry.
        retry_after: Duration,
    },
    /// No node could serve the call before the deadline. It had no effect.
    #[error("the database is unavailable: {0}")]
    Unavailable(String),
    /// The command may have been applied, or may still be. Retry it with the same idempotency key.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
}
