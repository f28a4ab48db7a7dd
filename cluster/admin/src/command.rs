//! Signal handling and argument parsing that all commands share.

use std::process::ExitCode;
use std::time::Duration;

use agora_process::Shutdown;
use anyhow::Context;

use crate::out;

/// The conventional exit status after SIGINT.
pub const INTERRUPTED: u8 = 130;

/// Installs the handlers for the shutdown signals.
pub fn listen() -> anyhow::Result<Shutdown> {
    Shutdown::listen().context("can't listen for signals")
}

/// Parses a duration argument.
pub fn time(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text).map_err(|_| "expected a number with a unit, like 90s or 5m".to_owned())
}

/// Reports an interrupted command, and returns its exit status.
pub fn interrupted() -> ExitCode {
    out::note("interrupted; all processes stopped");
    ExitCode::from(INTERRUPTED)
}
