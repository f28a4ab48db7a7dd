//! The client of a database group: routing, failover and idempotent retries.
//!
//! A [`Database`] keeps one pipelined stream to each node of a group and tracks their health. It retries a
//! call at another node when one is unavailable, down or slow. Retries are safe because every command has an
//! idempotency key or is idempotent by design. It does not interpret the calls.
//!
//! - `database`: the public API and the retry loop.
//! - `accounts`, `extension`: typed wrappers for the operator's commands and the signing keys.
//! - `attempts`: the retry state of one call.
//! - `routing`: node selection.
//! - `node`, `nodes`: the health of one node, and the member list.
//! - `connector`, `connection`: channel settings, and the task that keeps a stream open.
//! - `pipeline`: calls in flight on one stream, matched by id.
//! - `detector`, `liveness`: probes that tell a silent node from a slow one, and their verdict.
//! - `leader`: leader and member discovery in the product group.
//! - `address_book`: member and address discovery in the customer group.
//! - `followed`: which group's reports count, after a recovery.

mod accounts;
mod address_book;
mod attempts;
mod connection;
mod connector;
mod database;
mod detector;
mod error;
mod extension;
#[cfg(test)]
mod failover_tests;
mod followed;
mod leader;
mod liveness;
mod node;
mod nodes;
mod options;
mod pipeline;
mod routing;
mod schema;

pub use agora_proto::database::{BroadcastStatus, RaftStatus, StatusReply, status_reply};
pub use database::Database;
pub use error::CallError;
pub use options::Options;
pub use schema::{Commands, Customer, Product, Schema};
