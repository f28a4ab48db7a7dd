//! What the cluster file has gained since [`ClusterFile`] was released.
//!
//! Another field would break the programs that build one with a literal. So these settings are entries of `moves`, under
//! keys that no process name can equal. Only this file knows that.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::{ClusterFile, Endpoint, Role, Shop};

/// Followed by `POSITION/NAME/ADDRESS`.
const LEDGER_MEMBER: &str = "/member/";
/// Followed by the name of a setting that is on.
const SHOP: &str = "/shop/";

/// The member ids of one group. Empty until its membership changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberIds {
    /// The next id to assign.
    pub next: usize,
    pub by_name: BTreeMap<String, usize>,
}

impl ClusterFile {
    /// The move counts of the customer nodes that have moved.
    pub fn move_counts(&self) -> BTreeMap<String, u32> {
        let counts = self.moves.iter().filter(|(key, _)| !is_private(key));
        counts.map(|(name, moves)| (name.clone(), *moves)).collect()
    }

    /// The `[shop]` settings.
    pub fn shop(&self) -> Shop {
        let is_on = |setting| self.entries(SHOP).any(|(name, _)| name == setting);
        Shop { public_catalog: is_on("catalog"), feedback_needs_purchase: is_on("feedback") }
    }

    /// Replaces the `[shop]` settings.
    pub fn set_shop(&mut self, shop: Shop) {
        let settings = [("catalog", shop.public_catalog), ("feedback", shop.feedback_needs_purchase)];
        self.set_entries(SHOP, settings.into_iter().filter(|(_, on)| *on).map(|(name, _)| (name.into(), 1)));
    }

    pub(super) fn retain_moves(&mut self, keeps: impl Fn(&str) -> bool) {
        self.moves.retain(|key, _| is_private(key) || keeps(key));
    }

    /// The members of the financial service after the first.
    pub(super) fn further_ledger_members(&self) -> impl Iterator<Item = (&str, SocketAddr)> {
        let mut members: Vec<_> = self.entries(LEDGER_MEMBER).collect();
        members.sort_by_key(|(_, position)| *position);
        members.into_iter().filter_map(|(key, _)| {
            let (name, address) = key.split_once('/')?.1.rsplit_once('/')?;
            Some((name, address.parse().ok()?))
        })
    }

    pub(super) fn set_further_ledger_members(&mut self, members: impl Iterator<Item = Endpoint>) {
        // The position is also in the key, so that validation still sees a member that is listed twice.
        let keys = members.enumerate().map(|(at, it)| (format!("{at}/{}/{}", it.name, it.address), at));
        self.set_entries(LEDGER_MEMBER, keys);
    }

    pub(super) fn member_ids(&self, role: Role) -> MemberIds {
        if role == Role::Product {
            let by_name = if self.seats.changes == 0 { BTreeMap::new() } else { self.seats.product.clone() };
            return MemberIds { next: self.seats.next, by_name };
        }
        MemberIds {
            next: self.entries(&format!("/next/{role}")).map(|(_, next)| next).next().unwrap_or(0),
            by_name: self.entries(&format!("/id/{role}/")).map(|(name, id)| (name.to_owned(), id)).collect(),
        }
    }

    pub(super) fn set_member_ids(&mut self, role: Role, MemberIds { next, by_name }: MemberIds) {
        if role == Role::Product {
            (self.seats.next, self.seats.product) = (next, by_name);
            return;
        }
        self.set_entries(&format!("/next/{role}"), (next > 0).then_some((String::new(), next)));
        self.set_entries(&format!("/id/{role}/"), by_name);
    }

    fn entries<'a>(&'a self, prefix: &str) -> impl Iterator<Item = (&'a str, usize)> + use<'a> {
        let prefix = prefix.to_owned();
        self.moves.iter().filter_map(move |(key, value)| Some((key.strip_prefix(&prefix)?, *value as usize)))
    }

    fn set_entries(&mut self, prefix: &str, entries: impl IntoIterator<Item = (String, usize)>) {
        self.moves.retain(|key, _| !key.starts_with(prefix));
        let saturated = |value| u32::try_from(value).unwrap_or(u32::MAX);
        self.moves
            .extend(entries.into_iter().map(|(key, value)| (format!("{prefix}{key}"), saturated(value))));
    }
}

fn is_private(key: &str) -> bool {
    key.starts_with('/')
}
