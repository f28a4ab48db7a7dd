//! The session that is remembered between commands: a file that only its owner can read, because who has the token is
//! logged in.
//!
//! A process reads it once, when it begins. A shell that looked again would act as whoever has logged in at another terminal.

use std::cell::RefCell;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::failure::CliError;
use super::program::Texts;

/// Who is logged in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Remembered {
    pub username: String,
    pub user_id: u64,
    pub token: String,
    /// Where it was opened: the frontends that were known then. Files of earlier versions do not tell.
    #[serde(default)]
    pub servers: Vec<String>,
}

impl Remembered {
    /// Whether this frontend can know that the session has ended. Another one may be of a marketplace that never had it.
    pub fn is_of(&self, server: &str) -> bool {
        self.servers.is_empty() || self.servers.iter().any(|known| known == server)
    }
}

pub(super) struct SessionFile {
    path: PathBuf,
    current: RefCell<Option<Remembered>>,
}

impl SessionFile {
    /// As named by the argument, by the environment, or below the user's directory for state.
    pub fn open(argument: Option<PathBuf>, texts: &Texts) -> Result<Self, CliError> {
        let named = argument.or_else(|| std::env::var_os(texts.session_variable).map(PathBuf::from));
        let path = match named {
            Some(path) => path,
            None => state_directory(texts)?.join(format!("{}-session.json", texts.name)),
        };
        Self::at(path)
    }

    fn at(path: PathBuf) -> Result<Self, CliError> {
        let file = SessionFile { path, current: RefCell::default() };
        file.current.replace(file.read()?);
        Ok(file)
    }

    /// Who is logged in here.
    pub fn current(&self) -> Option<Remembered> {
        self.current.borrow().clone()
    }

    /// A file that lies beside it, in a directory that is there.
    pub fn beside(&self, name: &str) -> std::io::Result<PathBuf> {
        create_private_directory(self.path.parent())?;
        Ok(self.path.with_file_name(name))
    }

    fn read(&self) -> Result<Option<Remembered>, CliError> {
        let text = match fs::read_to_string(&self.path) {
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
        let remembered = serde_json::from_str(&text);
        remembered.map(Some).map_err(|_| {
            CliError::Local(format!(
                "{} is not a session file. Remove it and log in again.",
                self.path.display()
            ))
        })
    }

    /// Replaces the file as a whole: a reader sees the old session or the new one.
    pub fn save(&self, session: &Remembered) -> Result<(), CliError> {
        self.current.replace(Some(session.clone()));
        self.try_save(session).map_err(|error| self.error("can't be written", &error))
    }

    /// Forgets who was logged in here. Whoever has logged in at another terminal since is remembered on.
    pub fn forget(&self) -> Result<(), CliError> {
        if self.current.take() != self.read()? {
            return Ok(());
        }
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(self.error("can't be removed", &error)),
            _ => Ok(()),
        }
    }

    fn try_save(&self, session: &Remembered) -> std::io::Result<()> {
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

/// Writes a file that only its owner can read, in place of the one that is there.
pub(super) fn replace(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.new", std::process::id()));
    let new = path.with_file_name(name);
    // A left-over of a process that died and had the same id.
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

fn state_directory(texts: &Texts) -> Result<PathBuf, CliError> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = absolute("XDG_STATE_HOME").or_else(|| absolute("HOME").map(|home| home.join(".local/state")));
    state.map(|state| state.join("agora")).ok_or_else(|| {
        let variable = texts.session_variable;
        CliError::Local(format!(
            "HOME is not set, so the session can't be stored. Name a file with --session-file or {variable}."
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn ada() -> Remembered {
        let servers = vec!["http://127.0.0.1:8201".into()];
        Remembered { username: "ada".into(), user_id: 7, token: "secret".into(), servers }
    }

    #[test]
    fn a_session_is_of_the_servers_that_it_was_opened_at_or_of_any_if_its_file_is_old() {
        let old: Remembered =
            serde_json::from_str(r#"{"username":"ada","user_id":7,"token":"secret"}"#).unwrap();
        assert!(old.is_of("http://127.0.0.1:9") && ada().is_of("http://127.0.0.1:8201"));
        assert!(!ada().is_of("http://127.0.0.1:9"));
    }

    #[test]
    fn only_the_owner_can_read_what_is_saved_also_when_it_is_replaced() {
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
    fn who_logs_in_at_another_terminal_is_nobody_here() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("session.json");
        let bert = || Remembered { username: "bert".into(), token: "other".into(), ..ada() };
        let here = SessionFile::at(path.clone()).unwrap();
        here.save(&ada()).unwrap();
        SessionFile::at(path.clone()).unwrap().save(&bert()).unwrap();
        assert!(here.current() == Some(ada()));
        here.forget().unwrap();
        assert!(here.current().is_none() && SessionFile::at(path).unwrap().current() == Some(bert()));
    }

    #[test]
    fn a_file_that_others_can_read_or_that_is_none_is_refused_with_the_way_out() {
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
