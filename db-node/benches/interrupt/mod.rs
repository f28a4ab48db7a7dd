//! Handles Ctrl-C, so that destructors delete a benchmark's gigabytes of data.

use std::process::ExitCode;

/// The shell's exit code for SIGINT.
const INTERRUPTED: u8 = 130;

/// Runs a benchmark to its end, or drops it at Ctrl-C.
pub async fn or_ctrl_c(benchmark: impl Future<Output = ExitCode>) -> ExitCode {
    tokio::select! {
        biased;
        Ok(()) = tokio::signal::ctrl_c() => ExitCode::from(INTERRUPTED),
        code = benchmark => code,
    }
}
