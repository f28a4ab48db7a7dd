//! Identifies the build in a report, because a seed gives different faults in different builds.

use std::fmt;

use serde::Serialize;

/// A build of the chaos tool, and so of every server that it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Program {
    /// The version of the crate.
    pub version: &'static str,
    /// The source commit if known, with `-dirty` for uncommitted changes.
    pub commit: Option<&'static str>,
    /// Whether it has the feature `sabotage`.
    pub armed: bool,
    /// Whether it is optimised.
    pub release: bool,
}

impl Program {
    /// The running build.
    pub(crate) const THIS: Program = Program {
        version: env!("CARGO_PKG_VERSION"),
        commit: option_env!("AGORA_COMMIT"),
        armed: agora_sabotage::ARMED,
        release: agora_workload::IS_OPTIMIZED,
    };

    /// The command that runs an equivalent build. Test builds are not installed, so they need cargo.
    #[must_use]
    pub fn command(self) -> String {
        if self.release && !self.armed {
            return "agora chaos".to_owned();
        }
        let release = if self.release { " --release" } else { "" };
        let armed = if self.armed { " --features sabotage" } else { "" };
        format!("cargo run{release} -p chaos{armed} --")
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let commit = self.commit.unwrap_or("unknown");
        let armed = if self.armed { "with" } else { "without" };
        let build = if self.release { "release" } else { "development" };
        write!(f, "chaos {}, commit {commit}, a {build} build {armed} the feature sabotage", self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_reflects_profile_and_features() {
        let command = |armed, release| Program { armed, release, ..Program::THIS }.command();
        assert_eq!(command(false, true), "agora chaos");
        assert_eq!(command(true, false), "cargo run -p chaos --features sabotage --");
        assert!(Program::THIS.to_string().contains(if agora_sabotage::ARMED {
            "with the"
        } else {
            "without"
        }));
    }
}
