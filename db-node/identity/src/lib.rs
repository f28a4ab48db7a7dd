//! Decides which groups are the shop's, for nodes, frontends and operator commands alike. It knows no socket, disk,
//! clock or wire format. `docs/identity.md` has the decision table, and `tests/stories` the main cases.
//!
//! **Only a quorum speaks for a group, and what the stores have committed outranks what a caller claims. Silence is no
//! evidence.** Where that decides nothing, the answer is a refusal.
//!
//! | module | job |
//! |---|---|
//! | [`advice`] | what an operator should do about a node that does not serve |
//! | [`caller`] | which nodes a frontend or a command may call |
//! | [`node`] | whether a node may serve, and what its group should commit |
//! | `first_record` | how a shop gets its record, and what holds until then |
//! | `gossip` | what nodes tell each other, and whose word counts |
//! | `record` | what each store commits about the shop |
//! | `group` | stores, groups and their ids |
#![allow(missing_docs)]

pub mod advice;
pub mod caller;
mod first_record;
mod gossip;
mod group;
pub mod node;
mod record;
pub mod wire;

pub use gossip::{FIRST_VERSION, Gossip, RECORD_VERSION, Report};
pub use group::{ClusterId, Generation, Group, Identity, SHRUNK_MEMBERS_MIN, ShopId, Store};
pub use record::{Change, Description, Entry, NAMES_MAX, Record, Standing, State};
