//! Multi-call binary: `argv[0]` selects the server to run.
//!
//! The launcher re-executes itself under a server's name, so all processes are of the same build.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

/// Runs the server that `argv[0]` names, if any. A program that starts clusters must call it first in `main`:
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
        "financial-service" => agora_frontends::financial_main,
        _ => return None,
    };
    Some(main(args))
}
