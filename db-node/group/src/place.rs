//! Places in the cluster file: by them the members of a group know each other.

/// Nodes have changed places in the cluster file, and would be taken for each other.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data in {directory} belongs to member {was}, but the cluster file makes this node member {now}: \
     nodes must stay in their original order in the file"
)]
pub struct AnotherPlace {
    directory: String,
    /// As which member the group knows the disk, counted from 1.
    was: usize,
    /// Which one the cluster file makes it.
    now: usize,
}

impl AnotherPlace {
    /// Makes sure that a node has the seat in which its group knows its disk, if the group does.
    pub(crate) fn check(directory: &str, known: Option<usize>, seat: usize) -> Result<(), AnotherPlace> {
        match known {
            Some(known) if known != seat => {
                Err(AnotherPlace { directory: directory.to_owned(), was: known + 1, now: seat + 1 })
            }
            _ => Ok(()),
        }
    }
}
