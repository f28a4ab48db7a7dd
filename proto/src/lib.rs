//! Agora's wire protocols, generated from the `.proto` files in this crate, and the types shared by all its
//! parts: limits, money, item ids and refusal codes.
//!
//! Apart from generated gRPC stubs and limits, it contains no networking, storage or marketplace logic.

/// Types shared by both databases.
pub mod common {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.common");
}
/// The customer database's commands, queries and responses.
pub mod customer {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.customer");
}
/// The customer database's calls from cluster version 7.
pub mod customer_extension {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.customer_extension");
}
/// The customer database's calls on orders, from cluster version 8.
pub mod orders {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.orders");
}
/// The product database's calls from cluster version 8.
pub mod product_extension {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.product_extension");
}
/// The product database's commands, queries and responses.
pub mod product {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.product");
}
/// The ledger's commands, queries and responses.
pub mod ledger {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.ledger");
}
/// The client API of a database node.
pub mod database {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.database");
}
/// Peer messages of the customer group's atomic broadcast.
pub mod broadcast {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.broadcast");
}
/// The transport between the members of a group.
pub mod peer {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.peer");
}

/// The records of a state machine, as snapshots and backups carry them.
pub mod snapshot {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.snapshot");
}
/// Peer messages of the product group's Raft.
pub mod raft {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.raft");
}
/// Operator services for backup, audit, export and diagnostics.
pub mod admin {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.admin");
}

/// Client sessions and control entries, which both databases share.
pub mod system {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.system");
}

mod address;
mod client_session;
mod code;
mod codec;
pub mod credential;
mod idempotency;
mod item_id;
pub mod keyword;
pub mod limits;
mod money;
mod purpose;
pub mod spreadsheet;
pub mod text;
pub mod traceparent;

pub use client_session::{SessionCall, SessionPool};
pub use idempotency::{IDEMPOTENCY_HASH_BYTES, key_hash};
pub use item_id::ParseItemIdError;
pub use money::{Cents, ParseCentsError};
pub use purpose::Purpose;

/// The encoded `FileDescriptorSet` of all protocols, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// An HTTP header of calls to the financial service: a transaction that the calling shop has on record as paid.
#[doc(hidden)]
pub const WITNESS_HEADER: &str = "agora-witness";

/// In the reason why a node is not ready, this precedes the progress of a snapshot that it is receiving.
#[doc(hidden)]
pub const SNAPSHOT_PROGRESS: &str = "; snapshot: ";

/// Builds a `#[non_exhaustive]` message outside this crate. The fields that are left out have their defaults.
#[doc(hidden)]
#[macro_export]
macro_rules! message {
    (@value $field:ident) => { $field };
    (@value $field:ident, $value:expr) => { $value };
    ($type:ty { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        let mut message = <$type>::default();
        $(message.$field = $crate::message!(@value $field $(, $value)?);)*
        message
    }};
}
