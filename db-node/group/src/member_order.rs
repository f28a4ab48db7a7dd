//! Detects reordered nodes in the cluster file, whose order defines the member ids.

/// The cluster file gives this node another member id than its data has.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data in {directory} belongs to member {was}, but the cluster file makes this node member {now}: \
     nodes must stay in their original order in the file"
)]
pub struct AnotherPlace {
    directory: String,
    /// The member number in the data, counted from 1.
    was: usize,
    /// The member number in the cluster file.
    now: usize,
}

impl AnotherPlace {
    /// Checks `member` against the id that the group has recorded for this disk, if any.
    pub(crate) fn check(directory: &str, known: Option<usize>, member: usize) -> Result<(), AnotherPlace> {
        match known {
            Some(known) if known != member => {
                Err(AnotherPlace { directory: directory.to_owned(), was: known + 1, now: member + 1 })
            }
            _ => Ok(()),
        }
    }
}
