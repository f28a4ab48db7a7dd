//! The scaffolding of every cluster process: cluster file, logging, runtime, listeners and graceful shutdown.
//!
//! It knows neither the databases nor the marketplace.

mod bounded_read;
mod config;
pub mod crash;
mod free_ports;
pub mod http;
mod lifeline;
mod log_queue;
mod logging;
mod open_files;
mod program;
pub mod recorder;
mod runtime;
mod server;
mod shutdown;
pub mod telemetry;

pub use bounded_read::{read_text, read_text_file};
pub use config::{
    Accounts, Admission, ClusterConfig, ClusterFileError, DATABASE_NODES_MAX, Endpoint, Financial, History,
    Http, Log, LogStore, Membership, Network, ParseError, Role, Shop, Timing, Tls,
};
pub use free_ports::FreePorts;
pub use lifeline::{LIFELINE_VARIABLE, ORPHANS_END_WITHIN, watch_lifeline};
pub use log_queue::flush_log;
pub use logging::{init_logging, log_to, queued_stderr};
pub use open_files::{connections_possible, raise_open_files};
pub use program::{allocator_setting, name_process, run_program};
pub use runtime::{Turn, colocated_runtime, crowd_runtime, let_others_go_first, runtime};
pub use server::{RESTORE_STAGING, Server, bind_server, refuse_unfinished_restore};
pub use shutdown::{Shutdown, shutdown_signal};
