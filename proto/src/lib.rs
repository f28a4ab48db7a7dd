//! The wire protocols of Agora, generated from the `.proto` files beside this crate, and the vocabulary that all of its
//! parts share: limits, money, item ids and refusal codes.
//!
//! It knows no network code but what is generated, no storage and no rules of the marketplace beyond its limits.

/// What both databases say alike.
pub mod common {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.common");
}
/// The customer database's commands, queries and answers.
pub mod customer {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.customer");
}
/// The product database's commands, queries and answers.
pub mod product {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.product");
}
/// How anyone talks to a database node.
pub mod database {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.database");
}
/// What members of the customer group say to each other.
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
/// What members of the product group say to each other.
pub mod raft {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.raft");
}
/// What backup, audit and export ask of a database node.
pub mod admin {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.admin");
}

/// Client sessions and control entries, which both databases share.
pub mod system {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.system");
}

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
