//! Hot backup, restore, audit and export, all based on a consistent cut of a cluster's three stores.
//!
//! - `nodes`: finds the database nodes that can serve a cut;
//! - `pinned`: one node's snapshot, as a stream of records;
//! - `cut`: pins the three stores at one consistent point;
//! - `transfer`, `create`, `partial`: stream a cut into an archive;
//! - `rotation`: a directory that keeps the latest backups;
//! - `archive`: the file format;
//! - `restore`: turns an archive into a data directory;
//! - `books`, `audit`, `export`: read, check and print an archive's contents;
//! - `rebuild`: adds the charges that the books show to a ledger that lacks them.

mod archive;
mod audit;
#[cfg(test)]
mod audit_tests;
mod books;
mod create;
mod cut;
mod export;
mod nodes;
mod partial;
mod pinned;
mod rebuild;
mod restore;
mod rotation;
mod transfer;

pub use archive::{Archive, Section};
pub use audit::{Audit, Mismatch};
pub use books::Books;
pub use create::{backup, backup_to_stream, snapshot, snapshot_with_ledger};
pub use export::{Format, Table, export};
pub use rebuild::Rebuilt;
pub use restore::{check_target, restore};
pub use rotation::rotate;
pub use transfer::Progress;
