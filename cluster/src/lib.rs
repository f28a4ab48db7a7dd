//! Launches, watches, steers and measures a whole Agora cluster.
//!
//! [`Cluster`] is a running cluster: all of its processes that belong on this machine. They are started from the program
//! that runs now, which is why that program's `main` begins with [`dispatch`]. The commands of the `cluster` program build on it, and so
//! can any other program that needs a cluster to measure or to break.
//!
//! The launcher knows neither what the databases hold nor how they agree. What measures and demonstrates speaks to them as any client does.

mod access;
mod asked;
pub mod backup;
mod bench;
pub mod books;
mod certificates;
mod checkup;
mod cli;
mod cluster;
mod console;
mod control;
mod cores;
mod demo;
mod dispatch;
mod endpoints;
mod error;
mod health;
mod logs;
mod membership;
mod names;
mod options;
mod plan;
mod prober;
mod process;
mod status;
mod verify;

pub use agora_workload::network;
pub use cli::{command, run, run_matches};
pub use cluster::{Cluster, GRACE, Moved, Removed};
pub use control::{ControlError, RunningCluster, Server as ControlServer, serve as serve_control};
pub use cores::Cores;
pub use dispatch::dispatch;
pub use endpoints::Endpoints;
pub use error::{ClusterError, Taken};
pub use names::Alias;
pub use options::{READY_WITHIN, StartOptions};
pub use plan::{Ports, STANDARD_BASE, standard};
pub use prober::Checksums;
pub use process::{Exit, Life, Wanted};
pub use status::{ClusterStatus, Condition, ProcessStatus};
pub use verify::{Verdict, compare};
