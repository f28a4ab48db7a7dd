//! Runs the local processes of an Agora cluster as children of this one.
//!
//! [`Cluster`] starts, signals and stops them. Other programs reach it through a control socket, with
//! [`RunningCluster`] or [`call`].
//!
//! A child re-executes the current program under a server's name, so that program's
//! `main` must call `agora_cluster::dispatch` first.

mod cluster;
mod console;
mod control;
mod cores;
mod faults;
mod lifecycle;
mod lifeline;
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
pub use console::AUDIT_PROGRAM;
pub use control::client::{ControlError, call, fetch_status, stop};
pub use control::running::RunningCluster;
pub use control::server::{Server as ControlServer, serve_control};
pub use control::{Request, Response};
pub use cores::Cores;
pub use lifecycle::{READY_WITHIN, StartOptions};
pub use members::Removed;
pub use process::{Exit, Life, Wanted, program_of};
pub use relocate::Moved;
pub use run_directory::check_socket_path;
pub use supervisor::supervise;
