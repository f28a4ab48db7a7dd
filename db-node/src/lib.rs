//! The database node: one member of the customer group, the product group or the ledger's.
//!
//! It combines a state machine, a replication group, a data directory and a gRPC service into one process.
//! Only this crate knows which protocol replicates which database.
//!
//! - `args`: the command line.
//! - `node`: the process lifecycle.
//! - `connections`: the connection limit.
//! - `access`: authorization by certificate role.
//! - `monitor`, `probes`: the group's status as metrics and health checks.
//! - [`ledger`]: the node inside the financial service, and the migration of its earlier formats.
//! - `member`: pairs each state machine with its protocol.
//! - [`recovery`]: bootstraps a database from one surviving node.
//! - [`restore`]: bootstraps a database from a backup.
//! - [`service`]: the gRPC services.

mod access;
mod args;
mod connections;
mod disk_space;
pub mod ledger;
mod member;
mod monitor;
mod node;
mod probes;
pub mod recovery;
pub mod restore;
pub mod service;
mod task;
mod working_copy;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Context;
use args::Args;

/// Runs a database node until shutdown. `args` is the command line, starting with the program's name.
///
/// Exit codes: as [`agora_process::run_program`].
pub fn main(args: Vec<OsString>) -> ExitCode {
    agora_process::run_program(args, |args: &Args| {
        node::run(args).with_context(|| format!("{} {} failed", args.database.role(), args.name))
    })
}
