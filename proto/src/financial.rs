//! What the financial service's HTTP API has beside [SOAP](crate::soap).

use serde::{Deserialize, Serialize};

/// Answers with a JSON array of [`Member`]s, 409 if this ledger is not the shop's, or 503 if it is not ready.
pub const MEMBERS_PATH: &str = "/members";
/// Answers with a snapshot of the ledger, or 503 with `Retry-After` while too many are in flight or there is no quorum.
pub const SNAPSHOT_PATH: &str = "/ledger/snapshot";
/// The query with which that snapshot may leave out the transactions.
pub const ONLY_REFUNDS: &str = "refunds";

/// A voter or learner of the ledger's group.
#[derive(Debug, Serialize, Deserialize)]
pub struct Member {
    /// Its member id.
    pub id: usize,
    /// Its name in the cluster file.
    pub name: String,
    /// `HOST:PORT`.
    pub address: String,
}
