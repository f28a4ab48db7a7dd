//! The command line and the demo of an Agora cluster.
//!
//! [`agora_launcher::Cluster`] runs a cluster's local processes by re-executing the current program, whose `main` must
//! therefore call [`dispatch`] first.

mod cli;
mod demo;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

pub use cli::{command, run, run_matches};

pub use cli::{health_of, with_grouped_help};

/// Runs the server that `argv[0]` names, if any. The launcher re-executes itself under a server's name, so all
/// processes are of the same build. A program that starts clusters must call it first in `main`:
///
/// ```no_run
/// fn main() -> std::process::ExitCode {
///     if let Some(code) = agora_cluster::dispatch() {
///         return code;
///     }
///     std::process::ExitCode::SUCCESS
/// }
/// ```
pub fn dispatch() -> Option<ExitCode> {
    let args: Vec<OsString> = std::env::args_os().collect();
    let called = Path::new(args.first()?).file_name()?.to_str()?.to_owned();
    let main: fn(Vec<OsString>) -> ExitCode = match called.as_str() {
        "db-node" => agora_db_node::main,
        "buyer-frontend" => agora_frontends::buyer_main,
        "seller-frontend" => agora_frontends::seller_main,
        "financial-service" => agora_db_node::financial::main,
        agora_launcher::AUDIT_PROGRAM => cli::audit_main,
        _ => return None,
    };
    Some(main(args))
}
