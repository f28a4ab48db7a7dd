//! Operates an Agora cluster, given only its cluster file. It never starts a process and links no server.
//!
//! - Status: [`discover`] probes the processes, [`Checkup`] adds active checks, [`Health`] evaluates both, and
//!   [`compare`] verifies that replicas agree.
//! - Membership: [`Members`] adds, removes and replaces nodes.
//! - Identity: `survey` tells the shop's groups from stray ones, and `takeover` makes a group the shop's.
//! - Setup: [`addresses`] and [`certificates`].
//!
//! Backups need the servers' storage formats, and so are a separate crate, `agora-backup`.

mod alias;
mod checkup;
mod cluster_file;
mod copies;
mod data_directory;
mod discovery;
mod error;
mod group;
mod health;
mod members;
mod ports;
mod prober;
mod status;
mod survey;
mod takeover;
mod terminal;
mod tls;
pub mod trace;
mod verify;

pub use alias::Alias;
pub use checkup::Checkup;
pub use cluster_file::{NewNode, new_node, with_recorded_changes, write_file};
pub use copies::{Copies, Copy};
pub use data_directory::set_aside;
pub use discovery::{discover, follow_moves, list_members};
pub use error::{ClusterError, Taken};
pub use group::Group;
pub use health::{Health, Level, is_unsettled, lost_quorum, too_few_answer, waits_for_database};
pub use members::Members;
pub use ports::{Endpoints, Ports};
pub use prober::{Access, Checksums, Prober, describe as describe_status, reported_members};
pub use status::{Alarm, ClusterStatus, Condition, ProcessStatus, count_names, group_remarks, tier_name};
pub use survey::Survey;
pub use takeover::Takeover;
pub use terminal::{INTERRUPTED, divert_notes, interrupted, listen, time};
pub use verify::{Verdict, compare};

/// The standard port layout, and checks for whether an address is local and free.
pub mod addresses {
    pub use crate::ports::{
        HIGHEST_BASE, STANDARD_BASE, belongs_here, check_free, check_free_within, is_local, listeners,
        set_ledger_members, standard, standard_on_free_ports, try_bind, wait_for_names, wildcard,
    };
}

/// A cluster's certificates: which ones it needs, and their renewal and revocation by a private CA.
pub mod certificates {
    pub use crate::tls::{Authority, CA_DAYS, DEFAULT_DAYS, issue_all, on_disk, provide, renew_all};
}

/// Asks a group about its members and proposes changes, with or without a launcher.
pub mod membership {

    pub use crate::group::{VOTERS_MIN, addition, check_changeable, find_member, propose, removal};
}

/// Terminal output. Unlike `println!`, it ignores write errors, such as a closed pipe after `| head -1`.
pub mod out {
    pub use crate::terminal::{COLUMNS, bytes, error, line, note, private, table, warning, wrap};
}
