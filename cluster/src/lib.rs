//! The command line and the demo of an Agora cluster, and one import path for the crates behind them.
//!
//! [`Cluster`] runs a cluster's local processes by re-executing the current program, whose `main` must
//! therefore call [`dispatch`] first.

mod cli;
mod demo;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

pub use agora_admin::addresses::{STANDARD_BASE, standard};
#[allow(clippy::disallowed_types)]
pub use agora_admin::{
    Alias, Checksums, ClusterError, ClusterStatus, Condition, Endpoints, Ports, ProcessStatus, Taken,
    Verdict, compare,
};
#[allow(clippy::disallowed_types)]
pub use agora_launcher::{
    Cluster, ControlError, ControlServer, Cores, Exit, GRACE, Life, Moved, READY_WITHIN, Removed,
    RunningCluster, StartOptions, Wanted, serve_control,
};
pub use agora_workload::network;
pub use cli::{command, run, run_matches};

/// Hot backup and restore.
pub mod backup {
    pub use agora_backup::{Archive, Progress, Section, backup, restore, snapshot};
}

/// The audit of a backup or a snapshot.
pub mod books {
    pub use agora_backup::{Audit, Books, Mismatch, MismatchKind};
}

/// For Agora's own crates. This is no API: it may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use agora_admin::internal::{ClusterStatus, ProcessStatus, compare, standard};
    pub use agora_backup::internal::{backup, restore, snapshot};
    pub use agora_launcher::internal::StartOptions;

    pub use crate::cli::{health_of, with_grouped_help};
}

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
        "financial-service" => agora_frontends::financial_main,
        agora_launcher::internal::AUDIT_PROGRAM => cli::audit_main,
        _ => return None,
    };
    Some(main(args))
}
