//! Stores, the groups that hold them, and their ids.

use std::fmt;
use std::num::NonZeroU64;

/// No removal leaves a group with fewer members. So a smaller group has never been larger.
pub const SHRUNK_MEMBERS_MIN: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Store {
    Customer,
    Product,
    Ledger,
}

impl Store {
    pub const ALL: [Store; 3] = [Store::Customer, Store::Product, Store::Ledger];

    /// The other two stores. The first is a database, this store's *partner*: a shop may have no ledger of its own.
    pub fn others(self) -> [Store; 2] {
        match self {
            Store::Customer => [Store::Product, Store::Ledger],
            Store::Product => [Store::Customer, Store::Ledger],
            Store::Ledger => [Store::Customer, Store::Product],
        }
    }

    pub fn partner(self) -> Store {
        self.others()[0]
    }

    /// Its name in commands and in the cluster file.
    pub fn name(self) -> &'static str {
        ["customer", "product", "financial"][self as usize]
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["customer database", "product database", "ledger"][*self as usize])
    }
}

/// Shared by the three stores of a shop. A restore makes a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShopId(pub NonZeroU64);

/// Drawn at random when a group bootstraps, as in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterId(pub NonZeroU64);

/// A fencing generation. Only a restore or a recovery raises it, and the higher one fences the lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

/// A consensus group, as one of its members sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub store: Store,
    /// `None` until the node has joined, and in a Raft group that is older than cluster ids.
    pub cluster_id: Option<ClusterId>,
    pub generation: Generation,
    pub members: Vec<String>,
    pub addresses: Vec<String>,
    /// It was bootstrapped empty by a build that keeps the record, so it holds no shop from before that.
    pub is_new: bool,
}

impl Group {
    /// Whether it has fewer than half of the nodes that a cluster file lists for its store. Only numbers are compared,
    /// because each machine may know the nodes by addresses of its own.
    pub fn is_minority(&self, listed: usize) -> bool {
        2 * self.members.len() < listed
    }

    /// Whether it looks like the group that an empty node bootstraps from a stale cluster file: new, and a minority
    /// that neither removals nor a restore can explain. Its quorum is no quorum of the store, so it speaks for nothing.
    pub fn is_stray(&self, listed: usize) -> bool {
        self.is_new
            && self.generation == Generation::default()
            && (1..SHRUNK_MEMBERS_MIN).contains(&self.members.len())
            && self.is_minority(listed)
    }
}

/// A group in its shop, as far as someone knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    pub shop: Option<ShopId>,
    pub generation: Generation,
    pub cluster_id: Option<ClusterId>,
}

impl Identity {
    /// Whether this group may serve a caller that asks for `wanted`. Without a cluster id, any later generation will do.
    pub fn satisfies(self, wanted: Identity) -> bool {
        self.shop.zip(wanted.shop).is_none_or(|(own, wanted)| own == wanted)
            && match wanted.cluster_id {
                None => self.generation >= wanted.generation,
                Some(_) => (self.cluster_id, self.generation) == (wanted.cluster_id, wanted.generation),
            }
    }
}
