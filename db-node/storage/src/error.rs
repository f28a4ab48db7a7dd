//! Storage errors. Each names the data directory, and the remedy if an operator must act.
//!
//! [`StorageError::Damaged`] marks a directory for good, so only three things lead to it: a failed checksum, data that
//! is missing or can't be decoded, and a sector that the disk fails to read several times. Any other failure, such as a full disk or too
//! many open files, says nothing about the data.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;

use crate::identity::{Identity, OLDEST_FORMAT};

/// Appended to errors about an unusable directory.
pub const REMEDIES: &str = ". If that can't be put right, run `agora replace-node` while the group serves, and else \
 `agora recover STORE --into DIR`. Do not put back an older copy of this directory";

/// A read that the disk fails is made this often before it counts as corruption.
const READ_TRIES: u32 = 3;
const READ_PAUSE: Duration = Duration::from_millis(20);

/// A storage error.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A file system operation failed.
    #[error("can't {action} in data directory {}: {source}", directory.display())]
    Io {
        /// The data directory.
        directory: PathBuf,
        /// The operation.
        action: &'static str,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Another process has it open.
    #[error("data directory {} is in use by another process: stop that process, or give this node a directory of its own", directory.display())]
    InUse {
        /// The data directory.
        directory: PathBuf,
    },
    /// It is not empty and has no identity file.
    #[error(
        "directory {} is not empty and has no identity file, so it is not the data directory of a node: \
         name another directory, or move this one aside. If it was this node's, it \
         is corrupt{}",
        directory.display(), REMEDIES
    )]
    NotADataDirectory {
        /// The directory.
        directory: PathBuf,
    },
    /// It belongs to another node, database or cluster.
    #[error(
        "data directory {} belongs to {found}, but this is {wanted}: give each node its own directory{}",
        directory.display(), REMEDIES
    )]
    Foreign {
        /// The data directory.
        directory: PathBuf,
        /// The stored identity.
        found: Box<Identity>,
        /// The caller's identity.
        wanted: Box<Identity>,
    },
    /// Its format is too new or too old for this build.
    #[error(
        "data directory {} has format {found}, but this program reads formats {OLDEST_FORMAT} to {known}: \
         start it with the version that wrote it",
        directory.display()
    )]
    UnknownFormat {
        /// The data directory.
        directory: PathBuf,
        /// The format that was found.
        found: u32,
        /// The newest format that this build reads.
        known: u32,
    },
    /// Its contents are corrupt.
    #[error("data directory {} is corrupt: {what}{}", directory.display(), REMEDIES)]
    Damaged {
        /// The data directory.
        directory: PathBuf,
        /// A description of the corruption.
        what: String,
    },
    /// sled failed.
    #[error("the database in data directory {} failed: {source}{}", directory.display(), REMEDIES)]
    Database {
        /// The data directory.
        directory: PathBuf,
        /// The underlying error.
        source: sled::Error,
    },
    /// Entries must be contiguous: this append would leave a hole or overwrite.
    #[error("append at position {at} to the log in {}, where {expected} is next", directory.display())]
    Gap {
        /// The data directory.
        directory: PathBuf,
        /// The position of the append.
        at: u64,
        /// The log's next position.
        expected: u64,
    },
    /// An entry or batch exceeds the log's size limit.
    #[error("an entry of {bytes} bytes is too large for the log in {}", directory.display())]
    TooLarge {
        /// The data directory.
        directory: PathBuf,
        /// The entry's size.
        bytes: usize,
    },
}

/// Whether a read has failed because the disk can't deliver a sector.
pub(crate) fn is_bad_sector(error: &std::io::Error) -> bool {
    error.raw_os_error() == Some(Errno::EIO as i32)
}

/// Makes a read, and repeats it after EIO, which a loose cable or a network disk may give only once.
pub(crate) fn again<T>(read: impl FnMut() -> std::io::Result<T>) -> std::io::Result<T> {
    again_if(is_bad_sector, read)
}

/// The same for the error of a library.
pub(crate) fn again_if<T, E>(
    is_eio: impl Fn(&E) -> bool,
    mut read: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    for _ in 1..READ_TRIES {
        match read() {
            Err(error) if is_eio(&error) => std::thread::sleep(READ_PAUSE),
            done => return done,
        }
    }
    read()
}

/// Whether sled or fjall has failed to decode a file. The lack of an OS error code does not show that, because both
/// drop the code when they wrap an error.
pub(crate) fn is_undecodable(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData)
}

