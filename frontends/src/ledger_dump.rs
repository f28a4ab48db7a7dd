//! Ledger snapshots, as the financial service serves them. [`agora_ledger::snapshot`] has the format.

use std::io::{self, Read};

pub use agora_ledger::snapshot::read;
pub use agora_ledger::{Entry, State};
use agora_process::ClusterFile;

/// The route. It answers 503 with `Retry-After` while too many snapshots are in flight, or without a quorum.
pub const PATH: &str = "/ledger/snapshot";

/// Creates the data directories of the financial service's members from a snapshot, durably. Blocks.
///
/// # Errors
/// The snapshot is corrupt or truncated, or a directory holds data: all stay as they were. Or the disk failed.
pub fn restore(cluster: &ClusterFile, body: impl Read) -> io::Result<()> {
    agora_db_node::ledger::restore(cluster, &mut agora_ledger::snapshot::postings(body))
        .map_err(io::Error::other)
}
