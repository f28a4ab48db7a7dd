//! The provenance of a report: when, where and by which program it was made.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::host;
use crate::runner::Rtt;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct About {
    /// RFC 3339, to the second, UTC.
    pub date: String,
    /// CPUs, memory, operating system.
    pub machine: String,
    /// The version of the measured program, or its path if it is another build.
    pub version: String,
    pub command: String,
    #[serde(default, skip_serializing_if = "Rtt::is_zero")]
    pub rtt_ms: Rtt,
}

impl About {
    pub fn here(commit: Option<&str>) -> Self {
        let commit = commit.map(|commit| format!(", commit {commit}")).unwrap_or_default();
        let profile = if agora_workload::internal::IS_OPTIMIZED { "" } else { ", a development build" };
        About {
            date: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
            machine: host::description(),
            version: format!("{}{commit}{profile}", env!("CARGO_PKG_VERSION")),
            command: std::env::args().skip(1).fold("agora".to_owned(), |line, word| line + " " + &word),
            rtt_ms: Rtt::default(),
        }
    }

    pub fn markdown(&self) -> String {
        let About { date, machine, version, command, .. } = self;
        format!("{date} · {machine} · version {version}\n\n```\n{command}\n```\n\n")
    }
}
