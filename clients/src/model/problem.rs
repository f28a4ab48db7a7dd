//! Error responses (`application/problem+json`).

use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Problem {
    pub title: String,
    pub detail: String,
    pub code: String,
    pub field: Option<String>,
}

impl Problem {
    /// Returns an empty problem if the body is malformed.
    pub(crate) fn read(body: &[u8]) -> Self {
        serde_json::from_slice(body).unwrap_or_default()
    }

    /// The human-readable message.
    pub(crate) fn text(&self) -> &str {
        if self.detail.is_empty() { &self.title } else { &self.detail }
    }
}
