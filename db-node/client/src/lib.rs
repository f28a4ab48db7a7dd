//! The client of a database group: routing, failover and idempotent retries.
//!
//! A [`Database`] keeps one pipelined stream to each node of a group and tracks their health. It retries a
//! call at another node when one is unavailable, down or slow. Retries are safe because every command has an
//! idempotency key or is idempotent by design. It does not interpret the calls.
//!
//! - `database`: the public API.
//! - `operations`: typed wrappers for the operator's commands and the signing keys.
//! - `group`: the retry loop.
//! - `attempts`: the retry state of one call, and how it fails.
//! - `routing`: node selection.
//! - `shop_view`: which nodes are the shop's.
//! - `node`, `nodes`: the health of one node, and the member list.
//! - `connector`, `connection`: channel settings, and the task that keeps a stream open.
//! - `pipeline`: calls in flight on one stream, matched by id.
//! - `detector`: probes that tell a silent node from a slow one.
//! - `news`: the stream of hints that the database has changed.
//! - `leader`: leader and member discovery in the product group.
//! - `address_book`: member and address discovery in the customer group.

mod address_book;
mod attempts;
mod connection;
mod connector;
mod database;
mod detector;
#[cfg(test)]
mod failover_tests;
mod group;
mod leader;
mod news;
mod node;
mod nodes;
mod operations;
mod options;
mod pipeline;
mod routing;
mod schema;
mod shop_view;

pub use agora_identity::Store;
pub use agora_proto::database::{BroadcastStatus, RaftStatus, StatusReply, status_reply};
pub use attempts::CallError;
pub use connector::STATUS_BYTES_MAX;
pub use database::Database;
pub use operations::{
    last_backup, record_backup, reset_password, rotate_signing_key, set_disabled, signing_keys,
};
pub use options::Options;
pub use schema::{Commands, Customer, Ledger, Product, Schema};
pub use shop_view::ShopView;
