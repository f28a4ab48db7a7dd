//! The file in which `seller events` keeps its position in the feed.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use crate::cli::failure::CliError;
use crate::cli::session_file::read_state;

/// Far more than frontends use.
const CURSOR_BYTES_MAX: usize = 256;

/// Whether the text has the form of a cursor. Only a frontend can tell whether it is one.
pub(super) fn is_cursor(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=CURSOR_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed) && text != "now"
}

pub(super) struct CursorFile {
    path: PathBuf,
    /// The cursor in the file, or `None` while there is no file.
    saved: Option<String>,
    /// `FILE.lock`. A lock on the file itself would be lost when it is replaced.
    _lock: File,
}

impl CursorFile {
    /// Locks and reads the file, and checks that it can be written.
    pub fn open(path: &Path) -> Result<Self, CliError> {
        // Replacing a symbolic link would leave its target behind, under another lock.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let unwritable = |error: io::Error| problem(&path, &format!("can't be written: {error}"));
        match fs::metadata(&path) {
            Ok(file) if !file.is_file() => return Err(problem(&path, "is not a regular file")),
            Ok(file) if file.permissions().readonly() => return Err(problem(&path, "is read-only")),
            _ => {}
        }
        let lock = File::options().append(true).create(true).open(sibling(&path, ".lock"));
        let lock = lock.map_err(unwritable)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                problem(&path, "is in use by another `seller events`. Give each one its own file.")
            }
            TryLockError::Error(error) => problem(&path, &format!("can't be locked: {error}")),
        })?;
        let saved = read(&path)?;
        let new = sibling(&path, ".new");
        match &saved {
            Some(cursor) => write(&path, cursor),
            None => File::create(&new).and_then(|_| fs::remove_file(&new)),
        }
        .map_err(unwritable)?;
        Ok(CursorFile { path, saved, _lock: lock })
    }

    pub fn saved(&self) -> Option<&str> {
        self.saved.as_deref()
    }

    pub fn save(&mut self, cursor: &str) -> Result<(), CliError> {
        if self.saved() != Some(cursor) {
            let written = write(&self.path, cursor);
            written.map_err(|error| problem(&self.path, &format!("can't be written: {error}")))?;
            self.saved = Some(cursor.to_owned());
        }
        Ok(())
    }
}

fn read(path: &Path) -> Result<Option<String>, CliError> {
    let text = match read_state(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(problem(path, &format!("can't be read: {error}"))),
    };
    // Editors add a byte order mark and line ends.
    let cursor = text.trim_start_matches('\u{feff}').trim();
    if !is_cursor(cursor) {
        let remedy = "Put the id of the last event handled into it, or remove it to start anew.";
        return Err(problem(path, &format!("holds no cursor. {remedy}")));
    }
    Ok(Some(cursor.to_owned()))
}

/// Replaces the file atomically and durably. The lock makes a fixed temporary name safe, so kills leave no litter.
fn write(path: &Path, cursor: &str) -> io::Result<()> {
    let new = sibling(path, ".new");
    let mut file = File::create(&new)?;
    file.write_all(format!("{cursor}\n").as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

fn sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn problem(path: &Path, what: &str) -> CliError {
    CliError::Local(format!("the cursor file {} {what}", path.display()))
}
