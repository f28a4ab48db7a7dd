//! Where, when and with which program a report was made.

use std::hash::{DefaultHasher, Hasher};
use std::path::Path;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use sysinfo::{CpuRefreshKind, MemoryRefreshKind, RefreshKind, System};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::bench::rtt::Rtt;

/// For those who read a report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct About {
    /// RFC 3339, to the second, UTC.
    pub date: String,
    /// Processors, memory, operating system.
    pub machine: String,
    /// That of the program whose cluster was measured; the path of another program than this one.
    pub version: String,
    /// The command line that made it.
    pub command: String,
    #[serde(default, skip_serializing_if = "Rtt::is_zero")]
    pub rtt_ms: Rtt,
}

impl About {
    /// This program on this machine, now.
    pub fn here() -> Self {
        let system = System::new_with_specifics(
            RefreshKind::nothing()
                .with_cpu(CpuRefreshKind::nothing())
                .with_memory(MemoryRefreshKind::nothing().with_ram()),
        );
        let cpu = system.cpus().first().map(|cpu| cpu.brand().trim().to_owned()).unwrap_or_default();
        let os = System::long_os_version().unwrap_or_else(|| "unknown system".into());
        let gib = system.total_memory() as f64 / f64::from(1 << 30);
        let now = OffsetDateTime::now_utc();
        let now = now.replace_nanosecond(0).unwrap_or(now);
        About {
            date: now.format(&Rfc3339).unwrap_or_default(),
            machine: format!("{} logical CPUs ({cpu}), {gib:.0} GiB, {os}", system.cpus().len()),
            version: version(),
            rtt_ms: Rtt::default(),
            command: std::env::args().skip(1).fold("agora".to_owned(), |line, word| line + " " + &word),
        }
    }
}

/// That of this program, with the commit that it was built from, if that was known then; `-dirty` if something was changed since.
fn version() -> String {
    let mut version = env!("CARGO_PKG_VERSION").to_owned();
    if let Some(commit) = option_env!("AGORA_COMMIT") {
        version += &format!(", commit {commit}");
    }
    if cfg!(debug_assertions) {
        version += ", a development build";
    }
    version
}

/// The same for equal programs, and for no others. A commit would not do: sources can differ from it, and a program from them.
pub(super) fn fingerprint(program: Option<&Path>) -> anyhow::Result<String> {
    let program = match program {
        Some(program) => program.to_owned(),
        None => std::env::current_exe().context("can't find this program")?,
    };
    let bytes = std::fs::read(&program).with_context(|| format!("can't read {}", program.display()))?;
    let mut hasher = DefaultHasher::new();
    hasher.write(&bytes);
    Ok(format!("{:016x}", hasher.finish()))
}
