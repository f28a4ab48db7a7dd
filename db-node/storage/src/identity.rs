//! What identifies a data directory: its owner, disk id and format.

use std::fmt;

use uuid::Uuid;

/// The format that is written. It adds the system tables to format 10, whose builds would report them as
/// corruption.
pub(crate) const FORMAT: u32 = 11;
/// The format from the time that the state refers to a history store. Until then, a release that lacks one can
/// still open the directory.
pub(crate) const HISTORY_FORMAT: u32 = 12;
/// The oldest readable format. Earlier ones were never released.
pub(crate) const OLDEST_FORMAT: u32 = 10;

/// The owner of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's name.
    pub cluster: String,
    /// The node's name.
    pub node: String,
    /// The kind of database.
    pub database: String,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {:?} of the {:?} database of cluster {:?}", self.node, self.database, self.cluster)
    }
}

/// A data directory's permanent id, chosen at random on creation.
///
/// A node that loses its directory gets a new id, so peers know that its earlier votes and acknowledgements
/// are gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskId(pub(crate) Uuid);

impl DiskId {
    pub(crate) fn random() -> DiskId {
        DiskId(Uuid::new_v4())
    }

    /// The id as an integer.
    pub fn as_u128(self) -> u128 {
        self.0.as_u128()
    }
}

impl fmt::Display for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
