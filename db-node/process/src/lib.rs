//! The scaffolding of every cluster process: cluster file, logging, runtime, listeners and graceful shutdown.
//!
//! It knows neither the databases nor the marketplace.

mod bounded_read;
mod compat;
mod config;
mod free_ports;
mod lifeline;
mod log_queue;
mod logging;
mod open_files;
mod program;
mod runtime;
mod server;
mod shutdown;

pub use bounded_read::{read_text, read_text_file};
#[allow(clippy::disallowed_types)]
pub use compat::{ClusterFile, Endpoint, Financial, Seats, can_be_found_at, standard_cluster};
pub use config::{
    Accounts, Admission, ClusterFileError, DATABASE_NODES_MAX, Http, Links, Log, LogStore, Network, Role,
    Shop, Timing, Tls,
};
pub use free_ports::FreePorts;
pub use lifeline::{LIFELINE_VARIABLE, ORPHANS_END_WITHIN, is_launched, watch_lifeline};
pub use logging::init_logging;
pub use open_files::{connections_possible, raise_open_files};
pub use program::{allocator_setting, run_program};
pub use runtime::{Turn, colocated_runtime, crowd_runtime, let_others_go_first, runtime};
pub use server::{RESTORE_STAGING, Server, refuse_unfinished_restore};
pub use shutdown::{Shutdown, shutdown_signal};

/// For Agora's own crates. This is no API: it may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::config::{ClusterConfig, Endpoint, Financial, History, MemberIds, Membership};
    pub use crate::log_queue::flush_log;
    pub use crate::logging::queued_stderr;
    pub use crate::server::bind_server;
}
