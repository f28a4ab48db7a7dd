//! The database node: one member of the customer or of the product group.
//!
//! It puts a state machine, a group that replicates it, a data directory and a gRPC service together into one process. It is the
//! only place that knows which of the two databases is replicated in which way.
//!
//! - `args`: the command line.
//! - `node`: the life of the process: open, start, serve, stop.
//! - `connections`: what the service listens to, bounded.
//! - `access`: which certificate role may call what.
//! - `monitor`, `probes`: the group's status as metrics, and as health checks.
//! - `member`: which group replicates which state machine.
//! - [`recovery`]: a database founded anew from what one node has.
//! - [`restore`]: a database bootstrapped from a backup.
//! - [`service`]: the gRPC face.

mod access;
mod args;
mod connections;
mod member;
mod monitor;
mod node;
mod probes;
pub mod recovery;
pub mod restore;
pub mod service;
mod working_copy;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Context;
use args::Args;

/// Runs a database node until it is told to stop. The arguments are those of the command line, the program's name first.
///
/// Exit codes: as [`agora_process::run_program`].
pub fn main(args: Vec<OsString>) -> ExitCode {
    agora_process::run_program(args, |args: &Args| {
        node::run(args).with_context(|| format!("{} {} failed", args.database.role(), args.name))
    })
}
