//! What a command saves about its last call for the next command, beside the login session.

use std::fs;
use std::path::PathBuf;

use agora_proto::SessionPool;
use agora_proto::system::Sequence;

use super::program::Metadata;
use super::session_file::{SessionFile, read_state, replace};

/// The last answered call. The next command continues its client session, which frees the call's record. Without the
/// file a command just starts a new session.
pub(super) struct LastCall {
    path: Option<PathBuf>,
}

impl LastCall {
    pub fn beside(session: &SessionFile, metadata: &Metadata) -> Self {
        LastCall { path: session.beside(&format!("{}-last-call", metadata.name)).ok() }
    }

    /// Takes the saved session. The rename gives it to one of several concurrent commands.
    pub fn take(&self) -> Option<SessionPool> {
        let path = self.path.as_ref()?;
        let taken = path.with_extension(std::process::id().to_string());
        fs::rename(path, &taken).ok()?;
        let key = read_state(&taken);
        drop(fs::remove_file(taken));
        Sequence::of_key(key.ok()?.as_bytes()).map(SessionPool::resuming)
    }

    pub fn save(&self, sessions: &SessionPool) {
        if let Some((path, last)) = self.path.as_ref().zip(sessions.take_idle()) {
            drop(replace(path, last.new_key().as_bytes()));
        }
    }
}

/// The frontend that last responded, so that the next command need not rediscover which ones hang.
/// Best effort: I/O errors are ignored.
pub(super) struct LastFrontend {
    path: Option<PathBuf>,
}

impl LastFrontend {
    pub fn beside(session: &SessionFile, metadata: &Metadata) -> Self {
        LastFrontend { path: session.beside(&format!("{}-last-frontend", metadata.name)).ok() }
    }

    pub fn url(&self) -> Option<String> {
        read_state(self.path.as_ref()?).ok()
    }

    pub fn save(&self, url: &str) {
        if let Some(path) = self.path.as_ref().filter(|_| self.url().as_deref() != Some(url)) {
            drop(replace(path, url.as_bytes()));
        }
    }
}
