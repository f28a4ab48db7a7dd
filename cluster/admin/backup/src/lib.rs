//! Hot backup, restore, audit and export, all based on a consistent cut of a cluster's three stores.
//!
//! - `nodes`: finds the database nodes that can serve a cut;
//! - `pinned`: one node's snapshot, as a stream of records;
//! - `cut`: pins the three stores at one consistent point;
//! - `transfer`, `create`, `partial`: stream a cut into an archive;
//! - `archive`: the file format;
//! - `restore`: turns an archive into a data directory;
//! - `books`, `audit`, `export`: read, check and print an archive's contents;
//! - `rebuild`: adds the charges that the books show to a ledger that lacks them.

mod archive;
mod audit;
#[cfg(test)]
mod audit_tests;
mod books;
mod compat;
mod create;
mod cut;
mod export;
mod nodes;
mod partial;
mod pinned;
mod rebuild;
mod restore;
mod transfer;

pub use archive::{Archive, Section};
pub use audit::{Audit, Mismatch, MismatchKind};
pub use books::Books;
#[allow(clippy::disallowed_types)]
pub use compat::{LedgerSchema, backup, backup_to_stream, restore, snapshot};
pub use export::{Format, Table, export};
pub use rebuild::Rebuilt;
pub use restore::check_target;
pub use transfer::Progress;

/// For Agora's own crates. This is no API: it may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::create::{backup, backup_to_stream, snapshot, snapshot_with_ledger};
    pub use crate::restore::restore;
}
