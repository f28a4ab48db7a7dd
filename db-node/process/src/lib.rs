//! The scaffolding of every cluster process: cluster file, logging, runtime, listeners and graceful shutdown.
//!
//! It knows neither the databases nor the marketplace.

mod allocator;
mod bounded_read;
mod cluster_file;
mod free_ports;
mod lifeline;
mod logging;
mod open_files;
mod priority;
mod program;
mod restore_marker;
mod runtime;
mod server;
mod shutdown;
mod timing;

pub use allocator::allocator_setting;
pub use bounded_read::{read_text, read_text_file};
pub use cluster_file::{
    Accounts, Admission, ClusterFile, ClusterFileError, DATABASE_NODES_MAX, Endpoint, Financial, Http, Links,
    Log, LogStore, Network, Role, Seats, Shop, Tls, can_be_found_at, standard_cluster,
};
pub use free_ports::FreePorts;
pub use lifeline::{LIFELINE_VARIABLE, ORPHANS_END_WITHIN, is_launched, watch_lifeline};
pub use logging::init_logging;
pub use open_files::{connections_possible, raise_open_files};
pub use priority::{Turn, let_others_go_first};
pub use program::run_program;
pub use restore_marker::{RESTORE_STAGING, refuse_unfinished_restore};
pub use runtime::{colocated_runtime, crowd_runtime, runtime};
pub use server::Server;
pub use shutdown::{Shutdown, shutdown_signal};
pub use timing::Timing;
