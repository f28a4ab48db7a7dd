//! The shared `main` of the cluster's processes.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use clap::Parser;
use nix::sys::stat::{Mode, umask};
use tracing::Level;

use crate::init_logging;

/// Parses the arguments, which start with the program's name, sets up logging and calls `run`.
///
/// Exit codes: 0 after a graceful shutdown or `--help`, 1 after a failure, 2 for a usage error.
pub fn run_program<A: Parser>(
    args: impl IntoIterator<Item = OsString>,
    run: impl FnOnce(&A) -> anyhow::Result<()>,
) -> ExitCode {
    let args = match A::try_parse_from(args) {
        Ok(args) => args,
        Err(error) => {
            // A failure to print can't be reported.
            let _ = error.print();
            return if error.use_stderr() { ExitCode::from(2) } else { ExitCode::SUCCESS };
        }
    };
    // The files hold customer data, which other users of the machine must not read.
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
    init_logging();
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if tracing::enabled!(Level::ERROR) {
                tracing::error!("{error:#}");
            } else {
                let _ = writeln!(std::io::stderr(), "error: {error:#}");
            }
            ExitCode::FAILURE
        }
    }
}
