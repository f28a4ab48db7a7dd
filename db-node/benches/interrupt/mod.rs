//! Ctrl-C: a benchmark that is dropped removes its gigabytes of data, and one that is killed does not.

use std::process::ExitCode;

/// As a shell tells of an end by SIGINT.
const INTERRUPTED: u8 = 130;

/// Runs a benchmark to its end, or drops it at Ctrl-C.
pub async fn or_ctrl_c(benchmark: impl Future<Output = ExitCode>) -> ExitCode {
    tokio::select! {
        biased;
        Ok(()) = tokio::signal::ctrl_c() => ExitCode::from(INTERRUPTED),
        code = benchmark => code,
    }
}
