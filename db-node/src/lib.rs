//! The database node: one member of the customer group, the product group or the ledger's.
//!
//! It combines a state machine, a replication group, a data directory and a gRPC service into one process.
//! Only this crate knows which protocol replicates which database.
//!
//! - `args`: the command line.
//! - `node`: the process lifecycle.
//! - [`financial`]: the financial service, which is SOAP in front of a node of the ledger.
//! - `access`: authorization by certificate role.
//! - `monitor`, `probes`, `stuck`: the group's status as metrics and health checks.
//! - `ledger`: the node inside the financial service, and the migration of its earlier formats.
//! - `member`: pairs each state machine with its protocol.
//! - `data`: opens a node's data directory.
//! - `upkeep`: watches and scrubs it.
//! - `repair`: replaces it if it is damaged.
//! - `shop`: whether the node's group is the shop's.
//! - `bootstrap`: a new database from a backup, or from one surviving node.
//! - `new_shop`: the identity that a restore gives to its stores.
//! - [`service`]: the gRPC services.

mod access;
mod args;
mod bootstrap;
mod data;
mod disk_space;
pub mod financial;
mod ledger;
mod member;
mod monitor;
mod new_shop;
mod node;
mod operator_log;
mod probes;
mod repair;
pub mod service;
mod shop;
mod stuck;
mod upkeep;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Context;

pub use agora_group::RecoveryError;
use args::Args;
pub use bootstrap::{UNFINISHED, ensure_outside, examine, recover};
pub use new_shop::NewShop;

/// Runs a database node until shutdown. `args` is the command line, starting with the program's name.
///
/// Exit codes: as [`agora_runtime::run_program`].
pub fn main(args: Vec<OsString>) -> ExitCode {
    agora_runtime::run_program(args, |args: &Args| {
        node::run(args).with_context(|| format!("{} {} failed", args.database.role(), args.name))
    })
}
