//! The shared `main` of the cluster's processes, and their allocator.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use clap::Parser;
use mimalloc::MiMalloc;
use nix::sys::stat::{Mode, umask};
use tracing::Level;
use tracing_subscriber::fmt::MakeWriter;

use crate::log_queue::flush_log;
use crate::logging::{log_to, queued_stderr};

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
    log_to(queued_stderr(), tracing::Level::INFO);
    let code = match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if tracing::enabled!(Level::ERROR) {
                tracing::error!("{error:#}");
            } else {
                let _ = queued_stderr().make_writer().write_all(format!("error: {error:#}\n").as_bytes());
            }
            ExitCode::FAILURE
        }
    };
    flush_log();
    code
}

/// Gives the process the name that `top` and `ps` show, of at most 15 bytes. Call it on the main thread, before any other
/// starts. A launched process would otherwise be named `exe`, after the link that it was started by.
pub fn name_process(name: &str) {
    let named = std::ffi::CString::new(name).map(|name| nix::sys::prctl::set_name(&name));
    if !matches!(named, Ok(Ok(()))) {
        tracing::debug!(name, "can't name the process");
    }
}

/// The allocator of all programs but `buyer` and `seller`. Message handling allocates constantly, and the system
/// allocator took a tenth of the CPU time.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Milliseconds for which a server's mimalloc keeps freed memory (ten times as long for large blocks).
/// It is an environment variable because no safe API sets it.
///
/// With the default of 10, the request path gives its memory back and faults it in again all the time. Each purge also
/// splits a huge page, which slows search. The cost is a quarter more memory at a million items.
const PURGE_DELAY: (&str, &str) = ("MIMALLOC_PURGE_DELAY", "2000");

/// The environment variable and value to set when spawning a server, unless it is already set.
pub fn allocator_setting() -> Option<(&'static str, &'static str)> {
    std::env::var_os(PURGE_DELAY.0).is_none().then_some(PURGE_DELAY)
}
