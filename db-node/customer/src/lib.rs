//! The customer database: accounts, sessions, carts, purchases and orders, as a pure state machine.
//!
//! [`CustomerDb`] does no I/O and takes its time from the log. It enforces every rule and limit itself,
//! regardless of the frontends' checks. `calls` is the table of its commands and queries, `tables` holds the data and
//! its indexes, and the other modules implement the calls.
//!
//! Invariants:
//!
//! - A username belongs to one account per role, and accounts are never removed.
//! - A session belongs to an account. Exactly the buyers' sessions have an active cart.
//! - A saved cart's version increases with each change. Of the purchases that expect one version, at most one completes.
//! - A purchase is completed or aborted, never both. A buyer's completed purchases are numbered consecutively
//!   from 1.
//! - A purchase can be claimed for recovery until it is completed, or aborted with no void owed.
//! - A line goes from paid to shipped, cancelled or refunded, or from shipped to refunded, and no other way.
//! - A cancelled or refunded line can be claimed for recovery until its money is back.
//! - From cluster version 10, each status that a line gets is one event in its seller's feed.
//! - A refused command changes only the time, the login throttle and the deduplication table.

mod accounts;
mod calls;
mod carts;
mod checkout;
mod codec;
mod commands;
mod dedup;
mod keys;
mod limits;
mod login;
mod machine;
mod orders;
mod purchases;
mod queries;
mod recovery;
mod scan;
mod security;
mod sessions;
mod signing_keys;
mod state;
mod sweep;
mod tables;
mod validate;

#[cfg(test)]
mod tests;

pub use state::{ACCOUNTS, CustomerDb, PERSONAL_HISTORY};
