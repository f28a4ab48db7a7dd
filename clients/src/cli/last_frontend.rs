//! Caches the frontend that last responded, so that the next command need not rediscover which ones hang.

use std::path::PathBuf;

use super::program::Metadata;
use super::session_file::{SessionFile, read_state, replace};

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
