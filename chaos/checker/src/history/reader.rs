//! Reads a saved history.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use super::fault::FaultLine;
use super::{EVENTS_MAX, Event};

/// A history can exceed `EVENTS_MAX` by the operations in flight at the limit and by the final reads.
const READ_MAX: usize = 2 * EVENTS_MAX;
const LINE_MEBIBYTES: u64 = 1;

/// Why a history can't be read. A partial history is rejected, because the effect of a missing operation
/// would look like a violation.
#[derive(Debug, thiserror::Error)]
pub enum KeptError {
    /// The file can't be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A line is malformed or truncated.
    #[error("line {line}: {error}")]
    Line {
        /// The line number, from 1.
        line: usize,
        /// The parse error.
        error: serde_json::Error,
    },
    /// The history exceeds the limit on operations in memory.
    #[error("it has more than {READ_MAX} operations")]
    TooLong,
}

/// Reads the operations of a JSON Lines file.
///
/// # Errors
/// The file is unreadable, malformed or too long.
pub fn read(path: &Path) -> Result<Vec<Event>, KeptError> {
    let mut events = Vec::new();
    let (mut file, mut line, most) = (BufReader::new(File::open(path)?), Vec::new(), LINE_MEBIBYTES << 20);
    for number in 1.. {
        line.clear();
        match file.by_ref().take(most + 1).read_until(b'\n', &mut line)? as u64 {
            0 => break,
            bytes if bytes > most => {
                return Err(io::Error::other(format!(
                    "line {number} exceeds the limit of {LINE_MEBIBYTES} MiB"
                ))
                .into());
            }
            _ => {}
        }
        let event = match serde_json::from_slice(line.trim_ascii_end()) {
            Ok(event) => event,
            Err(_) if serde_json::from_slice::<FaultLine>(&line).is_ok() => continue,
            Err(error) => return Err(KeptError::Line { line: number, error }),
        };
        if events.len() == READ_MAX {
            return Err(KeptError::TooLong);
        }
        events.push(event);
    }
    Ok(events)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn read_back(text: &str) -> Result<Vec<Event>, KeptError> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        read(file.path())
    }

    #[test]
    fn rejects_malformed_and_truncated_lines() {
        let line = r#"{"client":7,"op":"clear_cart","key":"cart:1","arg":null,"result":null,"outcome":"ok","start_ns":5,"end_ns":9,"session":3}"#;
        assert_eq!(read_back(&format!("{line}\n{line}\n")).unwrap().len(), 2);
        let fault = serde_json::to_string(&FaultLine::new(7, "product-2".into(), "killed".into())).unwrap();
        assert_eq!(read_back(&format!("{line}\n{fault}\n{line}\n")).unwrap().len(), 2);
        for malformed in [&fault[..40], &line[..40], "{}", &line.replace("clear_cart", "clear_card"), ""] {
            let error = read_back(&format!("{line}\n{malformed}\n")).unwrap_err();
            assert!(error.to_string().starts_with("line 2: "), "{error}");
        }
        assert!(read_back("").unwrap().is_empty());
        assert!(matches!(read(Path::new("/nowhere")), Err(KeptError::Io(_))));
        let endless = read(Path::new("/dev/zero")).unwrap_err();
        assert_eq!(endless.to_string(), "line 1 exceeds the limit of 1 MiB");
    }
}
