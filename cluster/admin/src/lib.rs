//! Operates an Agora cluster, given only its cluster file. It never starts a process and links no server.
//!
//! - Status: [`discover`] probes the processes, [`Checkup`] adds active checks, [`Health`] evaluates both, and
//!   [`compare`] verifies that replicas agree.
//! - Membership: [`Members`] adds, removes and replaces nodes.
//! - Setup: [`addresses`] and [`certificates`].
//!
//! Backups need the servers' storage formats, and so are a separate crate, `agora-backup`.

mod access;
pub mod addresses;
mod alias;
pub mod certificates;
mod checkup;
mod cluster_file;
mod command;
mod data_directory;
mod discovery;
mod endpoints;
mod error;
mod health;
mod members;
pub mod membership;
pub mod out;
mod prober;
mod status;
mod verify;

pub use access::Access;
pub use addresses::Ports;
pub use alias::Alias;
pub use checkup::{Checkup, group_remarks};
pub use cluster_file::{NewNode, new_node, with_recorded_changes, without_node, write_file};
pub use command::{INTERRUPTED, interrupted, listen, time};
pub use data_directory::set_aside;
pub use discovery::discover;
pub use endpoints::Endpoints;
pub use error::{ClusterError, Taken};
pub use health::{Health, Level, lost_quorum, tier_name, waits_for_database};
pub use members::Members;
pub use prober::{Checksums, Prober};
pub use status::{ClusterStatus, Condition, ProcessStatus};
pub use verify::{Verdict, compare};
