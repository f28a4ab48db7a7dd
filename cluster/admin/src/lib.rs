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
mod compat;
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
mod verify;

pub use alias::Alias;
pub use checkup::Checkup;
#[allow(clippy::disallowed_types)]
pub use compat::{
    ClusterStatus, NewNode, ProcessStatus, compare, discover, lost_quorum, new_node, waits_for_database,
    with_recorded_changes, without_node, write_file,
};
pub use data_directory::set_aside;
pub use error::{ClusterError, Taken};
pub use health::{Health, Level};
pub use members::Members;
pub use ports::{Endpoints, Ports};
pub use prober::{Access, Checksums, Prober};
pub use status::{Condition, group_remarks, tier_name};
pub use terminal::{INTERRUPTED, interrupted, listen, time};
pub use verify::Verdict;

/// The standard port layout, and checks for whether an address is local and free.
pub mod addresses {
    pub use crate::compat::{
        belongs_here, listeners, set_ledger_members, standard, standard_on_free_ports, wait_for_names,
        wildcard,
    };
    pub use crate::ports::{
        HIGHEST_BASE, Ports, STANDARD_BASE, check_free, check_free_within, is_local, try_bind,
    };
}

/// A cluster's certificates: which ones it needs, and their renewal and revocation by a private CA.
pub mod certificates {
    pub use crate::compat::{issue_all, on_disk, provide};
    pub use crate::tls::{Authority, CA_DAYS, DEFAULT_DAYS, renew_all};
}

/// Asks a group about its members and proposes changes, with or without a launcher.
pub mod membership {
    pub use crate::compat::{find_member, known_members};
    pub use crate::group::{PROPOSAL_TIMEOUT, VOTERS_MIN, addition, check_changeable, propose, removal};
}

/// Terminal output. Unlike `println!`, it ignores write errors, such as a closed pipe after `| head -1`.
pub mod out {
    pub use crate::terminal::{COLUMNS, bytes, error, line, note, table, warning, wrap};
}

/// For Agora's own crates. This is no API: it may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::cluster_file::{NewNode, new_node, with_recorded_changes, write_file};
    pub use crate::discovery::{discover, follow_moves, list_members};
    pub use crate::error::{reported, shown};
    pub use crate::group::{Group, find_member};
    pub use crate::health::{is_unsettled, lost_quorum, too_few_answer, waits_for_database};
    pub use crate::ports::{
        belongs_here, listeners, set_ledger_members, standard, standard_on_free_ports, wait_for_names,
        wildcard,
    };
    pub use crate::prober::{describe as describe_status, reported_members};
    pub use crate::status::{Alarm, ClusterStatus, ProcessStatus};
    pub use crate::survey::Survey;
    pub use crate::takeover::Takeover;
    pub use crate::terminal::divert_notes;
    pub use crate::tls::{issue_all, on_disk, provide};
    pub use crate::verify::compare;
}
