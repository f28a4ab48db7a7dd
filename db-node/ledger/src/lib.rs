//! The financial service's ledger: the decision on each transaction, as a pure state machine.
//!
//! Invariants:
//! - a transaction id is decided by its first authorization, and the decision travels in that command;
//! - after a void, every authorization of that id is declined, even if the void came first;
//! - a refund id is decided once, and a transaction's refunds never exceed its charge;
//! - a transaction is voided or refunded, never both;
//! - nothing here depends on more of a card number than its last four digits;
//! - nothing expires, so clock changes can't affect a stored decision.

pub mod call;
mod entry;
mod machine;
mod refunds;
pub mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod totals;

pub use entry::{Entry, Posting, RefundEntry, State};
pub use state::{Ledger, Loader};
pub use totals::{Total, Totals};

/// For Agora's own crates. This is no API: it may change in any release.
#[doc(hidden)]
pub mod internal {
    /// The financial service's route for a [snapshot](crate::snapshot). It answers 503 with `Retry-After` while too
    /// many snapshots are in flight, or without a quorum.
    pub const SNAPSHOT_PATH: &str = "/ledger/snapshot";
}
