//! Stores the login session between commands, in an owner-only file because it holds the bearer token.
//!
//! A process loads the session once, at startup. Otherwise a running shell would switch users after a login
//! in another terminal.

use std::cell::RefCell;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::failure::CliError;
use super::program::Metadata;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredSession {
    pub username: String,
    pub user_id: u64,
    pub token: String,
    /// Who may see the token: the frontends that were given at login, and those that the cluster named.
    #[serde(default)]
    pub servers: Vec<String>,
    /// The quote of the cart that was last shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quote: Option<String>,
}

pub(super) struct SessionFile {
    path: PathBuf,
    current: RefCell<Option<StoredSession>>,
}

impl SessionFile {
    /// The path comes from the argument, else the environment, else the XDG state directory.
    pub fn open(argument: Option<PathBuf>, metadata: &Metadata) -> Result<Self, CliError> {
        let named = argument.or_else(|| std::env::var_os(metadata.session_variable).map(PathBuf::from));
        let path = match named {
            Some(path) => path,
            None => state_directory(metadata)?.join(format!("{}-session.json", metadata.name)),
        };
        Self::at(path)
    }

    fn at(path: PathBuf) -> Result<Self, CliError> {
        let file = SessionFile { path, current: RefCell::default() };
        file.current.replace(file.read()?);
        Ok(file)
    }

    /// This process's session.
    pub fn current(&self) -> Option<StoredSession> {
        self.current.borrow().clone()
    }

    /// Returns the path of a sibling file, creating the directory if needed.
    pub fn beside(&self, name: &str) -> std::io::Result<PathBuf> {
        create_private_directory(self.path.parent())?;
        Ok(self.path.with_file_name(name))
    }

    fn read(&self) -> Result<Option<StoredSession>, CliError> {
        let text = match read_state(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.error("can't be read", &error)),
        };
        let mode = fs::metadata(&self.path).map_err(|error| self.error("can't be read", &error))?.mode();
        if mode & 0o077 != 0 {
            let path = self.path.display();
            return Err(CliError::Local(format!(
                "other users can read the session file {path}. Restrict it (chmod 600 {path}), or remove it and log in again."
            )));
        }
        let session = serde_json::from_str(&text);
        session.map(Some).map_err(|_| {
            CliError::Local(format!(
                "{} is not a session file. Remove it and log in again.",
                self.path.display()
            ))
        })
    }

    /// Replaces the file atomically.
    pub fn save(&self, session: &StoredSession) -> Result<(), CliError> {
        self.current.replace(Some(session.clone()));
        self.try_save(session).map_err(|error| self.error("can't be written", &error))
    }

    /// Records the quote of this token's session. Keeps the file if another process has since stored its own.
    pub fn note_quote(&self, token: Option<String>, quote: Option<String>) -> Result<(), CliError> {
        let changed = self.current().filter(|it| Some(&it.token) == token.as_ref() && it.quote != quote);
        let Some(session) = changed.map(|it| StoredSession { quote, ..it }) else { return Ok(()) };
        self.current.replace(Some(session.clone()));
        if self.stored_token()? == token { self.save(&session) } else { Ok(()) }
    }

    fn stored_token(&self) -> Result<Option<String>, CliError> {
        Ok(self.read()?.map(|session| session.token))
    }

    /// Forgets this process's session. Keeps the file if another process has since stored its own.
    pub fn forget(&self) -> Result<(), CliError> {
        if self.current.take().map(|session| session.token) != self.stored_token()? {
            return Ok(());
        }
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(self.error("can't be removed", &error)),
            _ => Ok(()),
        }
    }

    fn try_save(&self, session: &StoredSession) -> std::io::Result<()> {
        create_private_directory(self.path.parent())?;
        replace(&self.path, &serde_json::to_vec(session)?)
    }

    fn error(&self, what: &str, error: &std::io::Error) -> CliError {
        CliError::Local(format!(
            "the session file {} {what}: {error}. Name another one with --session-file.",
            self.path.display()
        ))
    }
}

/// Reads the session file or a sibling, which could be an endless device or pipe.
pub(super) fn read_state(path: &Path) -> std::io::Result<String> {
    const KIBIBYTES_MAX: u64 = 64;
    let mut bytes = Vec::new();
    if fs::File::open(path)?.take((KIBIBYTES_MAX << 10) + 1).read_to_end(&mut bytes)? as u64
        > KIBIBYTES_MAX << 10
    {
        return Err(std::io::Error::other(format!("it exceeds the limit of {KIBIBYTES_MAX} KiB")));
    }
    std::io::read_to_string(&bytes[..])
}

/// Atomically replaces `path` with an owner-only file.
pub(super) fn replace(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.new", std::process::id()));
    let new = path.with_file_name(name);
    // A crashed process with the same pid may have left one.
    drop(fs::remove_file(&new));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
    file.write_all(content)?;
    drop(file);
    fs::rename(&new, path).inspect_err(|_| drop(fs::remove_file(&new)))
}

fn create_private_directory(directory: Option<&Path>) -> std::io::Result<()> {
    match directory {
        Some(directory) if !directory.as_os_str().is_empty() => {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)
        }
        _ => Ok(()),
    }
}

fn state_directory(metadata: &Metadata) -> Result<PathBuf, CliError> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = absolute("XDG_STATE_HOME").or_else(|| absolute("HOME").map(|home| home.join(".local/state")));
    state.map(|state| state.join("agora")).ok_or_else(|| {
        let variable = metadata.session_variable;
        CliError::Local(format!(
            "HOME is not set, so the session can't be stored. Name a file with --session-file or {variable}."
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn ada() -> StoredSession {
        let servers = vec!["http://127.0.0.1:8201".into()];
        StoredSession { username: "ada".into(), user_id: 7, token: "secret".into(), servers, quote: None }
    }

    #[test]
    fn file_stays_owner_only_when_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let file = SessionFile::at(directory.path().join("new/state/session.json")).unwrap();
        for _ in 0..2 {
            file.save(&ada()).unwrap();
            assert_eq!(fs::metadata(&file.path).unwrap().mode() & 0o777, 0o600);
        }
        assert_eq!(fs::metadata(directory.path().join("new")).unwrap().mode() & 0o777, 0o700);
        assert!(file.read().unwrap() == Some(ada()));
        file.forget().unwrap();
        file.forget().unwrap();
        assert!(file.read().unwrap().is_none());
    }

    #[test]
    fn login_in_another_process_is_neither_adopted_nor_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("session.json");
        let bert = || StoredSession { username: "bert".into(), token: "other".into(), ..ada() };
        let here = SessionFile::at(path.clone()).unwrap();
        here.save(&ada()).unwrap();
        SessionFile::at(path.clone()).unwrap().save(&bert()).unwrap();
        assert!(here.current() == Some(ada()));
        here.note_quote(Some(ada().token), Some("1-0".into())).unwrap();
        here.forget().unwrap();
        assert!(here.current().is_none() && SessionFile::at(path).unwrap().current() == Some(bert()));
    }

    #[test]
    fn exposed_or_malformed_file_is_rejected_with_a_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let file = SessionFile::at(directory.path().join("session.json")).unwrap();
        file.save(&ada()).unwrap();
        fs::set_permissions(&file.path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(file.read().err().unwrap().to_string().contains("chmod 600"));
        fs::set_permissions(&file.path, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&file.path, "{").unwrap();
        assert!(file.read().err().unwrap().to_string().contains("log in again"));
    }
}
