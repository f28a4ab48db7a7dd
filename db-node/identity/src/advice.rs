//! What an operator should do about a node whose group does not serve.
//!
//! No advice destroys anything: a directory is moved aside, never emptied or deleted. And advice points at a copy of the
//! data only if the record names its group.

use std::fmt;

use crate::group::{Group, Store};
use crate::node::Cause;
use crate::record::{Description, Record, Standing};

pub const STARTING: &str = "it is still comparing its data with the other stores";
/// For [`is_claimed`](crate::node::is_claimed).
pub const CLAIMED: &str = "this node bootstrapped a group of its own, but another group has it as a member, and serves. \
     If that group is the shop's, stop this node, move its directory aside, and start it with the current cluster file. \
     If that group is obsolete, stop it for good and restart this node";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// A member of the shop's group answers at this address.
    Rejoin(String),
    /// Only this store can say which shop is the right one.
    Ask(Store),
    /// No member of the shop's group answers.
    BringBack,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    pub store: Store,
    pub cause: Cause,
    pub remedy: Remedy,
}

/// The best of `nodes` that belongs to the group which should serve instead of `own`, with its address.
pub fn find_shops_group<'a>(
    own: &Group,
    record: Option<&Record>,
    nodes: &'a [(String, Description)],
) -> Option<&'a (String, Description)> {
    let entry = record.and_then(|record| record.entry(own.store));
    let is_shops = |Description { group, standing, .. }: &Description| {
        let is_named = entry.map_or(!group.is_new, |it| {
            (it.cluster_id, it.generation) == (group.cluster_id, group.generation)
        });
        // An old copy from before a change of members has the same cluster id.
        let is_apart = group.cluster_id != own.cluster_id
            || *standing == Standing::Serving && group.members != own.members;
        group.store == own.store
            && !group.members.is_empty()
            && *standing != Standing::Foreign
            && is_named
            && is_apart
    };
    nodes.iter().filter(|(_, node)| is_shops(node)).max_by_key(|(_, node)| node.standing == Standing::Serving)
}

impl Advice {
    /// `found` comes from [`find_shops_group`].
    pub fn new(store: Store, cause: Cause, found: Option<&(String, Description)>) -> Advice {
        let remedy = match (cause, found) {
            (Cause::Tie(third), _) => Remedy::Ask(third),
            (_, Some((at, _))) => Remedy::Rejoin(at.clone()),
            (_, None) => Remedy::BringBack,
        };
        Advice { store, cause, remedy }
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Advice { store, cause, remedy } = self;
        let (is_ledger, name) = (*store == Store::Ledger, store.name());
        let why = match cause {
            Cause::OtherShop => "the other stores belong to another shop, or come from another restore",
            Cause::Tie(_) => "another store belongs to another shop, or comes from another restore",
            Cause::Emptied if is_ledger => {
                "it was started empty, so it lacks payments that the shop has on record"
            }
            Cause::Emptied => "it was started empty, and the shop's data is in another group",
            Cause::Fenced => "a recovery has replaced it",
            Cause::Outdated if is_ledger => "it is an old copy, or its rebuild is unfinished",
            Cause::Outdated => "it is an old copy, which lacks later writes",
        };
        let is = if matches!(cause, Cause::Tie(_)) { "may not be" } else { "is not" };
        write!(f, "its group {is} the shop's {store}: {why}. ")?;
        let bring_back = "Check that its cluster file is current, and take the step that `agora health` gives. If that has \
             none, move its directories aside and start the group on the shop's own, or `agora restore` a backup of the whole shop";
        match remedy {
            Remedy::Rejoin(address) => write!(
                f,
                "The shop's own group answers at {address}. Stop this node and, if it is still a member, move its \
                 directory aside and start it with the current cluster file, on its former directory if you have that. \
                 If most of that group's directories are lost, run `agora recover {name} --into DIR` on that machine"
            ),
            Remedy::Ask(third) => write!(
                f,
                "Start the {third} on its own directories, because its record decides. If it serves already, restart \
                 this node. If the shop has none, find out which store runs on the wrong directories, move those aside \
                 and put back the right ones"
            ),
            Remedy::BringBack if is_ledger && *cause == Cause::OtherShop => f.write_str(
                "If the databases were started empty, start them on their own directories, or `agora restore` a backup. \
                 If they are the right ones, move the ledger's directories aside, and start it on those that belong to \
                 the databases, or on empty ones",
            ),
            Remedy::BringBack if is_ledger => {
                write!(f, "{bring_back}, or rebuild the charges with `agora recover financial`")
            }
            Remedy::BringBack => {
                write!(f, "{bring_back}, or go on without the lost data with `agora recover {name} --accept-loss`")
            }
        }
    }
}

pub fn waiting(store: Store) -> String {
    format!(
        "its {store} is new and has joined no shop yet: it waits for the {}, which must run this build and be reachable at \
         the addresses in the cluster file",
        store.partner()
    )
}
