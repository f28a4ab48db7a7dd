//! Agora's wire protocols, generated from the `.proto` files in this crate, and the types shared by all its
//! parts: limits, money, item ids and refusal codes.
//!
//! Apart from generated gRPC stubs and limits, it contains no networking, storage or marketplace logic.

/// Types shared by both databases.
pub mod common {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.common");
}
/// All messages of the two databases.
pub mod v1 {
    #![allow(missing_docs, clippy::doc_markdown)]
    // Generated code finds other packages through `super`.
    use crate::common;

    /// The customer database's commands, queries and responses.
    pub mod customer {
        tonic::include_proto!("agora.v1.customer");
    }
    /// The product database's commands, queries and responses.
    pub mod product {
        tonic::include_proto!("agora.v1.product");
    }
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
/// Conditions of a node that need an operator.
pub mod alarm {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.alarm");
}
/// Hints that a database has changed, for callers that wait.
pub mod news {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.news");

    /// The longest that a stream of notices stays quiet.
    pub const HEARTBEAT: std::time::Duration = std::time::Duration::from_millis(500);
}

/// Where a log came from.
pub mod lineage {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.lineage");
}

/// How a damaged node gets its group's grant to replace its data.
pub mod repair {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.repair");
}

/// The recorder of a process's messages.
pub mod trace {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.admin.trace");
}

/// Client sessions and control entries, which both databases share.
pub mod system {
    #![allow(missing_docs, clippy::doc_markdown)]
    tonic::include_proto!("agora.v1.system");
}

mod address;
mod calls;
pub mod card;
mod client_session;
mod code;
mod codec;
pub mod credential;
mod currency;
mod duration;
pub mod financial;
mod idempotency;
mod item_id;
pub mod keyword;
pub mod limits;
mod money;
mod purpose;
pub mod quote;
pub mod shop;
mod silence;
pub mod soap;
pub mod spreadsheet;
pub mod text;
pub mod traceparent;

pub use calls::{CallMessage, call_name, unknown_call_response};
pub use client_session::{SessionCall, SessionPool};
pub use currency::{CURRENCY_HEADER, Currency};
pub use duration::{TimeError, TimeUnit, parse_time};
pub use idempotency::key_hash;
pub use item_id::ParseItemIdError;
pub use money::Cents;
pub use purpose::Purpose;
pub use silence::{TICKS, smoothed_rtt, until_silent_for};

/// The category of items that were listed without one.
pub const UNCATEGORIZED: &str = "Uncategorized";

/// The encoded `FileDescriptorSet` of all protocols, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