impl StorageError {
    /// The remedies for an unusable data directory, to append to this error's message. Empty if the message has them
    /// already, or if the disk is full, which leaves the data intact.
    pub fn remedies(&self) -> &'static str {
        match self {
            Self::NotADataDirectory { .. }
            | Self::Foreign { .. }
            | Self::Damaged { .. }
            | Self::Database { .. } => "",
            _ if self.is_full_disk() => "",
            _ => REMEDIES,
        }
    }

    /// Whether the disk was full, so a retry may succeed.
    #[must_use]
    pub fn is_full_disk(&self) -> bool {
        let StorageError::Io { source, .. } = self else { return false };
        matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
    }

    /// The corruption that this error shows, if any.
    pub fn damage(&self) -> Option<String> {
        if let StorageError::Damaged { what, .. } = self { Some(what.clone()) } else { None }
    }

    pub(crate) fn io(
        directory: &Path,
        action: &'static str,
    ) -> impl Fn(std::io::Error) -> StorageError + use<> {
        let directory = directory.to_owned();
        move |source| StorageError::Io { directory: directory.clone(), action, source }
    }

    /// Converts the error of an operation that only reads.
    pub(crate) fn reading(
        directory: &Path,
        action: &'static str,
    ) -> impl Fn(std::io::Error) -> StorageError + use<> {
        let failed = StorageError::io(directory, action);
        move |source| failed(source).after_read()
    }

    /// Turns EIO into corruption. The caller must know that it came from a read that was [tried again](again), since a failed write harms no stored
    /// data.
    pub(crate) fn after_read(self) -> StorageError {
        match self {
            StorageError::Io { directory, action, source } if is_bad_sector(&source) => {
                StorageError::Damaged { directory, what: format!("can't {action}: {source}") }
            }
            error => error,
        }
    }

    pub(crate) fn corrupt(directory: &Path, what: impl Into<String>) -> StorageError {
        StorageError::Damaged { directory: directory.to_owned(), what: what.into() }
    }

    /// Converts an error of the history store's engine.
    pub(crate) fn history(
        directory: &Path,
        action: &'static str,
    ) -> impl Fn(fjall::Error) -> StorageError + use<> {
        let directory = directory.to_owned();
        move |error| match error {
            fjall::Error::Io(source) | fjall::Error::Storage(fjall::LsmError::Io(source))
                if !is_undecodable(&source) =>
            {
                StorageError::io(&directory, action)(source)
            }
            error @ (fjall::Error::Poisoned | fjall::Error::Locked | fjall::Error::KeyspaceDeleted) => {
                StorageError::io(&directory, action)(std::io::Error::other(error))
            }
            // The others are failed checksums and failures to decode a file.
            error => StorageError::corrupt(&directory, format!("can't {action}: {error}")),
        }
    }

    /// Converts a sled error. Anything but corruption may be transient.
    pub(crate) fn database(directory: &Path) -> impl Fn(sled::Error) -> StorageError + use<> {
        let directory = directory.to_owned();
        move |source| match source {
            sled::Error::Corruption { .. } => {
                StorageError::Damaged { directory: directory.clone(), what: source.to_string() }
            }
            sled::Error::Io(source) => StorageError::Io {
                directory: directory.clone(),
                action: "read or write the database",
                source,
            },
            source => StorageError::Database { directory: directory.clone(), source },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    fn of_fjall(error: impl Into<fjall::LsmError>) -> StorageError {
        StorageError::history(Path::new("d"), "work")(fjall::Error::Storage(error.into()))
    }

    #[test]
    fn a_failure_to_create_a_temporary_file_in_fjall_is_not_corruption() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let real = tempfile::NamedTempFile::new_in(file.path()).unwrap_err();
        assert_eq!(real.raw_os_error(), None, "tempfile keeps only the kind");
        let codes = [Errno::EMFILE, Errno::ENFILE, Errno::EACCES, Errno::EROFS, Errno::ENOMEM, Errno::EIO];
        let wrapped = codes.map(|code| io::Error::new(io::Error::from(code).kind(), "at some path"));
        for error in wrapped.into_iter().chain([real]).map(of_fjall) {
            assert_eq!((error.remedies(), error.after_read().damage()), (REMEDIES, None));
        }
    }

    #[test]
    fn undecodable_data_and_eio_on_a_read_are_corruption() {
        assert!(of_fjall(fjall::LsmError::InvalidTrailer).damage().is_some());
        assert!(of_fjall(io::Error::from(ErrorKind::UnexpectedEof)).damage().is_some());
        let eio = of_fjall(io::Error::from(Errno::EIO));
        assert_eq!(eio.damage(), None, "it may have been a write");
        assert!(eio.after_read().damage().is_some());
    }

    #[test]
    fn only_eio_is_tried_again_and_not_for_ever() {
        let tries = |code: Errno, failures| {
            let mut tries = 0;
            let read = again(|| {
                tries += 1;
                if tries > failures { Ok(()) } else { Err(code.into()) }
            });
            (read.is_ok(), tries)
        };
        assert_eq!([tries(Errno::EIO, 2), tries(Errno::EIO, 9)], [(true, 3), (false, 3)]);
        assert_eq!(tries(Errno::EACCES, 1), (false, 1));
    }

    #[test]
    fn a_message_gets_the_remedies_once_unless_the_disk_is_full() {
        let full = of_fjall(io::Error::new(ErrorKind::StorageFull, "in any words"));
        let (corrupt, other) =
            (StorageError::corrupt(Path::new("d"), "rot"), of_fjall(io::Error::other("?")));
        let count = |error: StorageError| format!("{error}{}", error.remedies()).matches(REMEDIES).count();
        assert_eq!([full, corrupt, other].map(count), [0, 1, 1]);
    }
}
