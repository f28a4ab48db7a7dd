//! The command line and the demo of an Agora cluster, and one import path for the crates behind them.
//!
//! [`Cluster`] runs a cluster's local processes by re-executing the current program, whose `main` must
//! therefore call [`dispatch`] first.

mod cli;
mod console;
mod demo;
mod dispatch;

pub use agora_admin::addresses::{STANDARD_BASE, standard};
pub use agora_admin::{
    Alias, Checksums, ClusterError, ClusterStatus, Condition, Endpoints, Ports, ProcessStatus, Taken,
    Verdict, compare,
};
pub use agora_launcher::{
    Cluster, ControlError, ControlServer, Cores, Exit, GRACE, Life, Moved, READY_WITHIN, Removed,
    RunningCluster, StartOptions, Wanted, serve_control,
};
pub use agora_workload::network;
pub use cli::{command, run, run_matches};
pub use dispatch::dispatch;

/// Hot backup and restore.
pub mod backup {
    pub use agora_backup::{Archive, Progress, Section, backup, restore, snapshot};
}

/// The audit of a backup or a snapshot.
pub mod books {
    pub use agora_backup::{Audit, Books, Mismatch, MismatchKind};
}
