//! The node inside the financial service: a member of the ledger's Raft group.
//!
//! The service owns the port, which it shares with SOAP, and passes the gRPC connections on to the node.

mod files;
mod handle;
mod install;
mod migrate;
pub(crate) mod node;
#[cfg(test)]
mod tests;

pub use handle::{LedgerError, LedgerHandle};
