//! What the main function of each process of a cluster does.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use clap::Parser;
use nix::sys::stat::{Mode, umask};
use tracing::Level;

use crate::init_logging;

/// Reads the arguments, the program's name first, and lives the life of a process.
///
/// Exit codes: 0 it was told to stop, or only to tell something (`--help`); 1 it could not start or not go on; 2 wrong arguments.
pub fn run_program<A: Parser>(
    args: impl IntoIterator<Item = OsString>,
    live: impl FnOnce(&A) -> anyhow::Result<()>,
) -> ExitCode {
    let args = match A::try_parse_from(args) {
        Ok(args) => args,
        Err(error) => {
            // There is nobody left to tell if even that can't be printed.
            let _ = error.print();
            return if error.use_stderr() { ExitCode::from(2) } else { ExitCode::SUCCESS };
        }
    };
    // Processes keep what buyers and sellers trust them with: nobody else on this machine may read it.
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
    init_logging();
    match live(&args) {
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
