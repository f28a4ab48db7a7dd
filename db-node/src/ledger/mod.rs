//! The node inside the financial service: a member of the ledger's Raft group.
//!
//! The service owns the port, which it shares with SOAP, and passes the gRPC connections on to the node.

mod files;
mod format1;
mod format2;
mod handle;
mod migration;
pub(crate) mod node;
#[cfg(test)]
mod tests;

pub use handle::{LedgerError, LedgerHandle};
pub use node::LedgerNode;

pub use crate::compat::restore_ledger as restore;
pub use crate::grpc::Diverted;
