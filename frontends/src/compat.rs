//! The released functions that take a [`ClusterFile`].
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use agora_net::Dialer;
use agora_process::ClusterFile;

use crate::payment::{PaymentClient, PaymentError, PaymentTimeouts};

impl PaymentClient {
    /// A client that fails over between the members in a cluster file. Fails if the HTTP client can't be set up.
    pub fn for_cluster(
        file: &ClusterFile,
        timeouts: PaymentTimeouts,
        dialer: &Dialer,
    ) -> Result<Self, PaymentError> {
        Self::for_config(&file.into(), timeouts, dialer)
    }
}

/// Ledger snapshots, as the financial service serves them. [`agora_ledger::snapshot`] has the format.
pub mod ledger_dump {
    use std::io::{self, Read};

    pub use agora_ledger::snapshot::read;
    pub use agora_ledger::{Entry, State};

    /// The route. It answers 503 with `Retry-After` while too many snapshots are in flight, or without a quorum.
    pub const PATH: &str = agora_ledger::internal::SNAPSHOT_PATH;

    /// Creates the data directories of the financial service's members from a snapshot, durably. Blocks.
    ///
    /// # Errors
    /// The snapshot is corrupt or truncated, or a directory holds data: all stay as they were. Or the disk failed.
    pub fn restore(cluster: &agora_process::ClusterFile, body: impl Read) -> io::Result<()> {
        agora_db_node::ledger::restore(cluster, &mut agora_ledger::snapshot::postings(body))
            .map_err(io::Error::other)
    }
}
