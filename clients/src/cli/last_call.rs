//! The last answered call, saved beside the login session. The next command continues its client session,
//! which frees the call's record. Without the file a command just starts a new session.

use std::fs;
use std::path::PathBuf;

use agora_proto::SessionPool;
use agora_proto::system::Sequence;

use super::program::Metadata;
use super::session_file::{SessionFile, read_state, replace};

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
