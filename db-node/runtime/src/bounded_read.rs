//! Reads a user's file whole, up to a limit. A device or a pipe can be endless, so its size tells nothing.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Reads a text file of at most `mebibytes`.
///
/// # Errors
/// It is unreadable, not UTF-8, or too large.
pub fn read_text_file(path: &Path, mebibytes: u64) -> io::Result<String> {
    read_text(File::open(path)?, mebibytes)
}

/// Like [`read_text_file`], for an open file.
///
/// # Errors
/// It is unreadable, not UTF-8, or too large.
pub fn read_text(source: impl Read, mebibytes: u64) -> io::Result<String> {
    let (mut bytes, most) = (Vec::new(), mebibytes << 20);
    if source.take(most + 1).read_to_end(&mut bytes)? as u64 > most {
        return Err(io::Error::new(
            ErrorKind::FileTooLarge,
            format!("it exceeds the limit of {mebibytes} MiB"),
        ));
    }
    String::from_utf8(bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error.utf8_error()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ClusterConfig;

    #[test]
    fn the_limit_is_inclusive() {
        let read = |bytes| read_text(io::repeat(b'a').take(bytes), 1).map(|text| text.len()).ok();
        assert_eq!([read(1 << 20), read((1 << 20) + 1)], [Some(1 << 20), None]);
    }

    #[test]
    fn an_endless_cluster_file_is_refused_by_its_limit() {
        let error = ClusterConfig::read(Path::new("/dev/zero")).unwrap_err().to_string();
        assert!(error.contains("/dev/zero") && error.contains("limit of 1 MiB"), "{error}");
    }
}
