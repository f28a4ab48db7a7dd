//! The financial service's ledger: the decision on each transaction, as a pure state machine.
//!
//! Invariants:
//! - a transaction id is decided by its first authorization, and the decision travels in that command;
//! - after a void, every authorization of that id is declined, even if the void came first;
//! - a refund id is decided once, and a transaction's refunds never exceed its charge;
//! - a transaction is voided or refunded, never both;
//! - nothing here depends on more of a card number than its last four digits;
//! - nothing expires, so clock changes can't affect a stored decision.

mod calls;
mod entry;
mod machine;
mod refunds;
pub mod requests;
pub mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod totals;

pub use entry::{Entry, Posting, RefundEntry, State};
pub use refunds::REFUNDS;
pub use state::{Ledger, Loader};
pub use totals::{Total, Totals};
