//! The shared `main` of the cluster's processes, their logging and their allocator.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use clap::Parser;
use mimalloc::MiMalloc;
use nix::sys::stat::{Mode, umask};
use tracing::Level;
use tracing_subscriber::EnvFilter;

use crate::config::Role;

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

/// Starts logging to standard error, which a launcher turns into one file per process. Later calls do nothing.
///
/// `AGORA_LOG` is the filter, as in `info,agora_group=debug`
/// (default: `info`, but `warn` for libraries). `AGORA_LOG_FORMAT=json` selects JSON lines.
pub fn init_logging() {
    let default = "info,openraft=off,sled=warn,fjall=warn,lsm_tree=warn,sfa=warn,h2=warn,hyper=warn,tonic=warn,tower=warn";
    let filter = std::env::var("AGORA_LOG")
        .ok()
        .and_then(|text| EnvFilter::try_new(text).ok())
        .unwrap_or_else(|| EnvFilter::new(default));
    // Reporting a write error would panic if standard error is closed.
    let lines = tracing_subscriber::fmt().log_internal_errors(false);
    let lines = lines.with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false);
    let started = match std::env::var("AGORA_LOG_FORMAT").as_deref() {
        Ok("json") => lines.json().try_init(),
        _ => lines.try_init(),
    };
    // Fails only if logging is already set up, as in tests.
    drop(started);
}

/// The allocator of all programs but `buyer` and `seller`. Message handling allocates constantly, and the system
/// allocator took a tenth of the CPU time.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Milliseconds for which a product node's mimalloc keeps freed memory (ten times as long for large blocks).
/// It is an environment variable because no safe API sets it.
///
/// Where the kernel always uses huge pages, each purge splits one. With the default of 10, a grown state ends up
/// in small pages, which slows search. The cost is a quarter more memory at a million items.
const PURGE_DELAY: (&str, &str) = ("MIMALLOC_PURGE_DELAY", "2000");

/// The environment variable and value to set when spawning a process of this role, unless it is already set.
pub fn allocator_setting(role: Role) -> Option<(&'static str, &'static str)> {
    (role == Role::Product && std::env::var_os(PURGE_DELAY.0).is_none()).then_some(PURGE_DELAY)
}
