//! Runs the local processes of an Agora cluster as children of this one.
//!
//! [`Cluster`] starts, signals and stops them. Other programs reach it through a control socket, with
//! [`RunningCluster`] or [`call`].
//!
//! A child re-executes the current program under a server's name, so that program's
//! `main` must call `agora_cluster::dispatch` first.

mod cluster;
mod compat;
mod console;
mod control;
mod cores;
mod lifecycle;
mod logs;
mod members;
mod process;
mod ready;
mod relocate;
mod replace;
mod run_directory;
mod status;
mod supervisor;

pub use cluster::{Cluster, GRACE};
#[allow(clippy::disallowed_types)]
pub use compat::{Response, StartOptions, call, fetch_status};
pub use control::Request;
pub use control::client::{ControlError, stop};
pub use control::running::RunningCluster;
pub use control::server::{Server as ControlServer, serve_control};
pub use cores::Cores;
pub use lifecycle::READY_WITHIN;
pub use members::Removed;
pub use process::{Exit, Life, Wanted, program_of};
pub use relocate::Moved;
pub use run_directory::check_socket_path;
pub use supervisor::supervise;

/// For Agora's own crates. This is no API: it may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::console::AUDIT_PROGRAM;
    pub use crate::control::Response;
    pub use crate::control::client::{call, fetch_status};
    pub use crate::lifecycle::StartOptions;
}
