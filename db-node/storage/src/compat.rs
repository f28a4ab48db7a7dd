//! What released versions offer for errors that exist only as text.

use nix::errno::Errno;

use crate::error::{REMEDIES, StorageError};

impl StorageError {
    /// The remedies for an unusable data directory, to append to an error message. Empty if `text` already
    /// has them, or tells of a full disk, which leaves the data intact.
    pub fn ways_out(text: &str) -> &'static str {
        let full = [Errno::ENOSPC, Errno::EDQUOT].map(|code| std::io::Error::from(code).to_string());
        if text.contains(REMEDIES) || full.iter().any(|full| text.contains(full)) { "" } else { REMEDIES }
    }
}
