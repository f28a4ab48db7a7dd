//! What a node that does not serve tells the operator.

use agora_proto::shop::{Description, Standing, Store};

use super::rules::{Cause, partner};

/// A node of the shop's own group, with its address.
pub(super) type Rival = (String, Description);

pub(super) const STARTING: &str = "it is still comparing its data with the other stores";

fn noun(store: Store) -> String {
    match store {
        Store::Financial => "ledger".into(),
        database => format!("{} database", database.name()),
    }
}

pub(super) fn waiting(store: Store) -> String {
    format!(
        "its {} is new and has joined no shop yet: it waits for the {}, which must run this build and be reachable at the \
         addresses in the cluster file",
        noun(store),
        noun(partner(store))
    )
}

pub(super) fn foreign(store: Store, cause: Cause, rival: Option<&Rival>) -> String {
    let remedy = match (store, cause, rival) {
        // New databases repeat purchase ids, which this ledger would take for paid.
        (Store::Financial, Cause::OtherShop, None) => {
            "If the databases were started empty, start them on their own data directories, or `agora restore` a backup. \
             If they are the right ones, start the ledger on the directories that belong to them, or on empty ones".into()
        }
        _ => remedy(store, rival),
    };
    let cause = match cause {
        Cause::Stranger if store == Store::Financial => {
            "it was started empty, so it lacks payments that the shop has on record"
        }
        Cause::Stranger => "it was started empty, and the shop's data is in another group",
        Cause::Superseded => "a recovery has replaced it",
        Cause::Outdated if store == Store::Financial => "it is an old copy, or its rebuild is unfinished",
        Cause::Outdated => "it is an old copy, which lacks later writes",
        Cause::OtherShop => "the other stores belong to another shop, or come from another restore",
    };
    format!("its group is not the shop's {}: {cause}. {remedy}", noun(store))
}

pub(super) fn remedy(store: Store, rival: Option<&Rival>) -> String {
    let own_data = "Check that its cluster file is current. Start the group on its own data directories, or `agora restore` a backup of the whole shop";
    match rival {
        Some((address, rival)) if rival.standing() == Standing::Starting => format!(
            "A member of the shop's own group answers at {address}. Stop this node and start that group's other members, \
             or, if they are lost, run `agora recover NODE --into DIR` on that member"
        ),
        Some((address, _)) => format!(
            "The shop's own group answers at {address}. Stop this node and, if it is still a member, start it on an empty \
             directory with the current cluster file"
        ),
        None if store == Store::Financial => {
            format!("{own_data}, or rebuild the charges with `agora recover financial`")
        }
        None => format!(
            "{own_data}, or go on without the lost data with `agora recover {} --accept-loss`",
            store.name()
        ),
    }
}
